//! The certificate of a region, for links and for the bus: reads its files, and names the one that cannot work.

use std::{fs, path::Path, sync::Arc};

use anyhow::Context as _;
use config::{NodeConfig, TlsFiles, text};
use geo_link::{
    TlsError, TlsMaterial,
    tls::{self, Credentials, PemFile},
};

/// Loads the certificates that nodes present to each other, if they are configured.
///
/// # Errors
/// If a file cannot be read, or the certificate does not belong to this region.
pub fn of_node(config: &NodeConfig) -> anyhow::Result<Option<Arc<Credentials>>> {
    config.cluster.files().map(|files| from_files(config.region.name.as_str(), files)).transpose()
}

/// Loads the credentials of a node or an operator of this region from these files.
///
/// # Errors
/// As [`of_node`].
pub fn from_files(region: &str, files: TlsFiles<'_>) -> anyhow::Result<Arc<Credentials>> {
    let material = material(region, files)?;
    Ok(Arc::new(Credentials::new(region, bus::PROTOCOL, &material)?))
}

/// Reads the certificate files of this region at the start of a process. An expired certificate is used anyway, because
/// the region can serve its clients without links.
///
/// # Errors
/// If a file cannot be read, is not configured, or can never work. The error names the file.
pub fn material(region: &str, files: TlsFiles<'_>) -> anyhow::Result<TlsMaterial> {
    let material = read(files)?;
    match tls::examine(region, &material) {
        Err(error @ TlsError::Dates(_)) => {
            tracing::error!(
                error = format!("{:#}", named(files, error)),
                "other processes will refuse this certificate"
            );
            Ok(material)
        }
        Err(error) => Err(named(files, error)),
        Ok(()) => Ok(material),
    }
}

/// Reads changed certificate files, if other processes would accept them now.
///
/// # Errors
/// As [`material`], and if the certificate has expired.
pub fn renewed(region: &str, files: TlsFiles<'_>) -> anyhow::Result<TlsMaterial> {
    let material = read(files)?;
    tls::examine(region, &material).map_err(|error| named(files, error))?;
    Ok(material)
}

/// Returns which of the region's certificate files cannot work, by its configuration key, and why.
pub fn fault(region: &str, files: TlsFiles<'_>) -> Option<(&'static str, String)> {
    let all = [("cert", Some(files.cert)), ("key", Some(files.key)), ("ca", files.ca)];
    let unreadable =
        all.into_iter().find_map(|(key, file)| Some((key, format!("it cannot be read: {}", fs::read(file?).err()?))));
    unreadable.or_else(|| {
        let error = tls::examine(region, &read(files).ok()?).err()?;
        let key = match error.file() {
            PemFile::Certificate => "cert",
            PemFile::Key => "key",
            PemFile::Authorities => "ca",
        };
        Some((key, error.to_string()))
    })
}

/// Adds the name of the file to an error about it.
fn named(files: TlsFiles<'_>, error: TlsError) -> anyhow::Error {
    let file = match error.file() {
        PemFile::Certificate => Some(files.cert),
        PemFile::Key => Some(files.key),
        PemFile::Authorities => files.ca,
    };
    let file = file.map(|file| file.display().to_string()).unwrap_or_default();
    anyhow::Error::from(error).context(file)
}

fn read(files: TlsFiles<'_>) -> anyhow::Result<TlsMaterial> {
    let read = |path: &Path| text::read(path).with_context(|| format!("cannot read {}", path.display()));
    let ca = files.ca.context("no file with the authorities of the other side's certificate is configured")?;
    Ok(TlsMaterial { cert_pem: read(files.cert)?, key_pem: read(files.key)?, ca_pem: read(ca)? })
}

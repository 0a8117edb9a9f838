//! Certificate authorities, and the certificates with which regions authenticate.
//!
//! A region presents a certificate for the DNS name `NAME.region.meridian`, both as client and as server. A lab has one
//! authority that lasts as long as the lab. Its key is never written to disk, so no region can be added to a running
//! lab from outside. `meridian config new` keeps its authorities, because regions are added and certificates renewed
//! years later.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, date_time_ymd,
};

/// The suffix that turns the name of a region into a DNS name.
const SUFFIX: &str = "region.meridian";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How long an authority is valid. It is long, because authorities are tedious to replace.
const AUTHORITY_DAYS: u32 = 20 * 365;

/// How long a certificate is valid. An alert fires two weeks before it expires.
pub const CERTIFICATE_DAYS: u32 = 2 * 365;

/// Certificates are valid from one day before their creation, because the clocks of other machines may be behind.
const BEGUN_DAYS: u32 = 1;

/// A certificate authority. See the module documentation.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its own certificate, PEM.
    certificate: String,
}

impl Authority {
    /// Creates an authority of this name, and writes its certificate to `file`.
    ///
    /// # Errors
    /// If the system provides no randomness, or the file cannot be written.
    pub fn create(name: &str, file: &Path) -> anyhow::Result<Self> {
        let (params, key) = (params_of(name)?, new_key()?);
        let certificate = params.self_signed(&key)?.pem();
        write(file, &certificate)?;
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    /// Creates an authority like [`create`](Self::create), and writes its key to a file that only its owner can read.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn create_to_keep(name: &str, file: &Path, key_file: &Path) -> anyhow::Result<Self> {
        let authority = Self::create(name, file)?;
        write_secret(key_file, &authority.issuer.key().serialize_pem())?;
        Ok(authority)
    }

    /// Opens an authority that [`create_to_keep`](Self::create_to_keep) made under this name.
    ///
    /// # Errors
    /// If a file cannot be read or has the wrong content.
    pub fn open(name: &str, file: &Path, key_file: &Path) -> anyhow::Result<Self> {
        let read =
            |file: &Path| config::text::read_to_string(file).with_context(|| format!("cannot read {}", file.display()));
        let (certificate, key) = (read(file)?, read(key_file)?);
        let key = KeyPair::from_pem(&key).with_context(|| format!("{} holds no private key", key_file.display()))?;
        Ok(Self { issuer: Issuer::new(params_of(name)?, key), certificate })
    }

    /// Returns the certificate of the authority, PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Creates a certificate and a key for a region, and writes both.
    ///
    /// # Errors
    /// If the system provides no randomness, or a file cannot be written.
    pub fn certify(&self, region: &str, cert_file: &Path, key_file: &Path) -> anyhow::Result<()> {
        let mut params = CertificateParams::new(vec![format!("{region}.{SUFFIX}")])?;
        params.distinguished_name.push(DnType::CommonName, region);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params, cert_file, key_file)
    }

    /// Creates the certificate and the key that a node shows to clients, for a DNS name or an IP address.
    ///
    /// # Errors
    /// As [`certify`](Self::certify).
    pub fn certify_host(&self, host: &str, cert_file: &Path, key_file: &Path) -> anyhow::Result<()> {
        let mut params = CertificateParams::new(vec![host.trim_matches(['[', ']']).to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, "Meridian node");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.issue(params, cert_file, key_file)
    }

    fn issue(&self, mut params: CertificateParams, cert_file: &Path, key_file: &Path) -> anyhow::Result<()> {
        let key = new_key()?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // RFC 5280 asks for the identifiers of both keys, and strict verifiers insist.
        (params.is_ca, params.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        set_validity(&mut params, CERTIFICATE_DAYS);
        let cert = params.signed_by(&key, &self.issuer)?;
        write(cert_file, &cert.pem())?;
        write_secret(key_file, &key.serialize_pem())
    }
}

/// Returns a P-256 key. Handshakes with P-384, the library's default, take several times as long. A failover needs
/// dozens of them, partly on the thread that answers heartbeats.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn params_of(name: &str) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    set_validity(&mut params, AUTHORITY_DAYS);
    Ok(params)
}

fn set_validity(params: &mut CertificateParams, days: u32) {
    let now = date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (params.not_before, params.not_after) = (now - BEGUN_DAYS * DAY, now + days * DAY);
}

fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

/// Writes a file that only its owner can read. An existing file is removed first, because the mode applies to new files
/// only.
///
/// # Errors
/// Any error of the file system.
pub fn write_secret(file: &Path, text: &str) -> anyhow::Result<()> {
    let replace = || -> io::Result<()> {
        match fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?.write_all(text.as_bytes())
    };
    replace().with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt, path::Path};

    use geo_link::{TlsMaterial, tls};

    use super::{Authority, KeyPair, PKCS_ECDSA_P256_SHA256, params_of};

    /// Creates a certificate for `region`, and returns it with its key and the authority's certificate.
    fn material(folder: &Path, authority: &Authority, region: &str) -> TlsMaterial {
        let [cert, key] = ["cert", "key"].map(|name| folder.join(name));
        authority.certify(region, &cert, &key).unwrap();
        let [cert_pem, key_pem] = [cert, key].map(|file| fs::read(file).unwrap());
        TlsMaterial { cert_pem, key_pem, ca_pem: authority.certificate().into() }
    }

    #[test]
    fn authority_with_a_key_of_another_curve_issues_valid_p256_certificates() {
        let folder = tempfile::tempdir().unwrap();
        let [ca, ca_key] = ["ca", "ca.key"].map(|name| folder.path().join(name));
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        fs::write(&ca, params_of("Meridian regions").unwrap().self_signed(&key).unwrap().pem()).unwrap();
        fs::write(&ca_key, key.serialize_pem()).unwrap();
        let issued = material(folder.path(), &Authority::open("Meridian regions", &ca, &ca_key).unwrap(), "us-east");
        tls::examine("us-east", &issued).unwrap();
        let key = KeyPair::from_pem(str::from_utf8(&issued.key_pem).unwrap()).unwrap();
        assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn reopened_authority_issues_certificates_that_older_ones_accept() {
        let folder = tempfile::tempdir().unwrap();
        let [ca, ca_key] = ["ca", "ca.key"].map(|name| folder.path().join(name));
        let first = Authority::create_to_keep("Meridian regions", &ca, &ca_key).unwrap();
        let before = material(folder.path(), &first, "us-east");
        assert_eq!(fs::metadata(&ca_key).unwrap().permissions().mode() & 0o777, 0o600);
        let later = Authority::open("Meridian regions", &ca, &ca_key).unwrap();
        let after = material(folder.path(), &later, "eu-west");
        for (region, own, other) in [("us-east", &before, &after), ("eu-west", &after, &before)] {
            let material = TlsMaterial { ca_pem: other.ca_pem.clone(), ..own.clone() };
            tls::examine(region, &material).unwrap_or_else(|error| panic!("{region}: {error}"));
        }
    }
}

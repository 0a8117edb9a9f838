//! The PEM files of TLS between clients and nodes, and the connector of a client.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use config::text;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    server::VerifierBuilderError,
};
use tokio_rustls::TlsConnector;

/// Why the configured files cannot be used for TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read, or is not a PEM file.
    #[error("cannot read {path}: {error}")]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        error: pem::Error,
    },
    /// A file contains no certificate.
    #[error("no certificate in {0}")]
    Empty(PathBuf),
    /// The key does not belong to the certificate, or its type is not supported.
    #[error("certificate and key cannot be used: {0}")]
    Unusable(#[from] rustls::Error),
    /// The authorities for client certificates cannot be used.
    #[error("authorities for client certificates cannot be used: {0}")]
    Authorities(#[from] VerifierBuilderError),
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads the files of a client: the authorities that it trusts, and optionally its own certificate and key.
///
/// # Errors
/// [`TlsError`]
pub fn connector(ca: &Path, own: Option<(&Path, &Path)>) -> Result<TlsConnector, TlsError> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but builds in seconds")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.with_root_certificates(authorities(ca)?);
    let config = match own {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let (chain, key) = identity(cert, key)?;
            builder.with_client_auth_cert(chain, key)?
        }
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Reads a certificate chain and its key.
///
/// # Errors
/// [`TlsError`]
pub fn identity(cert: &Path, key: &Path) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let file = |error| TlsError::File { path: key.to_owned(), error };
    Ok((certificates(cert)?, PrivateKeyDer::from_pem_slice(&read(key)?).map_err(file)?))
}

/// Reads the certificates of authorities.
///
/// # Errors
/// [`TlsError`]
pub fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut authorities = RootCertStore::empty();
    certificates(path)?.into_iter().try_for_each(|certificate| authorities.add(certificate))?;
    Ok(authorities)
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    text::read(path).map_err(|error| TlsError::File { path: path.to_owned(), error: pem::Error::Io(error) })
}

/// Reads the certificates in a file.
///
/// # Errors
/// [`TlsError`]
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let failed = |error| TlsError::File { path: path.to_owned(), error };
    let all: Vec<_> = CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<_, _>>().map_err(failed)?;
    if all.is_empty() { Err(TlsError::Empty(path.to_owned())) } else { Ok(all) }
}

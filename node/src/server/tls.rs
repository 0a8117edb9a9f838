//! TLS for clients: turns PEM files into acceptors for the server, and into connectors for our own client.

use std::{
    future::poll_fn,
    io, mem,
    path::{Path, PathBuf},
    sync::Arc,
    task::Poll,
};

use arc_swap::ArcSwap;
use config::{CertificateField, TlsFiles, text};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, ServerConnection,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    server::{VerifierBuilderError, WebPkiClientVerifier},
};
use tokio::{
    sync::Semaphore,
    task::yield_now,
    time::{Instant, timeout},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_cert::{
    Certificate,
    der::{Decode as _, Tag, Tagged as _, oid::db::rfc4519::CN},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

use crate::limits::HANDSHAKE_MAX;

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

/// The present TLS configuration for clients.
pub struct Handshakes(ArcSwap<ServerConfig>);

impl Handshakes {
    /// Reads the certificate files. If they include authorities, every client must present a certificate.
    ///
    /// # Errors
    /// [`TlsError`]
    pub fn new(files: TlsFiles<'_>) -> Result<Self, TlsError> {
        Ok(Self(ArcSwap::new(server_config(files)?)))
    }

    /// Reads the certificate files again, for future connections.
    ///
    /// # Errors
    /// [`TlsError`]; then the previous configuration stays in use.
    pub fn reload(&self, files: TlsFiles<'_>) -> Result<(), TlsError> {
        self.0.store(server_config(files)?);
        Ok(())
    }

    /// Returns the acceptor for the next connection.
    pub fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.0.load_full())
    }
}

/// Carries out a handshake step by step. A step costs as much as hundreds of commands, so the handshakes of a worker
/// take `turns`, and its connections go first before each. Only the waits for the client count against the time limit.
pub(super) async fn in_turns<T>(handshake: impl Future<Output = io::Result<T>>, turns: &Semaphore) -> io::Result<T> {
    let (mut handshake, mut left) = (Box::pin(handshake), HANDSHAKE_MAX);
    while !left.is_zero() {
        let turn = turns.acquire().await;
        yield_now().await;
        if let Poll::Ready(done) = poll_fn(|cx| Poll::Ready(handshake.as_mut().poll(cx))).await {
            return done;
        }
        drop(turn);
        // The socket wakes this task when the next step is possible.
        let (began, mut is_woken) = (Instant::now(), false);
        _ = timeout(left, poll_fn(|_| if mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }))
            .await;
        left = left.saturating_sub(began.elapsed());
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Returns the names in a field of the client's certificate, which the handshake has verified. Returns `None` if
/// certificates name no users.
pub(super) fn user_names(connection: &ServerConnection, field: CertificateField) -> Option<Vec<String>> {
    let own = connection.peer_certificates()?.first().filter(|_| field != CertificateField::Off)?;
    let Ok(Certificate { tbs_certificate: own, .. }) = Certificate::from_der(own) else { return Some(Vec::new()) };
    if field == CertificateField::CommonName {
        let values = own.subject.0.iter().flat_map(|part| part.0.iter()).filter(|it| it.oid == CN).map(|it| &it.value);
        // The other types of strings would have to be converted.
        let texts =
            values.filter(|value| matches!(value.tag(), Tag::Utf8String | Tag::PrintableString | Tag::Ia5String));
        return Some(texts.filter_map(|text| String::from_utf8(text.value().to_vec()).ok()).collect());
    }
    let names = own.get::<SubjectAltName>().ok().flatten().into_iter().flat_map(|(_, names)| names.0);
    let uri = |name| if let GeneralName::UniformResourceIdentifier(uri) = name { Some(uri.to_string()) } else { None };
    Some(names.filter_map(uri).collect())
}

fn server_config(files: TlsFiles<'_>) -> Result<Arc<ServerConfig>, TlsError> {
    let (chain, key) = identity(files.cert, files.key)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let builder = match files.ca {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let authorities = Arc::new(authorities(path)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(authorities, provider).build()?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    Ok(Arc::new(builder.with_single_cert(chain, key)?))
}

/// Reads the files of a client: the authorities that it trusts, and optionally its own certificate and key.
///
/// # Errors
/// [`TlsError`]
pub fn connector(ca: &Path, own: Option<(&Path, &Path)>) -> Result<TlsConnector, TlsError> {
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
fn identity(cert: &Path, key: &Path) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let file = |error| TlsError::File { path: key.to_owned(), error };
    Ok((certificates(cert)?, PrivateKeyDer::from_pem_slice(&read(key)?).map_err(file)?))
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    text::read(path).map_err(|error| TlsError::File { path: path.to_owned(), error: pem::Error::Io(error) })
}

fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut authorities = RootCertStore::empty();
    certificates(path)?.into_iter().try_for_each(|certificate| authorities.add(certificate))?;
    Ok(authorities)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let failed = |error| TlsError::File { path: path.to_owned(), error };
    let all: Vec<_> = CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<_, _>>().map_err(failed)?;
    if all.is_empty() { Err(TlsError::Empty(path.to_owned())) } else { Ok(all) }
}

//! TLS for clients: acceptors from the configured files, and handshakes that leave room for commands.

use std::{future::poll_fn, io, mem, sync::Arc, task::Poll};

use arc_swap::ArcSwap;
use config::{CertificateField, TlsFiles};
use node_client::tls::{TlsError, authorities, identity};
use rustls::{ServerConfig, ServerConnection, server::WebPkiClientVerifier};
use tokio::{
    sync::Semaphore,
    task::yield_now,
    time::{Instant, timeout},
};
use tokio_rustls::TlsAcceptor;
use x509_cert::{
    Certificate,
    der::{Decode as _, Tag, Tagged as _, oid::db::rfc4519::CN},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

use crate::limits::HANDSHAKE_MAX;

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
    let Ok(certificate) = Certificate::from_der(own) else { return Some(Vec::new()) };
    let own = certificate.tbs_certificate();
    if field == CertificateField::CommonName {
        let values = own.subject().iter().filter(|it| it.oid == CN).map(|it| &it.value);
        // The other types of strings would have to be converted.
        let texts =
            values.filter(|value| matches!(value.tag(), Tag::Utf8String | Tag::PrintableString | Tag::Ia5String));
        return Some(texts.filter_map(|text| String::from_utf8(text.value().to_vec()).ok()).collect());
    }
    let names = own.get_extension::<SubjectAltName>().ok().flatten().into_iter().flat_map(|(_, names)| names.0);
    let uri = |name| if let GeneralName::UniformResourceIdentifier(uri) = name { Some(uri.to_string()) } else { None };
    Some(names.filter_map(uri).collect())
}

fn server_config(files: TlsFiles<'_>) -> Result<Arc<ServerConfig>, TlsError> {
    let (chain, key) = identity(files.cert, files.key)?;
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but builds in seconds")]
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

//! TLS to the database, with the checks that `sslmode` asks for.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use node_client::tls;
use ring::digest;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use x509_cert::{Certificate, der::Decode as _};

use super::address::{Address, Mode};

/// As in libpq, the chain is checked whenever there are authorities, and the name only with `verify-full`.
#[derive(Debug)]
struct Verifier {
    /// The authorities, and their certificates. A server may show one of those itself.
    trusted: Option<(RootCertStore, Vec<CertificateDer<'static>>)>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Makes the handshake. Also returns what binds a login to this connection (RFC 5929, `tls-server-end-point`).
pub(super) async fn handshake(
    stream: TcpStream,
    host: &str,
    address: &Address,
) -> Result<(TlsStream<TcpStream>, Vec<u8>)> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but builds in seconds")]
    let (provider, [authorities, certificate, key]) = (rustls::crypto::ring::default_provider(), &address.files);
    let trusted = authorities.as_ref().map(|file| anyhow::Ok((tls::authorities(file)?, tls::certificates(file)?)));
    let (checks_name, algorithms) = (address.mode == Mode::VerifyFull, provider.signature_verification_algorithms);
    let verifier = Arc::new(Verifier { trusted: trusted.transpose()?, checks_name, algorithms });
    let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let config = match certificate {
        Some(certificate) => {
            let (chain, key) = tls::identity(certificate, key.as_ref().context("sslcert needs sslkey")?)?;
            builder.with_client_auth_cert(chain, key)?
        }
        None => builder.with_no_client_auth(),
    };
    let connecting = TlsConnector::from(Arc::new(config)).connect(ServerName::try_from(host.to_owned())?, stream);
    let stream = connecting.await.context("TLS fails; check sslmode and sslrootcert")?;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).context("it shows no certificate")?;
    // The hash is that of the certificate's signature, but at least SHA-256.
    let hash = match &*Certificate::from_der(shown)?.signature_algorithm().oid.to_string() {
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &digest::SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &digest::SHA512,
        _ => &digest::SHA256,
    };
    let binding = digest::digest(hash, shown).as_ref().to_vec();
    Ok((stream, binding))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some((authorities, certificates)) = &self.trusted {
            let parsed = ParsedCertificate::try_from(shown)?;
            if !certificates.contains(shown) {
                verify_server_cert_signed_by_trust_anchor(&parsed, authorities, chain, now, self.algorithms.all)?;
            }
            if self.checks_name {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, shown, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, shown, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

//! TLS between regions, and between the nodes of a region. Both ends present a certificate, and a certificate names a
//! region.
//!
//! Only TLS 1.3 and only ring are used, without session resumption: every connection is fully verified against the
//! currently configured authorities. A region's certificate contains the DNS name `NAME.region.meridian`. The dialling
//! end checks the name of the gateway, as any TLS client does. The accepting end reads the names from the client's
//! certificate and accepts regions that it knows. The name in a peer's greeting must be one of those names.
//!
//! Links and the bus between nodes use the same rules but different protocol names in the handshake (ALPN), so that
//! neither can connect to the other, or to another TLS service, by mistake.
//!
//! [`Credentials::reload`] replaces certificate, key and authorities for new connections. Existing links stay up, so
//! renewed certificates cause no wave of reconnects; each link uses them when it next connects.

use std::{fmt, io, sync::Arc};

use arc_swap::ArcSwap;
use rustls::{
    AlertDescription, ClientConfig, RootCertStore, ServerConfig,
    client::Resumption,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, InvalidDnsNameError, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
    version::TLS13,
};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::der::Decode as _;

use crate::options::TlsMaterial;

/// One of the files that hold the credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PemFile {
    /// The certificate chain.
    Certificate,
    /// The private key.
    Key,
    /// The authorities whose certificates are accepted.
    Authorities,
}

impl fmt::Display for PemFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Certificate => "the certificate",
            Self::Key => "the key",
            Self::Authorities => "the list of authorities",
        })
    }
}

/// Why credentials cannot be used. The previous ones remain in use.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is not PEM, or does not contain what it should.
    #[error("{file} is not readable: {reason}")]
    Pem {
        /// The file that cannot be read.
        file: PemFile,
        /// The reason.
        reason: String,
    },
    /// A file contains no certificate.
    #[error("{0} contains no certificate")]
    Empty(PemFile),
    /// The key does not match the certificate, or has an unsupported type.
    #[error("the key does not match the certificate: {0}")]
    Key(String),
    /// The authorities cannot be used.
    #[error("the authorities cannot be used: {0}")]
    Authorities(String),
    /// The certificate does not contain the name of this region.
    #[error(
        "the certificate must be for the DNS name {wanted}; it is for {}",
        if .found.is_empty() { "none".to_owned() } else { .found.join(", ") }
    )]
    WrongName {
        /// The name of the region.
        wanted: String,
        /// The names in the certificate.
        found: Vec<String>,
    },
    /// The certificate is for one end of a connection only.
    #[error("the certificate must be for both ends of a connection, but its extended key usage does not include {0}")]
    Purpose(&'static str),
    /// The certificate has expired or is not valid yet.
    #[error("the certificate is not valid at this time: {0}")]
    Dates(String),
    /// No trusted authority has issued the certificate.
    #[error("none of the authorities has issued the certificate: {0}")]
    Untrusted(String),
}

impl TlsError {
    /// Returns the file that has to be replaced.
    pub const fn file(&self) -> PemFile {
        match self {
            Self::Pem { file, .. } | Self::Empty(file) => *file,
            Self::Key(_) => PemFile::Key,
            Self::Authorities(_) => PemFile::Authorities,
            Self::WrongName { .. } | Self::Purpose(_) | Self::Dates(_) | Self::Untrusted(_) => PemFile::Certificate,
        }
    }
}

/// Checks whether the other end of a connection would accept these credentials in both roles, client and server, if it
/// trusts the same authorities.
///
/// # Errors
/// [`TlsError`]
pub fn examine(region: &str, material: &TlsMaterial) -> Result<(), TlsError> {
    let Identity { chain, roots, .. } = Identity::read(region, material)?;
    let certificate = EndEntityCert::try_from(&chain[0]).map_err(|error| not_readable(PemFile::Certificate, error))?;
    for (usage, name) in [(KeyUsage::server_auth(), "serverAuth"), (KeyUsage::client_auth(), "clientAuth")] {
        let verified = certificate.verify_for_usage(
            webpki::ALL_VERIFICATION_ALGS,
            &roots.roots,
            &chain[1..],
            UnixTime::now(),
            usage,
            None,
            None,
        );
        match verified {
            Ok(_) => {}
            Err(webpki::Error::RequiredEkuNotFoundContext(_) | webpki::Error::EmptyEkuExtension) => {
                return Err(TlsError::Purpose(name));
            }
            Err(error @ (webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. })) => {
                return Err(TlsError::Dates(error.to_string()));
            }
            Err(error) => return Err(TlsError::Untrusted(error.to_string())),
        }
    }
    Ok(())
}

/// Why a connection can no longer transfer data. Certificates are reported as the cause only if TLS said so: an
/// unavailable peer, or a proxy in front of it, ends a connection just as early as a refused certificate does.
#[derive(Debug, thiserror::Error)]
pub enum Broken {
    /// TLS: one end does not accept the other's certificate.
    #[error("one end does not accept the other's certificate: {0}")]
    Certificate(io::Error),
    /// TLS, for another reason.
    #[error("TLS failed: {0}")]
    Tls(io::Error),
    /// The underlying connection.
    #[error("connection lost: {}", crate::words::plain(.0))]
    Io(io::Error),
}

impl From<io::Error> for Broken {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            None => Self::Io(error),
            Some(reason) if is_about_certificates(reason) => Self::Certificate(error),
            Some(_) => Self::Tls(error),
        }
    }
}

/// Returns whether this end refused a certificate, or the other end reports that it did.
fn is_about_certificates(error: &rustls::Error) -> bool {
    use AlertDescription as Alert;
    match error {
        rustls::Error::InvalidCertificate(_)
        | rustls::Error::InvalidCertRevocationList(_)
        | rustls::Error::NoCertificatesPresented => true,
        rustls::Error::AlertReceived(alert) => matches!(
            alert,
            Alert::NoCertificate
                | Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::UnknownCA
                | Alert::AccessDenied
                | Alert::CertificateRequired
        ),
        _ => false,
    }
}

/// The credentials of both ends of a connection.
#[derive(Debug)]
pub struct Credentials {
    region: String,
    protocol: &'static [u8],
    configs: ArcSwap<Configs>,
}

#[derive(Debug)]
struct Configs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Credentials {
    /// Creates the credentials of the region with this name, for connections with this protocol.
    ///
    /// # Errors
    /// [`TlsError`]: the material cannot be used.
    pub fn new(region: &str, protocol: &'static [u8], material: &TlsMaterial) -> Result<Self, TlsError> {
        let configs = ArcSwap::from_pointee(Configs::new(region, protocol, material)?);
        Ok(Self { region: region.to_owned(), protocol, configs })
    }

    /// Replaces the credentials for new connections.
    ///
    /// # Errors
    /// [`TlsError`]; the previous credentials remain in use.
    pub fn reload(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        self.configs.store(Arc::new(Configs::new(&self.region, self.protocol, material)?));
        Ok(())
    }

    /// Returns the name of the region.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns the configuration for outgoing connections.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.configs.load().client.clone()
    }

    /// Returns the configuration for incoming connections.
    pub fn server(&self) -> Arc<ServerConfig> {
        self.configs.load().server.clone()
    }
}

impl Configs {
    fn new(region: &str, protocol: &[u8], material: &TlsMaterial) -> Result<Self, TlsError> {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange, but builds in seconds")]
        let provider = Arc::new(ring::default_provider());
        let Identity { chain, key, roots } = Identity::read(region, material)?;
        let mut client = client_config(&provider, &roots, chain.clone(), key.clone_key())?;
        let mut server = server_config(&provider, &roots, chain, key)?;
        client.alpn_protocols = vec![protocol.to_vec()];
        server.alpn_protocols = vec![protocol.to_vec()];
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }
}

/// The certificate and key of a region, and the authorities that it trusts.
struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: Arc<RootCertStore>,
}

impl Identity {
    /// Reads the credentials of a region.
    fn read(region: &str, material: &TlsMaterial) -> Result<Self, TlsError> {
        let chain = certificates(PemFile::Certificate, &material.cert_pem)?;
        let key =
            PrivateKeyDer::from_pem_slice(&material.key_pem).map_err(|error| not_readable(PemFile::Key, error))?;
        let mut roots = RootCertStore::empty();
        for authority in certificates(PemFile::Authorities, &material.ca_pem)? {
            roots.add(authority).map_err(|error| TlsError::Authorities(error.to_string()))?;
        }
        if !regions_of(&chain[0]).iter().any(|name| name == region) {
            return Err(TlsError::WrongName { wanted: dns_name(region), found: names_of(&chain[0]) });
        }
        Ok(Self { chain, key, roots: Arc::new(roots) })
    }
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ClientConfig, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(no_key)?
        .with_root_certificates(roots.clone())
        .with_client_auth_cert(chain, key)
        .map_err(no_key)?;
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(no_key)?
        .with_client_cert_verifier(verifier.build().map_err(|error| TlsError::Authorities(error.to_string()))?)
        .with_single_cert(chain, key)
        .map_err(no_key)?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Returns the name for connecting to a region's gateways and nodes.
///
/// # Errors
/// If the region's name is not a valid DNS label.
pub fn server_name(region: &str) -> Result<ServerName<'static>, InvalidDnsNameError> {
    ServerName::try_from(dns_name(region))
}

/// Returns the regions that a certificate names. The certificate must have been verified by rustls.
pub fn regions_of(certificate: &CertificateDer<'_>) -> Vec<String> {
    let region = |name: String| Some(name.strip_suffix(SUFFIX)?.strip_suffix('.')?.to_owned());
    names_of(certificate).into_iter().filter_map(region).collect()
}

/// Returns the DNS names in a certificate.
fn names_of(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    certificate.valid_dns_names().map(str::to_owned).collect()
}

/// Returns the end of validity of the first certificate in a PEM text, in seconds since 1970.
///
/// # Errors
/// [`TlsError`] if there is no readable certificate.
pub fn valid_until(cert_pem: &[u8]) -> Result<u64, TlsError> {
    let chain = certificates(PemFile::Certificate, cert_pem)?;
    let certificate =
        x509_cert::Certificate::from_der(&chain[0]).map_err(|error| not_readable(PemFile::Certificate, error))?;
    Ok(certificate.tbs_certificate().validity().not_after.to_unix_duration().as_secs())
}

/// The domain of regions' names in certificates; it exists nowhere else.
const SUFFIX: &str = "region.meridian";

/// The protocol name of links.
pub const LINK: &[u8] = b"meridian-link/1";

fn dns_name(region: &str) -> String {
    format!("{region}.{SUFFIX}")
}

fn certificates(file: PemFile, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| not_readable(file, error))?;
    if certificates.is_empty() { Err(TlsError::Empty(file)) } else { Ok(certificates) }
}

fn not_readable(file: PemFile, error: impl fmt::Display) -> TlsError {
    TlsError::Pem { file, reason: error.to_string() }
}

fn no_key(error: rustls::Error) -> TlsError {
    TlsError::Key(error.to_string())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd};
    use rustls::{AlertDescription, CertificateError, Error};

    use super::{Broken, Credentials, LINK, PemFile, TlsError, examine, regions_of};
    use crate::options::TlsMaterial;

    /// Returns a self-signed certificate for these names, which is its own authority.
    fn material(names: &[&str]) -> TlsMaterial {
        let key = KeyPair::generate().unwrap();
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let pem = CertificateParams::new(names).unwrap().self_signed(&key).unwrap().pem().into_bytes();
        TlsMaterial { cert_pem: pem.clone(), key_pem: key.serialize_pem().into_bytes(), ca_pem: pem }
    }

    #[test]
    fn only_region_names_count() {
        let material = material(&["us-east.region.meridian", "example.com", "region.meridian", "evilregion.meridian"]);
        let certificate = super::certificates(PemFile::Certificate, &material.cert_pem).unwrap().remove(0);
        assert_eq!(regions_of(&certificate), ["us-east"]);
    }

    #[test]
    fn certificate_must_contain_the_name_of_its_region() {
        let eu = material(&["eu-west.region.meridian"]);
        assert!(Credentials::new("eu-west", LINK, &eu).is_ok());
        assert!(matches!(Credentials::new("us-east", LINK, &eu), Err(TlsError::WrongName { .. })));
    }

    #[test]
    fn unusable_credentials_are_refused_with_the_part_that_is_wrong() {
        let good = material(&["eu-west.region.meridian"]);
        let message = |material: &TlsMaterial| Credentials::new("eu-west", LINK, material).unwrap_err().to_string();
        assert!(message(&TlsMaterial { cert_pem: b"nonsense".to_vec(), ..good.clone() }).contains("the certificate"));
        assert!(message(&TlsMaterial { key_pem: b"nonsense".to_vec(), ..good.clone() }).contains("the key"));
        assert!(message(&TlsMaterial { ca_pem: Vec::new(), ..good.clone() }).contains("authorities"));
        let other_key = material(&["eu-west.region.meridian"]).key_pem;
        assert!(message(&TlsMaterial { key_pem: other_key, ..good }).contains("does not match the certificate"));
    }

    /// Returns a certificate for eu-west with the authority that issued it.
    fn issued(change: impl FnOnce(&mut CertificateParams)) -> TlsMaterial {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let mut params = CertificateParams::new(vec!["eu-west.region.meridian".to_owned()]).unwrap();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let cert_pem = params.signed_by(&key, &issuer).unwrap().pem().into_bytes();
        TlsMaterial { cert_pem, key_pem: key.serialize_pem().into_bytes(), ca_pem: issuer.pem().into_bytes() }
    }

    #[test]
    fn examine_finds_certificates_that_the_other_end_would_refuse() {
        let good = issued(|_| {});
        assert!(examine("eu-west", &good).is_ok());
        let purpose = |purposes: Vec<_>| issued(|params| params.extended_key_usages = purposes);
        let [server, client] = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        assert!(examine("eu-west", &purpose(vec![server.clone(), client.clone()])).is_ok());
        assert!(matches!(examine("eu-west", &purpose(vec![server])), Err(TlsError::Purpose("clientAuth"))));
        assert!(matches!(examine("eu-west", &purpose(vec![client])), Err(TlsError::Purpose("serverAuth"))));
        let ended = issued(|params| params.not_after = date_time_ymd(2020, 1, 1));
        assert!(matches!(examine("eu-west", &ended), Err(TlsError::Dates(_))));
        let stranger = TlsMaterial { ca_pem: issued(|_| {}).ca_pem, ..good.clone() };
        assert!(matches!(examine("eu-west", &stranger), Err(TlsError::Untrusted(_))));
        let error = examine("us-east", &good).unwrap_err();
        assert_eq!(error.file(), PemFile::Certificate);
        assert!(error.to_string().contains("us-east.region.meridian; it is for eu-west.region.meridian"), "{error}");
    }

    #[test]
    fn only_tls_errors_about_certificates_are_reported_as_such() {
        let broken = |error| Broken::from(std::io::Error::new(std::io::ErrorKind::InvalidData, error));
        for error in [
            Error::InvalidCertificate(CertificateError::UnknownIssuer),
            Error::NoCertificatesPresented,
            Error::AlertReceived(AlertDescription::UnknownCA),
            Error::AlertReceived(AlertDescription::CertificateExpired),
        ] {
            assert!(matches!(broken(error.clone()), Broken::Certificate(_)), "{error}");
        }
        for error in [Error::AlertReceived(AlertDescription::NoApplicationProtocol), Error::DecryptError] {
            assert!(matches!(broken(error.clone()), Broken::Tls(_)), "{error}");
        }
        for kind in [std::io::ErrorKind::ConnectionReset, std::io::ErrorKind::UnexpectedEof] {
            assert!(matches!(Broken::from(std::io::Error::from(kind)), Broken::Io(_)), "{kind}");
        }
    }

    #[test]
    fn failed_reload_keeps_the_previous_credentials() {
        let credentials = Credentials::new("eu-west", LINK, &material(&["eu-west.region.meridian"])).unwrap();
        let before = credentials.server();
        assert!(credentials.reload(&material(&["us-east.region.meridian"])).is_err());
        assert!(std::sync::Arc::ptr_eq(&before, &credentials.server()));
        credentials.reload(&material(&["eu-west.region.meridian"])).unwrap();
        assert!(!std::sync::Arc::ptr_eq(&before, &credentials.server()));
    }
}

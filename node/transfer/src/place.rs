//! The other side of an import or export: a file, or a Redis and how to log in to it.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    str::FromStr,
};

use anyhow::Context as _;
use clap::{Arg, Args, Command, builder::TypedValueParser, error::ErrorKind};
use config::{PeerAddress, Secret};
use node_client::tls;
use operator::region::connection::{Dialler, password};

/// Where keys come from or go to.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    File(PathBuf),
    Server(Url),
}

/// `redis[s]://[[user]:password@]host[:port]`
#[derive(Clone, Debug)]
pub(crate) struct Url {
    pub(crate) address: String,
    user: Option<String>,
    password: Option<Secret>,
    has_tls: bool,
}

/// How to connect to a Redis.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connection to Redis")]
pub(crate) struct RedisArgs {
    /// A file with the password; other users of the machine can see one that is in the URL
    #[arg(long, value_name = "FILE")]
    redis_password_file: Option<PathBuf>,

    /// For rediss://, the authorities of the server's certificate, PEM
    #[arg(long, value_name = "FILE", default_value = "/etc/ssl/certs/ca-certificates.crt")]
    redis_tls_ca: PathBuf,

    /// The client certificate, PEM; needed where the server requires one
    #[arg(long, value_name = "FILE", requires = "redis_tls_key")]
    redis_tls_cert: Option<PathBuf>,

    /// The certificate's private key, PEM
    #[arg(long, value_name = "FILE", requires = "redis_tls_cert")]
    redis_tls_key: Option<PathBuf>,
}

impl RedisArgs {
    /// Reads the password and certificate files.
    pub(crate) fn dialler(&self, url: &Url) -> anyhow::Result<Dialler> {
        let from_file = self.redis_password_file.as_deref().map(password).transpose()?.flatten();
        let own = self.redis_tls_cert.as_deref().zip(self.redis_tls_key.as_deref());
        let tls = url.has_tls.then(|| tls::connector(&self.redis_tls_ca, own)).transpose();
        let passwords = from_file.or_else(|| url.password.clone()).into_iter().collect();
        Ok(Dialler::new(url.user.clone(), passwords, tls.context("cannot use the certificates for Redis")?))
    }
}

/// Parses a place. Unlike other parsers, it does not repeat a wrong value, which may have a password.
#[derive(Clone, Copy)]
pub(crate) struct PlaceParser;

impl TypedValueParser for PlaceParser {
    type Value = Place;

    fn parse_ref(&self, command: &Command, _: Option<&Arg>, value: &OsStr) -> Result<Place, clap::Error> {
        let place = value.to_str().map_or_else(|| Ok(Place::File(value.into())), str::parse);
        place.map_err(|why| command.clone().error(ErrorKind::ValueValidation, why))
    }
}

/// Parses the address of a region, and does not repeat a wrong value either.
#[derive(Clone, Copy)]
pub(crate) struct AddressParser;

impl TypedValueParser for AddressParser {
    type Value = PeerAddress;

    fn parse_ref(&self, command: &Command, _: Option<&Arg>, value: &OsStr) -> Result<PeerAddress, clap::Error> {
        let why = "write the region as HOST:PORT, and give its password with --password-file";
        let address = value.to_str().and_then(|text| text.parse().ok());
        address.ok_or_else(|| command.clone().error(ErrorKind::ValueValidation, why))
    }
}

impl FromStr for Place {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (has_tls, rest) = match text.split_once("://") {
            None if is_address(text) && !Path::new(text).exists() => {
                return Err("write a server as redis://HOST:PORT, and a file of such a name with ./ before it");
            }
            None => return Ok(Self::File(text.into())),
            Some(("redis" | "valkey", rest)) => (false, rest),
            Some(("rediss" | "valkeys", rest)) => (true, rest),
            Some(_) => return Err("a URL begins with redis:// or rediss://"),
        };
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let host = host.trim_end_matches('/');
        if host.contains(['/', '?']) {
            return Err("the URL has to end after the port; all databases are copied");
        }
        let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
        let address = if has_port { host.to_owned() } else { format!("{host}:6379") };
        address.parse::<PeerAddress>().or(Err("the URL has no valid host and port"))?;
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let part = |text: &str| (!text.is_empty()).then(|| unescape(text).ok_or("write % as %25 in a URL")).transpose();
        Ok(Self::Server(Url { address, user: part(user)?, password: part(password)?.map(Secret::new), has_tls }))
    }
}

/// Returns whether a text was probably meant as a URL.
fn is_address(text: &str) -> bool {
    let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let has_login = text.split_once('@').is_some_and(|(login, _)| login.contains(':'));
    !text.starts_with(['.', '/']) && (has_login || has_port && !text.contains('/'))
}

/// Replaces each `%` and the two hexadecimal digits after it by their byte.
pub(crate) fn unescape(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::Place;

    #[test]
    fn url_has_a_host_and_may_have_a_login_and_a_port() {
        for (text, expected) in [
            ("redis://cache", ("cache:6379", None, None, false)),
            ("rediss://:p%40ss:@[::1]/", ("[::1]:6379", None, Some("p@ss:"), true)),
            ("valkey://me:a@b@[::1]:7000", ("[::1]:7000", Some("me"), Some("a@b"), false)),
        ] {
            let Ok(Place::Server(url)) = text.parse() else { panic!("{text} is a URL") };
            let password = url.password.as_ref().map(|password| password.expose());
            assert_eq!((&*url.address, url.user.as_deref(), password, url.has_tls), expected);
        }
        assert!(
            ["./cache:6379", "dump-12:30.rdb", "a@b.rdb"].iter().all(|it| matches!(it.parse(), Ok(Place::File(_))))
        );
        for text in [
            "cache:6379",
            "redis:/me:word@cache",
            "http://cache",
            "redis://",
            "redis://cache/3",
            "redis://cache:port",
            "redis://:100%@cache",
        ] {
            text.parse::<Place>().unwrap_err();
        }
    }
}

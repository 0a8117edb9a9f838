//! Where the database is and how to log in, in the forms of libpq: a URL or `key=value` pairs, then the environment,
//! then the file of passwords. The PostgreSQL manual has them under "Connection Strings".
//!
//! No error repeats a value, since a password may be in the wrong place. A parameter that is not understood is refused,
//! since it may ask for protection.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use config::Secret;

use crate::place::unescape;

/// The parameters, with their variables. Those without one are accepted, and have no effect.
const PARAMETERS: [(&str, &str); 16] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("options", "PGOPTIONS"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("application_name", ""),
    ("client_encoding", ""),
    ("connect_timeout", ""),
    ("target_session_attrs", ""),
];

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Address {
    /// Hosts or folders of sockets, with their ports. The first one that is a primary is used.
    pub(super) hosts: Vec<(String, u16)>,
    pub(super) user: String,
    pub(super) database: String,
    pub(super) options: Option<String>,
    pub(super) mode: Mode,
    pub(super) needs_binding: bool,
    /// The files of the authorities, of the own certificate and of its key. Each is read for every connection.
    pub(super) files: [Option<PathBuf>; 3],
    password: Option<Secret>,
    passfile: Option<PathBuf>,
}

/// `sslmode`
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Address {
    pub(super) fn parse(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let url = ["postgres://", "postgresql://"].iter().find_map(|scheme| text.strip_prefix(scheme));
        let given = url.map_or_else(|| pairs(text), from_url).ok_or(
            "write the database as postgres://USER@HOST:PORT/NAME, or as 'host=HOST dbname=NAME'; in a URL, % is %25",
        )?;
        if !given.keys().all(|key| PARAMETERS.iter().any(|(name, _)| name == key)) {
            let names = PARAMETERS.map(|(name, _)| name).join(", ");
            return Err(format!("the database has a parameter that is not supported; these are: {names}"));
        }
        let value = |name: &str| {
            let fallback = || variable(PARAMETERS.iter().find(|(known, _)| *known == name)?.1);
            given.get(name).filter(|it| !it.is_empty()).cloned().or_else(fallback).filter(|it| !it.is_empty())
        };
        let file = |name: &str, usual: &str| {
            let usual = variable("HOME").map(|home| Path::new(&home).join(usual)).filter(|path| path.exists());
            value(name).map(PathBuf::from).or(usual)
        };
        let uses_system = value("sslrootcert").is_some_and(|file| file == "system");
        let mode = match (value("sslmode").as_deref(), uses_system) {
            (Some("verify-full"), _) | (None, true) => Mode::VerifyFull,
            (_, true) => return Err("sslrootcert=system needs sslmode=verify-full".to_owned()),
            (Some("disable"), _) => Mode::Disable,
            (Some("allow" | "prefer") | None, _) => Mode::Prefer,
            (Some("require"), _) => Mode::Require,
            (Some("verify-ca"), _) => Mode::VerifyCa,
            _ => return Err("sslmode is disable, allow, prefer, require, verify-ca or verify-full".to_owned()),
        };
        let system = || variable("SSL_CERT_FILE").unwrap_or("/etc/ssl/certs/ca-certificates.crt".to_owned()).into();
        let authorities = uses_system.then(system).or_else(|| file("sslrootcert", ".postgresql/root.crt"));
        if mode >= Mode::VerifyCa && authorities.is_none() {
            return Err("this sslmode needs sslrootcert, or the file ~/.postgresql/root.crt".to_owned());
        }
        let needs_binding = match value("channel_binding").as_deref() {
            None | Some("disable" | "prefer") => false,
            Some("require") => true,
            _ => return Err("channel_binding is disable, prefer or require".to_owned()),
        };
        let user = value("user").or_else(|| variable("USER")).unwrap_or("postgres".to_owned());
        let own = [("sslcert", ".postgresql/postgresql.crt"), ("sslkey", ".postgresql/postgresql.key")];
        let [certificate, key] = own.map(|(name, usual)| file(name, usual));
        Ok(Self {
            hosts: hosts(&value("host").unwrap_or_default(), &value("port").unwrap_or_default())?,
            database: value("dbname").unwrap_or(user.clone()),
            options: value("options"),
            files: [authorities, certificate, key],
            password: value("password").map(Secret::new),
            passfile: file("passfile", ".pgpass"),
            user,
            mode,
            needs_binding,
        })
    }

    /// Returns the password for a host. The file is read each time, so a password can change.
    pub(super) fn password(&self, host: &str, port: u16) -> Result<Secret, String> {
        const MISSING: &str = "the database wants a password: set PGPASSWORD, or add a line to ~/.pgpass";
        if let Some(password) = &self.password {
            return Ok(password.clone());
        }
        let path = self.passfile.as_ref().ok_or(MISSING)?;
        let failed = |error| format!("cannot read {}: {error}", path.display());
        // Unlike libpq, this lets the group read the file: Kubernetes mounts secrets in that way.
        if fs::metadata(path).map_err(failed)?.permissions().mode() & 0o007 != 0 {
            return Err(format!("everybody can read {}: use chmod 600", path.display()));
        }
        let wanted =
            [if host.starts_with('/') { "localhost" } else { host }, &port.to_string(), &self.database, &self.user];
        password_in(&config::text::read_to_string(path).map_err(failed)?, wanted).ok_or(MISSING.to_owned())
    }
}

/// Reads a URL without its scheme.
fn from_url(url: &str) -> Option<BTreeMap<String, String>> {
    let (login, rest) = url.split_once('@').filter(|(login, _)| !login.contains('/')).unwrap_or(("", url));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (places, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    // Part of a password with an unescaped sign would be taken for a name, and be printed.
    if rest.contains('@') {
        return None;
    }
    let split = |place| str::rsplit_once(place, ':').filter(|(_, port)| !port.contains(']')).unwrap_or((place, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = places.split(',').map(split).unzip();
    let (hosts, ports) = (hosts.join(",").replace(['[', ']'], ""), ports.join(","));
    let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
    let more = query.split_terminator('&').map(|pair| pair.split_once('='));
    let all = parts.into_iter().map(Some).chain(more);
    all.map(|pair| Some((pair?.0.to_owned(), unescape(pair?.1)?))).collect()
}

/// Reads `key=value` pairs, whose values may be in single quotes. A single word names a database.
fn pairs(text: &str) -> Option<BTreeMap<String, String>> {
    if !text.contains(['=', ':', '@']) {
        return Some([("dbname".to_owned(), text.to_owned())].into());
    }
    let (mut all, mut rest) = (BTreeMap::new(), text.trim());
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=')?;
        let (after, is_quoted) =
            after.trim_start().strip_prefix('\'').map_or((after.trim_start(), false), |it| (it, true));
        let (value, after) = until(after, |letter| if is_quoted { letter == '\'' } else { letter.is_whitespace() });
        rest = after.or((!is_quoted).then_some(""))?.trim_start();
        all.insert(key.trim().to_owned(), value);
    }
    Some(all)
}

/// Returns a text up to the first end that no backslash escapes, and what follows that end.
fn until(text: &str, is_end: impl Fn(char) -> bool) -> (String, Option<&str>) {
    let (mut value, mut letters) = (String::new(), text.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => value.extend(letters.next()),
            end if is_end(end) => return (value, Some(letters.as_str())),
            _ => value.push(letter),
        }
    }
    (value, None)
}

fn hosts(hosts: &str, ports: &str) -> Result<Vec<(String, u16)>, String> {
    let place = |(host, port): (&str, &str)| {
        let port = if port.is_empty() { Ok(5432) } else { port.parse() };
        let host = if host.is_empty() { "/var/run/postgresql" } else { host };
        Ok((host.to_owned(), port.or(Err("the port of the database is no number"))?))
    };
    hosts.split(',').zip(ports.split(',').cycle()).map(place).collect()
}

/// Returns the password of the first line of a file that fits the host, the port, the database and the user.
fn password_in(file: &str, wanted: [&str; 4]) -> Option<Secret> {
    file.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let rest = wanted.iter().try_fold(line, |rest, wanted| {
            let (field, after) = until(rest, |letter| letter == ':');
            after.filter(|_| field == *wanted || rest.starts_with("*:"))
        })?;
        Some(Secret::new(until(rest, |letter| letter == ':').0))
    })
}

#[cfg(test)]
mod tests {
    use super::{Address, Mode, password_in};

    fn parse(text: &str) -> Result<Address, String> {
        Address::parse(text, |name| (name == "PGPASSWORD").then(|| "of the environment".to_owned()))
    }

    #[test]
    fn url_and_pairs_say_the_same() {
        for text in [
            "postgres://app:p%40ss%20'@a:6432,[::1]/shop?sslmode=require",
            r"host=a,::1 port = 6432, user=app password='p@ss \'' dbname=shop sslmode=require",
        ] {
            let address = parse(text).unwrap();
            assert_eq!(address.hosts, [("a".to_owned(), 6432), ("::1".to_owned(), 5432)]);
            assert_eq!((&*address.user, &*address.database, address.mode), ("app", "shop", Mode::Require));
            assert_eq!(address.password("a", 1).unwrap().expose(), "p@ss '");
        }
        assert_eq!(parse("postgresql://db").unwrap().password("db", 1).unwrap().expose(), "of the environment");
    }

    #[test]
    fn what_is_not_understood_is_refused_and_not_repeated() {
        for text in [
            "postgres://app:secret/x@db/shop",
            "postgres://app:x@secret@db/shop",
            "postgres://app:secret%@db",
            "mysql://app:secret@db",
            "host=db password=a secret=b",
            "password='secret",
            "postgres://db?sslmode=verify-full&password=secret",
            "postgres://db?require_auth=secret",
        ] {
            assert!(!parse(text).unwrap_err().contains("secret"), "{text}");
        }
    }

    #[test]
    fn first_fitting_line_has_the_password() {
        let file = "#*:*:*:*:comment\ndb:5432:other:app:no\n\\*:*:*:*:star\n*:*:shop:app:a\\:b\\\\\r\n*:*:*:*:last";
        assert_eq!(password_in(file, ["db", "5432", "shop", "app"]).unwrap().expose(), "a:b\\");
    }
}

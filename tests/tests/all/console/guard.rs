//! The admin port of a node requires TLS and a log-in on request, and never names a key without a log-in.

use std::{fs, net::TcpStream, process::Command};

use anyhow::{Result, ensure};
use meridian_tests::{ChildProcess, is_installed, meridian, until};
use redis::Connection;
use sim_wan::free_address;
use tempfile::TempDir;

use super::curl;

const FIGURES: [&str; 3] = ["/metrics", "/status", "/console/overview"];
const AVAILABILITY: [&str; 2] = ["/v1/bdbs", "/v1/bdbs/1/availability?extend_check=lag"];
const KEYS: [&str; 3] = ["/console/keys/hot", "/console/keys/large", "/console/keys/conflicts"];
const HEALTH: [&str; 2] = ["/health/live", "/health/ready"];

const LOGIN: [&str; 2] = ["--user", "default:pass:word"];

#[test]
fn key_names_need_a_login_even_if_nothing_else_does() -> Result<()> {
    let Some(node) = Guarded::start("")? else { return Ok(()) };
    redis::cmd("SET").arg("secret-name").arg("v".repeat(1 << 20)).exec(&mut node.connect()?)?;
    for path in FIGURES.iter().chain(&AVAILABILITY).chain(&HEALTH) {
        let (status, body) = node.get("http", path, &[])?;
        ensure!(status == 200 && !body.contains("secret-name"), "{path}: {status} {body}");
    }
    node.expect("http", &KEYS, &[], 401)?;
    node.expect("http", &KEYS, &["--user", "default:pass"], 401)?;
    until("the key is listed", || Ok(node.get("http", KEYS[1], &LOGIN)?.1.contains("secret-name").then_some(())))?;
    redis::cmd("CONFIG").arg(&["SET", "requirepass", ""]).exec(&mut node.connect()?)?;
    node.expect("http", &KEYS, &["--user", "default:"], 200)?;
    node.expect("http", &KEYS, &["--user", "default:", "--header", "Host: rebound.example"], 403)
}

#[test]
fn only_health_is_served_without_tls_and_a_login() -> Result<()> {
    let Some(node) = Guarded::start("admin_tls = true\nadmin_login = true")? else { return Ok(()) };
    // A connection that never begins its handshake holds up no other.
    let _silent = TcpStream::connect(("127.0.0.1", node.admin))?;
    let guarded = [&FIGURES[..], &AVAILABILITY, &KEYS].concat();
    node.expect("http", &HEALTH, &[], 200)?;
    node.expect("http", &[&guarded[..], &["/", "/other"]].concat(), &LOGIN, 400)?;
    node.expect("https", &[HEALTH[0], "/", "/console/main.js"], &[], 200)?;
    node.expect("https", &[&guarded[..], &["/other"]].concat(), &[], 401)?;
    node.expect("https", &guarded, &["--user", "other:pass:word"], 401)?;
    node.expect("https", &guarded, &LOGIN, 200)?;

    redis::cmd("CONFIG").arg(&["SET", "requirepass", "new"]).exec(&mut node.connect()?)?;
    node.expect("https", &FIGURES, &LOGIN, 401)?;
    certify(&node.dir)?;
    until("the new certificate is used", || node.expect("https", &FIGURES, &["--user", "default:new"], 200).map(Some))
}

#[test]
fn user_reads_what_its_commands_would_show() -> Result<()> {
    let Some(node) = Guarded::start("admin_login = true")? else { return Ok(()) };
    let (mut connection, login) = (node.connect()?, ["--user", "reader:secret"]);
    // The rules add up. The statuses are those of availability, figures and keys.
    for (rules, statuses) in [
        ("on >secret", [200, 403, 403]),
        ("+info", [200, 200, 403]),
        ("+@all ~some:*", [200, 200, 403]),
        ("%R~*", [200, 200, 200]),
        ("off", [401, 401, 401]),
    ] {
        redis::cmd("ACL").arg(&["SETUSER", "reader"]).arg(Vec::from_iter(rules.split(' '))).exec(&mut connection)?;
        for (paths, status) in [&AVAILABILITY[..], &FIGURES, &KEYS].into_iter().zip(statuses) {
            node.expect("http", paths, &login, status)?;
        }
    }
    let log = format!("{:?}", redis::cmd("ACL").arg("LOG").query::<redis::Value>(&mut connection)?);
    ensure!(log.contains("port=admin"), "{log}");
    Ok(())
}

/// A lone node with a password and a certificate.
struct Guarded {
    _process: ChildProcess,
    dir: TempDir,
    port: u16,
    admin: u16,
}

impl Guarded {
    /// Starts a node with these settings under `[node]`. Returns `None` if curl is missing.
    fn start(settings: &str) -> Result<Option<Self>> {
        if !is_installed("curl") {
            return Ok(None);
        }
        let (dir, port, admin) = (tempfile::tempdir()?, free_address()?.port(), free_address()?.port());
        certify(&dir)?;
        let file = format!(
            "[node]\nlisten = '127.0.0.1:{port}'\nadmin = '127.0.0.1:{admin}'\nworkers = 1\n{settings}\n\
             [auth]\nrequirepass = 'pass:word'\n[tls]\ncert = 'cert.pem'\nkey = 'key.pem'\n"
        );
        fs::write(dir.path().join("node.toml"), file)?;
        let mut command = Command::new(meridian()?);
        command.args(["--until-stdin-closes", "node", "--config=node.toml"]).current_dir(&dir);
        let node = Self { _process: ChildProcess::start(&mut command, &dir.path().join("log"))?, dir, port, admin };
        until("the node is ready", || node.expect("http", &HEALTH, &[], 200).map(Some))?;
        Ok(Some(node))
    }

    fn connect(&self) -> Result<Connection> {
        Ok(redis::Client::open(format!("redis://:pass%3Aword@127.0.0.1:{}", self.port))?.get_connection()?)
    }

    fn get(&self, scheme: &str, path: &str, options: &[&str]) -> Result<(u16, String)> {
        let trusted = self.dir.path().join("cert.pem").display().to_string();
        curl(&format!("{scheme}://127.0.0.1:{}{path}", self.admin), &[&["--cacert", &trusted], options].concat())
    }

    fn expect(&self, scheme: &str, paths: &[&str], options: &[&str], status: u16) -> Result<()> {
        paths.iter().try_for_each(|path| {
            let said = self.get(scheme, path, options)?;
            ensure!(said.0 == status, "{scheme} {path} {options:?}: {said:?}");
            Ok(())
        })
    }
}

fn certify(dir: &TempDir) -> Result<()> {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    fs::write(dir.path().join("key.pem"), certified.signing_key.serialize_pem())?;
    Ok(fs::write(dir.path().join("cert.pem"), certified.cert.pem())?)
}

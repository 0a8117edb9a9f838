//! Users of one node: from its file, after a restart, and from certificates.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{LoneNode, is_installed, kill, meridian, until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustix::process::{Pid, Signal, kill_process};
use sim_wan::free_address;

use super::Wire;

/// As Redis 7 saves it. The password of `app` is `abc`.
const USERS: &str = "\
user app on sanitize-payload #ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad ~app:* resetchannels \
-@all +@read +@write -migrate (%R~shared:* resetchannels -@all +get)
user default off nopass sanitize-payload resetchannels -@all
user ops on >pw ~* &* +@all
";

/// Starts a node with the file of users and the state directory in a folder. Returns it with its address.
fn start(folder: &Path) -> Result<(LoneNode, String)> {
    let (state, users) = (folder.join("state"), folder.join("users.acl"));
    let node = LoneNode::start(&[], &format!("[node]\ndir = {state:?}\n[auth]\naclfile = {users:?}"))?;
    let address = format!("127.0.0.1:{}", node.port);
    Ok((node, address))
}

#[test]
fn file_of_redis_is_read_and_changes_outlast_a_crash() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("users.acl");
    fs::write(&file, USERS)?;
    let (node, address) = start(folder.path())?;
    Wire::connect(&address)?.gives("PING", "-NOAUTH")?;
    let (mut app, mut ops) = (Wire::log_in(&address, "app abc")?, Wire::log_in(&address, "ops pw")?);
    for (request, reply) in [("SET app:1 v", "OK"), ("GET shared:1", "Null"), ("SET shared:1 v", "-NOPERM")] {
        app.gives(request, reply)?;
    }
    ops.gives("ACL LIST", USERS.lines().next().context("no line")?)?;
    ops.gives("ACL SETUSER new on >pw", "OK")?;
    ops.gives("ACL DELUSER app", "1")?;
    app.until_closed()?;
    until("the change is on disk", || {
        let saved = fs::read(folder.path().join("state/users"))?;
        Ok((memchr::memmem::find_iter(&saved, b"app").count() == 2).then_some(()))
    })?;
    kill(node.process.pid())?;
    drop(node);

    let (_node, address) = start(folder.path())?;
    let mut ops = Wire::log_in(&address, "ops pw")?;
    ops.gives("ACL USERS", "default new ops")?;
    ops.gives("ACL LOAD", "OK")?;
    ops.gives("ACL USERS", "app default ops")?;
    ops.gives("ACL SETUSER saved on >secret", "OK")?;
    ops.gives("ACL SAVE", "OK")?;
    let saved = fs::read_to_string(&file)?;
    ensure!(saved.contains("user saved on sanitize-payload #2bb80d53") && !saved.contains("secret"), "{saved}");
    for secret in [file, folder.path().join("state/users")] {
        ensure!(fs::metadata(&secret)?.permissions().mode() & 0o077 == 0, "others can read {}", secret.display());
    }
    Ok(())
}

#[test]
fn reload_takes_an_edited_file_and_leaves_out_a_broken_one() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("users.acl");
    fs::write(&file, USERS)?;
    let (node, address) = start(folder.path())?;
    let pid = Pid::from_raw(node.process.pid().try_into()?).context("no process")?;
    let mut ops = Wire::log_in(&address, "ops pw")?;
    ops.gives("ACL SETUSER ops >second", "OK")?;

    fs::write(&file, USERS.replace(">pw", ">third") + "user typo +gett\n")?;
    ensure!(ops.ask("ACL LOAD")?.contains("line 4: Error in applying operation '+gett'"));
    let mut check = Command::new(meridian()?);
    let checked = check.args(["config", "check"]).arg(node.dir.path().join("node.toml")).output()?;
    ensure!(checked.status.code() == Some(2) && String::from_utf8(checked.stderr)?.contains("line 4"));
    kill_process(pid, Signal::HUP)?;
    until("the node has refused the file", || {
        Ok(fs::read_to_string(node.dir.path().join("log"))?.contains("the users stay as they are").then_some(()))
    })?;
    Wire::log_in(&address, "ops second")?;

    fs::write(&file, USERS.replace(">pw", ">third"))?;
    kill_process(pid, Signal::HUP)?;
    until("the node has read the file", || Wire::log_in(&address, "ops third").map(Some))?;
    ops.gives("AUTH ops second", "-WRONGPASS")
}

#[test]
fn node_does_not_start_without_the_users_that_it_has_saved() -> Result<()> {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("users.acl"), USERS)?;
    fs::create_dir(folder.path().join("state"))?;
    fs::write(folder.path().join("state/users"), "broken")?;
    let (mut node, _) = start(folder.path())?;
    ensure!(!node.process.until_ended()?.success());
    ensure!(fs::read_to_string(node.dir.path().join("log"))?.contains("users is broken"));
    Ok(())
}

#[test]
fn certificate_logs_a_client_in_as_the_user_that_it_names() -> Result<()> {
    if !is_installed("redis-cli") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name);
    let mut own = CertificateParams::default();
    own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(own, KeyPair::generate()?)?;
    fs::write(path("ca.pem"), authority.pem())?;
    for name in ["node", "app", "disabled", "meridian-node"] {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate()?);
        params.distinguished_name.push(DnType::CommonName, name);
        params.subject_alt_names.push(SanType::URI(format!("spiffe://shop/{name}").try_into()?));
        fs::write(path(name), params.signed_by(&key, &authority)?.pem() + &key.serialize_pem())?;
    }
    fs::write(path("users.acl"), "user app on +acl\nuser spiffe://shop/app on +acl\nuser disabled off +acl")?;
    for (field, user) in [("CN", "app"), ("URI", "spiffe://shop/app"), ("off", "NOAUTH")] {
        let port = free_address()?.port().to_string();
        let (users, own, ca) = (path("users.acl"), path("node"), path("ca.pem"));
        let auth = format!("[auth]\nrequirepass = 'pw'\naclfile = {users:?}");
        let tls = format!("listen = '127.0.0.1:{port}'\ncert = {own:?}\nkey = {own:?}\nca = {ca:?}");
        let node = LoneNode::start(&[], &format!("{auth}\n[tls]\n{tls}\nauth_clients_user = '{field}'"))?;
        let mut admin = Wire::log_in(&format!("127.0.0.1:{}", node.port), "pw")?;
        for (name, reply) in [("app", user), ("disabled", "NOAUTH"), ("meridian-node", "NOAUTH")] {
            let mut client = Command::new("redis-cli");
            client
                .current_dir(&folder)
                .args(["--tls", "--cacert", "ca.pem", "--cert", name, "--key", name, "-p", &port]);
            let said = client.args(["ACL", "WHOAMI"]).stdin(Stdio::null()).output()?;
            ensure!(said.stdout.starts_with(reply.as_bytes()), "{field} {name}: {said:?}");
        }
        ensure!(admin.ask("ACL LOG")?.contains("tls-cert") == (field != "off"));
    }
    Ok(())
}

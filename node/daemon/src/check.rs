//! Checks of what a process's configuration names outside its file, before the process depends on it.

use config::{Problem, Problems, Process};
use meridian_node::{parts::users, serving::tls::Handshakes};
use node_acl::User;

/// Reports problems with the certificates, passwords and users that a process's configuration names.
pub fn credentials(process: &Process, problems: &mut Problems) {
    let region = process.region().name.as_str();
    for (section, files) in process.credentials() {
        if let Some((key, why)) = node_client::credentials::fault(region, files) {
            problems.add(
                Problem::new(format!("`{section}.{key}` cannot work")).at(format!("{section}.{key}")).label(why).help(
                    "`meridian config new` makes valid certificates, and `meridian config renew` replaces old ones",
                ),
            );
        }
    }
    let Process::Node(node) = process else { return };
    if let Some(Err(error)) = node.tls.files().map(Handshakes::new) {
        problems.add(Problem::new("the certificate for clients cannot work").at("tls.cert").label(error.to_string()));
    }
    if let Err(error) = node.auth.password() {
        problems.add(Problem::new("the password cannot be read").at("auth.requirepass_file").label(error.to_string()));
    }
    let guards = |user: &User| user.name() == node_acl::DEFAULT && !(user.is_open() && user.is_unrestricted());
    match users::configured(&node.auth) {
        Ok(users) if node.auth.aclfile.is_some() && !users.iter().any(guards) => config::report_open(node, problems),
        Ok(_) => {}
        Err(error) => {
            problems.add(Problem::new("the users cannot be read").at("auth.aclfile").label(error.to_string()))
        }
    }
}

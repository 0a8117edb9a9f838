//! The users and the certificates that `meridian config new` writes.

use std::fs;

use anyhow::ensure;
use meridian_tests::{is_installed, with_deployment};

#[test]
fn new_region_serves_three_users_over_tls_and_needs_neither_the_default_user_nor_the_plain_port() {
    if !is_installed("redis-cli") {
        return;
    }
    with_deployment(1, |deployment| {
        let printed = deployment.run("meridian config new us-east=10.0.1.1")?;
        let [config, users] = ["node.toml", "users.acl"].map(|name| deployment.path("us-east/node-1").join(name));
        fs::write(&users, fs::read_to_string(&users)? + "user default off\n")?;
        fs::write(&config, fs::read_to_string(&config)?.replace(&deployment.local("10.0.1.1:6379"), "off"))?;
        deployment.start("meridian node --config meridian/us-east/node-1/node.toml", &[])?;
        let checks: Vec<_> = printed.lines().filter(|line| line.starts_with("  meridian region")).collect();
        ensure!(!checks.is_empty(), "{printed}");
        deployment.carry_out(&checks.join("\n"))?;
        for (user, request, reply) in [
            ("app", "SET k v", "OK"),
            ("app", "FLUSHALL", "NOPERM"),
            ("app", "CONFIG GET port", "NOPERM"),
            ("app", "REGION PAUSE eu-west", "NOPERM"),
            ("monitor", "INFO keyspace", "keys=1"),
            ("monitor", "GET k", "NOPERM"),
            ("monitor", "SCAN 0", "NOPERM"),
            ("monitor", "CONFIG GET requirepass", "(redacted)"),
            ("operator", "ACL USERS", "monitor"),
            ("default", "PING", "NOAUTH"),
        ] {
            let file = if user == "default" { "node-1/password".to_owned() } else { format!("passwords/{user}") };
            let (_, said) = deployment.attempt(&format!(
                "REDISCLI_AUTH=$(cat meridian/us-east/{file}) \
                 redis-cli -h 10.0.1.1 -p 8379 --tls --cacert meridian/clients-ca.pem --user {user} {request}"
            ))?;
            ensure!(said.contains(reply), "`{request}` of {user} got {said}");
        }
        Ok(())
    });
}

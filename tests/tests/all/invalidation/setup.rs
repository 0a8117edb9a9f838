//! What the command says about a database that is not ready, and how it logs in.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};

use anyhow::{Result, ensure};
use meridian_tests::{meridian, until};

use super::{Follower, database::own, with_regions};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn each_piece_of_advice_works_as_it_is_printed_and_no_password_is_printed() {
    let schema = "CREATE ROLE app LOGIN PASSWORD 's3cret'; CREATE TABLE \"Users\" (id int PRIMARY KEY, email text);
                  CREATE TABLE notes (id int); CREATE VIEW seen AS SELECT 1 AS id; ALTER SYSTEM SET wal_level = replica";
    with_regions(schema, |lab, database, _| {
        let (data, own_certificate) = (database.data(), rcgen::generate_simple_self_signed(["localhost".to_owned()])?);
        for (name, text) in [
            ("server.crt", own_certificate.cert.pem()),
            ("server.key", own_certificate.signing_key.serialize_pem()),
            ("other.crt", rcgen::generate_simple_self_signed(["localhost".to_owned()])?.cert.pem()),
            ("pg_hba.conf", "host all postgres all trust\nhostssl all app all scram-sha-256\n".to_owned()),
            ("pgpass", "localhost:*:*:app:s3cret\n".to_owned()),
        ] {
            fs::write(data.join(name), text)?;
            fs::set_permissions(data.join(name), fs::Permissions::from_mode(0o600))?;
            own(&data.join(name))?;
        }
        database.sql()?.run("ALTER SYSTEM SET ssl = on")?;
        database.restart()?;
        let (port, at, to) = (database.port, data.display(), format!("--to={}", lab.region("a").addr));
        let url = |login: &str, host: &str, more: &str| format!("postgres://{login}@{host}:{port}/postgres?{more}");
        let run = |url: &str, argument: &str| -> Result<(bool, String)> {
            let mut command = Command::new(meridian()?);
            let output = command.args(["invalidate", url, &to, argument]).env_clear().output()?;
            let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            ensure!(!said.contains("s3cr"), "{said}");
            Ok((output.status.success(), said))
        };
        let (right, rule) = (url("app:s3cret", "localhost", ""), "--key=\"Users\"=user:{email}");
        let refuses = |url: &str, argument: &str, words: &str| {
            let (is_success, said) = run(url, argument)?;
            ensure!(!is_success && said.contains(words), "{said}");
            Ok(said)
        };
        let verified = |file: &str| format!("sslmode=verify-full&sslrootcert={at}/{file}");
        refuses(&url("app:s3cr", "localhost", ""), rule, "password authentication failed")?;
        refuses(&url("app", "localhost", ""), rule, "PGPASSWORD")?;
        refuses(&url("app:s3cret", "localhost", "sslmode=disable"), rule, "no encryption")?;
        refuses(&url("app:s3cret", "localhost", &verified("other.crt")), rule, "sslrootcert")?;
        refuses(&url("app:s3cret", "127.0.0.1", &verified("server.crt")), rule, "sslrootcert")?;
        refuses(&url("postgres", "localhost", "channel_binding=require"), rule, "channel_binding")?;

        for start in ["ALTER SYSTEM", "ALTER ROLE", "ALTER TABLE", "CREATE PUBLICATION"] {
            let said = refuses(&right, rule, start)?;
            let advice = said[said.find(start).unwrap_or_default()..].split(';').next().unwrap_or_default();
            database.sql()?.run(advice)?;
            if start == "ALTER SYSTEM" {
                database.restart()?;
            }
        }
        refuses(&right, "--key=users=user:{id}", "there is no table users")?;
        refuses(&right, "--key=seen=user:{id}", "needs a table")?;
        refuses(&right, "--key=\"Users\"=user:{mail}", "has no column \"mail\"")?;
        // A publication would make this table refuse updates.
        refuses(&database.url(), "--key=notes=notes", "REPLICA IDENTITY FULL")?;
        let mut sql = database.sql()?;
        sql.run("UPDATE notes SET id = 1")?;

        let more = format!("{}&channel_binding=require&passfile={at}/pgpass", verified("server.crt"));
        let follower = Follower::start(lab, &[&url("app", "localhost", &more), &to, rule])?;
        follower.until_says("following")?;
        refuses(&database.url(), "--remove", "in use")?;
        drop(follower);
        until("the slot is removed", || Ok(run(&database.url(), "--remove")?.0.then_some(())))?;
        ensure!(
            sql.run("SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication")?.is_empty()
        );
        Ok(())
    });
}

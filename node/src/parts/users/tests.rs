//! Tests of logins and permissions on one worker. Those with files, certificates and other nodes use real processes.

use std::sync::atomic::Ordering::Relaxed;

use node_protocol::resp::ArgsBuf;

use crate::serving::{
    execute::Flow,
    testing::{Client, lone_worker},
    worker::Worker,
};

const NO_KEY: &str = "-NOPERM No permissions to access a key";

/// Returns a client of the user `u`, which gets these rules.
fn user<'w>(worker: &'w Worker, rules: &str) -> Client<'w> {
    let mut client = Client::of(worker);
    client.gives(&[(&format!("ACL SETUSER u reset on >pw {rules}"), "+OK"), ("AUTH u pw", "+OK")]);
    client
}

fn eval(client: &mut Client<'_>, before: &[&str], script: &str) -> String {
    let args: ArgsBuf = before.iter().chain(&["EVAL", script, "0"]).collect();
    String::from_utf8(client.turn_of(&args).0).unwrap()
}

#[test]
fn password_is_kept_as_its_sha_256() {
    let worker = lone_worker();
    let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let mut client = Client::of(&worker);
    client.gives(&[(&format!("ACL SETUSER u on #{hash} +acl"), "+OK"), ("AUTH u abc", "+OK"), ("ACL WHOAMI", "$1 u")]);
    assert!(client.raw("AUTH u abd").starts_with("-WRONGPASS"));
    assert!(client.raw("AUTH meridian-node abc").starts_with("-WRONGPASS"));
    client.gives(&[("ACL WHOAMI", "$1 u"), ("RESET", "+RESET"), ("ACL WHOAMI", "$7 default")]);
}

#[test]
fn change_applies_to_open_connections() {
    let worker = lone_worker();
    let (mut client, mut admin) = (user(&worker, "~* &* +@all"), Client::of(&worker));
    client.gives(&[("GET a", "$-1")]);
    admin.gives(&[("ACL SETUSER u resetkeys ~b off", "+OK")]);
    client.gives(&[("GET a", NO_KEY), ("GET b", "$-1")]);
    admin.gives(&[("ACL DELUSER u nobody", ":1")]);
    assert!(client.session.client.is_closing() && !admin.session.client.is_closing());
    assert_eq!(client.turn("GET b"), (b"-NOAUTH Authentication required.\r\n".to_vec(), Flow::Close));
}

#[test]
fn transaction_runs_nothing_if_a_permission_was_taken_away() {
    let worker = lone_worker();
    let (mut client, mut admin) = (user(&worker, "~a ~b +@all"), Client::of(&worker));
    let queue = [("MULTI", "+OK"), ("INCR a", "+QUEUED"), ("SELECT 1", "+QUEUED"), ("INCR b", "+QUEUED")];
    client.gives(&queue);
    client.gives(&[("EXEC", "*3 :1 +OK :1"), ("SELECT 0", "+OK")]);
    client.gives(&queue);
    admin.gives(&[("ACL SETUSER u resetkeys ~a", "+OK")]);
    assert!(client.raw("EXEC").starts_with("-EXECABORT Transaction discarded because of: NOPERM"));
    client.gives(&[("GET a", "$1 1")]);
}

#[test]
fn script_can_ask_for_its_permissions() {
    let worker = lone_worker();
    let mut client = user(&worker, "~a +eval +get +select");
    client.gives(&[("SELECT 2", "+OK")]);
    for (words, reply) in
        [("'get','a'", ":1\r\n"), ("'get','b'", "$-1\r\n"), ("'del','a'", "$-1\r\n"), ("'get'", ":1\r\n")]
    {
        assert_eq!(eval(&mut client, &[], &format!("return redis.acl_check_cmd({words})")), reply, "{words}");
    }
}

#[test]
fn only_a_node_runs_scripts_for_another_user_and_only_for_one_request() {
    let worker = lone_worker();
    let (mut client, mut node) = (user(&worker, "~a +@all"), Client::of(&worker));
    let script = "return redis.call('get','b')";
    assert!(eval(&mut client, &["MERIDIAN-AS", "default"], script).starts_with("-ERR unknown command"));
    node.gives(&[(&format!("AUTH meridian-node {}", worker.server.admission.expose()), "+OK")]);
    assert!(eval(&mut node, &["MERIDIAN-AS", "u"], script).starts_with("-ERR ACL failure in script"));
    assert!(eval(&mut node, &["MERIDIAN-AS", "nobody"], script).starts_with("-NOPERM"));
    assert_eq!(eval(&mut node, &[], script), "$-1\r\n");
    node.gives(&[("MULTI", "+OK")]);
    assert_eq!(eval(&mut node, &["MERIDIAN-AS", "u"], script), "+QUEUED\r\n");
    assert!(node.raw("EXEC").starts_with("*1\r\n-ERR ACL failure in script"));
    assert_eq!(eval(&mut node, &[], script), "$-1\r\n");
}

#[test]
fn protected_mode_admits_users_with_a_name() {
    let worker = lone_worker();
    worker.server.parameters.protected_mode.store(true, Relaxed);
    let (mut local, mut far) = (user(&worker, "+@all"), Client::at(&worker, "10.0.0.1:1".parse().unwrap()));
    assert!(far.raw("PING").starts_with("-DENIED"));
    far.gives(&[("AUTH u pw", "+OK"), ("PING", "+PONG"), ("RESET", "+RESET")]);
    local.gives(&[("ACL SETUSER default off", "+OK")]);
    far.gives(&[("PING", "-NOAUTH Authentication required.")]);
}

#[test]
fn user_that_only_reads_the_configuration_does_not_get_the_password() {
    let worker = lone_worker();
    let (mut client, mut admin) = (user(&worker, "+config|get"), Client::of(&worker));
    admin.gives(&[("CONFIG SET requirepass abc", "+OK"), ("CONFIG GET requirepass", "*2 $11 requirepass $3 abc")]);
    client.gives(&[("CONFIG GET requirepass", "*2 $11 requirepass $10 (redacted)")]);
}

#[test]
fn clients_are_listed_and_killed_by_their_user() {
    let worker = lone_worker();
    let (client, mut admin) = (user(&worker, ""), Client::of(&worker));
    assert!(admin.raw("CLIENT LIST").contains(" user=u "));
    admin.gives(&[("CLIENT KILL USER v", "-ERR No such user 'v'"), ("CLIENT KILL USER u", ":1")]);
    assert!(client.session.client.is_closing());
}

#[test]
fn first_news_from_the_region_ends_logins_that_were_made_without_it() {
    let (worker, other) = (lone_worker(), lone_worker());
    let (early, mut admin) = (Client::of(&worker), Client::of(&other));
    admin.gives(&[("ACL SETUSER default >secret", "+OK")]);
    worker.server.users.merge(&other.server.users.texts_now());
    assert!(early.session.client.is_closing());
    worker.server.users.settling.note_told(0, true);
    let mut late = Client::of(&worker);
    late.gives(&[("PING", "-NOAUTH Authentication required."), ("AUTH secret", "+OK")]);
    admin.gives(&[("ACL SETUSER default >other", "+OK")]);
    worker.server.users.merge(&other.server.users.texts_now());
    assert!(!late.session.client.is_closing());
}

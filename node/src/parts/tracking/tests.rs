//! Tests of what clients are told.

use crate::{
    limits::OUTBOX_BYTES_MAX,
    serving::testing::{Client, lone_worker},
};

/// Returns the messages that a client has got since the last call, each on one line.
fn mail(client: &Client<'_>) -> Vec<String> {
    let mail = String::from_utf8(client.session.client.take_mail().unwrap_or_default().joined()).unwrap();
    mail.split('>').skip(1).map(|message| message.trim_end().replace("\r\n", " ")).collect()
}

fn changed(key: &str) -> String {
    format!("2 $10 invalidate *1 ${} {key}", key.len())
}

#[test]
fn client_is_told_once_of_the_next_change_of_what_it_has_read() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of_resp3(&worker), Client::of(&worker));
    writer.gives(&[("MSET k 1 l 1", "+OK")]);
    reader.gives(&[("CLIENT TRACKING ON", "+OK"), ("MGET k absent", "*2 $1 1 _")]);
    writer.gives(&[("SET l 2", "+OK"), ("SET k 2", "+OK"), ("SET k 3", "+OK"), ("SET absent 1", "+OK")]);
    assert_eq!(mail(&reader), [changed("k"), changed("absent")]);
    reader.gives(&[("GET k", "$1 3"), ("INCR k", ":4")]);
    assert_eq!(mail(&reader), [changed("k")], "its own change as well");
    reader.gives(&[("MULTI", "+OK"), ("GET k", "+QUEUED"), ("EXEC", "*1 $1 4")]);
    writer.gives(&[("EXPIRE k 9", ":1")]);
    assert_eq!(mail(&reader), [changed("k")]);
    reader.gives(&[("GET k", "$1 4")]);
    writer.gives(&[("FLUSHALL", "+OK")]);
    assert_eq!(mail(&reader), ["2 $10 invalidate _"]);
    reader.gives(&[("CLIENT TRACKING OFF", "+OK"), ("GET k", "_")]);
    writer.gives(&[("SET k 5", "+OK")]);
    assert_eq!(mail(&reader), [""; 0]);
}

#[test]
fn options_choose_what_a_client_is_told_of() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of_resp3(&worker), Client::of(&worker));
    let mut expect = |reader: &mut Client<'_>, requests: &[&str], told: &[&str]| {
        requests.iter().for_each(|request| _ = reader.raw(request));
        writer.raw("SET k 1");
        assert_eq!(mail(reader), told.iter().map(|key| changed(key)).collect::<Vec<_>>(), "{requests:?}");
    };
    expect(&mut reader, &["CLIENT TRACKING ON NOLOOP", "GET k", "SET k 2"], &[]);
    expect(&mut reader, &["GET k"], &["k"]);
    expect(&mut reader, &["CLIENT TRACKING OFF", "CLIENT TRACKING ON OPTIN", "GET k"], &[]);
    expect(&mut reader, &["CLIENT CACHING YES", "GET k"], &["k"]);
    expect(&mut reader, &["CLIENT CACHING YES", "GET l", "GET k"], &[]);
    expect(&mut reader, &["CLIENT TRACKING OFF", "CLIENT TRACKING ON OPTOUT", "GET k"], &["k"]);
    expect(&mut reader, &["CLIENT CACHING NO", "GET k"], &[]);
    expect(&mut reader, &["CLIENT TRACKING OFF", "CLIENT TRACKING ON BCAST PREFIX x PREFIX k"], &["k"]);
    expect(&mut reader, &[], &["k"]);
    expect(&mut reader, &["CLIENT TRACKING OFF", "CLIENT TRACKING ON BCAST PREFIX x"], &[]);
}

#[test]
fn another_client_may_take_the_messages() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of(&worker), Client::of(&worker));
    let receiver = Client::of_resp3(&worker);
    let id = receiver.session.client.id;
    let missing = "-ERR The client ID you want redirect to does not exist";
    reader.gives(&[("CLIENT TRACKING ON REDIRECT 99", missing), ("CLIENT GETREDIR", ":-1")]);
    reader.gives(&[(&format!("CLIENT TRACKING ON REDIRECT {id}"), "+OK"), ("GET k", "$-1")]);
    writer.gives(&[("SET k 1", "+OK")]);
    assert_eq!((mail(&reader).len(), mail(&receiver)), (0, vec![changed("k")]));
}

#[test]
fn a_transaction_may_begin_to_track_after_its_writes() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of_resp3(&worker), Client::of(&worker));
    reader.gives(&[("MULTI", "+OK"), ("SET k 1", "+QUEUED"), ("CLIENT TRACKING ON BCAST", "+QUEUED")]);
    reader.gives(&[("EXEC", "*2 +OK +OK")]);
    writer.gives(&[("SET k 2", "+OK")]);
    assert_eq!(mail(&reader), [changed("k")]);
}

#[test]
fn client_of_resp2_takes_the_messages_on_a_channel() {
    let worker = lone_worker();
    let (mut reader, mut receiver) = (Client::of(&worker), Client::of(&worker));
    let channel = "$20 __redis__:invalidate";
    reader.gives(&[(&format!("CLIENT TRACKING ON REDIRECT {}", receiver.session.client.id), "+OK")]);
    receiver.gives(&[
        ("SUBSCRIBE __redis__:invalidate", &format!("*3 $9 subscribe {channel} :1")),
        ("PING a", "*2 $4 pong $1 a"),
    ]);
    assert!(receiver.raw("GET k").starts_with("-ERR Can't execute 'get': only"));
    reader.gives(&[("GET k", "$-1"), ("SET k 1", "+OK"), ("GET k", "$1 1")]);
    let message = String::from_utf8(receiver.session.client.take_mail().unwrap().joined()).unwrap();
    assert_eq!(message.replace("\r\n", " "), format!("*3 $7 message {channel} *1 $1 k "));
    receiver.gives(&[("UNSUBSCRIBE", &format!("*3 $11 unsubscribe {channel} :0")), ("SET k 2", "+OK")]);
    assert_eq!(receiver.session.client.take_mail(), None);
}

#[test]
fn client_is_told_when_it_cannot_be_told_any_more() {
    let worker = lone_worker();
    let (mut reader, mut receiver) = (Client::of_resp3(&worker), Client::of_resp3(&worker));
    reader.gives(&[("CLIENT TRACKING ON", "+OK")]);
    [true, false]
        .into_iter()
        .for_each(|is_leased| worker.server.tracking.follow_lease(is_leased, &worker.server.clients));
    assert_eq!(mail(&reader), ["2 $10 invalidate _"], "another node may take writes");
    let id = receiver.session.client.id;
    reader.gives(&[(&format!("CLIENT TRACKING ON REDIRECT {id}"), "+OK"), ("GET k", "_")]);
    receiver.turn("QUIT");
    reader.gives(&[("SET k 1", "+OK"), ("GET k", "$1 1")]);
    assert_eq!(mail(&reader), [format!("2 $21 tracking-redir-broken :{id}")]);
    drop(receiver);
    reader.gives(&[("SET k 1", "+OK")]);
    assert_eq!(mail(&reader), [format!("2 $21 tracking-redir-broken :{id}")]);
}

#[test]
fn keys_of_one_turn_reach_a_follower_in_one_message_for_each_prefix() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of_resp3(&worker), Client::of(&worker));
    reader.gives(&[("CLIENT TRACKING ON BCAST PREFIX a PREFIX b", "+OK")]);
    writer.gives(&[("MSET a1 1 b1 1 c1 1 a2 1", "+OK")]);
    assert_eq!(mail(&reader), ["2 $10 invalidate *2 $2 a1 $2 a2".to_owned(), changed("b1")]);
}

#[test]
fn too_many_unread_messages_become_one_about_all_keys() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of_resp3(&worker), Client::of(&worker));
    reader.gives(&[("CLIENT TRACKING ON BCAST", "+OK")]);
    let key = |number: usize| format!("{number}{}", "k".repeat(OUTBOX_BYTES_MAX / 200));
    (0..201).for_each(|number| writer.gives(&[(&format!("SET {} 1", key(number)), "+OK")]));
    assert_eq!(mail(&reader), ["2 $10 invalidate _".to_owned(), changed(&key(200))]);
    assert!(!reader.session.client.is_closing());
}

#[test]
fn notes_go_when_their_limit_is_lowered_or_their_readers_have_left() {
    let worker = lone_worker();
    let (server, mut readers) = (&*worker.server, [(); 2].map(|()| Client::of_resp3(&worker)));
    let notes = || {
        (0..100).for_each(|_| server.tracking.tend(&server.store, server.parameters.tracked_keys_max()));
        let counts = (0..server.store.stripes()).map(|index| server.store.lock(index).count_readers().1);
        (server.store.tracked_keys(), counts.sum::<usize>())
    };
    for reader in &mut readers {
        reader.gives(&[("CLIENT TRACKING ON", "+OK")]);
        (0..3_000).for_each(|key| reader.gives(&[(&format!("GET {key}"), "_")]));
    }
    server.tracking.forget(readers[0].session.client.id, &server.store);
    assert_eq!(notes(), (3_000, 3_000));
    readers[1].gives(&[("CONFIG SET tracking-table-max-keys 3", "+OK")]);
    assert_eq!((notes(), mail(&readers[1]).len()), ((3, 3), 2_997));
    readers[1].gives(&[("CLIENT TRACKING OFF", "+OK")]);
    assert_eq!(notes(), (0, 0));
}

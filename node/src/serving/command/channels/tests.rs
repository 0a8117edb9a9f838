//! Tests of what subscribers get. The texts are those of Redis 7.0.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use crate::{
    limits::{MESSAGE_BYTES_MAX, MESSAGE_BYTES_SOFT, MESSAGE_SOFT_PATIENCE},
    parts::channels::{Audience, Message},
    serving::testing::{Client, lone_worker},
};

fn mail(client: &Client<'_>) -> String {
    String::from_utf8(client.session.client.take_mail().unwrap_or_default().joined())
        .unwrap()
        .trim_end()
        .replace("\r\n", " ")
}

#[test]
fn message_reaches_each_subscription_of_its_kind_in_the_protocol_of_the_client() {
    let worker = lone_worker();
    let (mut old, mut new, mut writer) = (Client::of(&worker), Client::of_resp3(&worker), Client::of(&worker));
    old.gives(&[
        ("SUBSCRIBE a a", "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 a :1"),
        ("PSUBSCRIBE [ab]", "*3 $10 psubscribe $4 [ab] :2"),
    ]);
    new.gives(&[("SELECT 3", "+OK"), ("SSUBSCRIBE a", ">3 $10 ssubscribe $1 a :1"), ("GET k", "_")]);
    writer.gives(&[("PUBLISH a 1", ":2"), ("SPUBLISH a 2", ":1"), ("PUBLISH c 3", ":0")]);
    assert_eq!(mail(&old), "*3 $7 message $1 a $1 1 *4 $8 pmessage $4 [ab] $1 a $1 1");
    assert_eq!(mail(&new), ">3 $8 smessage $1 a $1 2");
    writer.gives(&[
        ("PUBSUB NUMSUB a b", "*4 $1 a :1 $1 b :0"),
        ("PUBSUB SHARDCHANNELS ?", "*1 $1 a"),
        ("PUBSUB NUMPAT", ":1"),
    ]);
    assert!(writer.raw("CLIENT LIST TYPE pubsub").contains("flags=P db=0 sub=1 psub=1 ssub=0"));
    drop(old);
    writer.gives(&[("PUBSUB CHANNELS", "*0"), ("PUBSUB NUMPAT", ":0"), ("CLIENT KILL TYPE pubsub", ":1")]);
}

#[test]
fn no_message_follows_the_end_of_its_subscription() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of(&worker), Client::of(&worker));
    for (end, reply) in [("UNSUBSCRIBE", "*3 $11 unsubscribe $1 a :0"), ("RESET", "+RESET")] {
        reader.raw("SUBSCRIBE a");
        writer.gives(&[("PUBLISH a 1", ":1")]);
        reader.gives(&[(end, &format!("*3 $7 message $1 a $1 1 {reply}")), ("PUBLISH a 2", ":0")]);
        assert_eq!(mail(&reader), "");
    }
    reader.gives(&[("PUNSUBSCRIBE", "*3 $12 punsubscribe $-1 :0")]);
}

#[test]
fn script_publishes_once_although_it_reaches_for_other_keys() {
    let worker = lone_worker();
    let (mut reader, mut writer) = (Client::of(&worker), Client::of(&worker));
    reader.raw("SUBSCRIBE a");
    let script = "redis.call('PUBLISH','a','1')for~i=1,20~do~redis.call('GET',i)end".replace('~', " ");
    writer.turn_of(&["EVAL", &script, "1", "k"].into_iter().collect());
    assert_eq!(mail(&reader), "*3 $7 message $1 a $1 1");
    let refusal = writer.turn_of(&["EVAL_RO", &script, "0"].into_iter().collect()).0;
    assert!(refusal.starts_with(b"-ERR Write commands are not allowed") && mail(&reader).is_empty());
}

#[test]
fn subscriber_over_the_soft_limit_is_closed_although_its_channel_is_silent() {
    let worker = lone_worker();
    let (mut slow, server) = (Client::of(&worker), &worker.server);
    slow.raw("SUBSCRIBE a");
    let (now, payload) = (server.clock.now().monotonic, &vec![0; MESSAGE_BYTES_SOFT]);
    server.channels.deliver(Message { audience: Audience::All, channel: b"a", payload }, now);
    for (waited, is_closed) in [(MESSAGE_SOFT_PATIENCE, false), (2 * MESSAGE_SOFT_PATIENCE, true)] {
        server.clients.limit_buffers(usize::MAX, usize::MAX, now + waited);
        assert_eq!(slow.session.client.is_closing(), is_closed);
    }
}

#[test]
fn slow_subscriber_is_closed_at_either_limit_and_others_go_on() {
    let payload = &vec![0; 1 << 20];
    let patience = MESSAGE_SOFT_PATIENCE + Duration::from_secs(1);
    for (bytes, pause) in [(MESSAGE_BYTES_MAX, Duration::ZERO), (MESSAGE_BYTES_SOFT + payload.len(), patience)] {
        let worker = lone_worker();
        let [slow, quick] = [(); 2].map(|()| Client::of(&worker)).map(|mut it| (it.raw("SUBSCRIBE a"), it).1);
        for count in 1..=bytes / payload.len() {
            assert!(!slow.session.client.is_closing(), "{count}");
            let message = Message { audience: Audience::All, channel: b"a", payload };
            worker.server.channels.deliver(message, pause * count as u32);
            assert!(mail(&quick).len() > payload.len());
            worker.server.clients.limit_buffers(usize::MAX, usize::MAX, Duration::ZERO);
        }
        assert!(slow.session.client.is_closing() && !quick.session.client.is_closing());
        assert!(worker.server.clients.buffer_bytes() >= MESSAGE_BYTES_SOFT);
        let clients = worker.server.clients.clone();
        drop(slow);
        assert_eq!(clients.buffer_bytes(), 0);
    }
}

#[test]
fn subscriptions_are_bounded() {
    let worker = lone_worker();
    worker.server.parameters.query_bytes_max.store(1_000, Relaxed);
    let request = format!("SUBSCRIBE a {}", "b".repeat(1_000));
    Client::of(&worker)
        .gives(&[(&request, "-ERR subscriptions exceed client-query-buffer-limit"), ("PUBLISH a 1", ":0")]);
}

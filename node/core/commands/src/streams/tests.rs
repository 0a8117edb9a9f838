//! Tests what `tests/redis_oracle` cannot compare: generated ids, times, approximate trims and other databases.

use node_protocol::database::Database;

use crate::testing::Server;

#[test]
fn lone_node_generates_ids_as_redis_does_and_keeps_an_empty_stream() {
    let mut server = Server::new();
    server.gives(&[("XADD s * a 1", "'1700000000000-0'"), ("XADD s * a 2", "'1700000000000-1'")]);
    server.gives(&[("XTRIM s MAXLEN 0", "2"), ("TYPE s", "stream"), ("XADD s * a 3", "'1700000000000-2'")]);
    server.wait_ms(5);
    server.gives(&[("XADD s * a 4", "'1700000000005-0'"), ("SCAN 0 COUNT 100000 TYPE stream", "['0', ['s']]")]);
    server.gives(&[("XGROUP CREATE t g $ MKSTREAM", "OK"), ("XGROUP DESTROY t g", "1"), ("EXISTS t", "1")]);
}

#[test]
fn new_primary_leaps_over_the_ids_that_it_may_lack_while_they_are_ahead_of_the_clock() {
    let mut server = Server::new();
    server.promote();
    server.gives(&[("XADD s 9000000000000 a 1", "'9000000000000-0'"), ("XADD s * a 2", "'9000000000000-1'")]);
    for expected in [170_000_000_100_000_000_u64, 170_000_000_200_000_000] {
        server.wait_ms(1_000);
        server.promote();
        let next = |step| format!("'9000000000000-{}'", expected + step);
        server.gives(&[("XADD s * a 3", &next(1)), ("XADD s * a 4", &next(2))]);
    }
}

#[test]
fn approximate_trim_removes_whole_blocks_which_are_short_if_entries_are_large() {
    let mut server = Server::new();
    (0..1_000).for_each(|_| _ = server.send("XADD s MAXLEN ~ 555 * a 1"));
    server.gives(&[("XLEN s", "600"), ("XTRIM s MAXLEN ~ 0 LIMIT 250", "200"), ("XTRIM s MAXLEN ~ 0", "400")]);
    (0..300).for_each(|_| _ = server.send("XADD s * a 1"));
    server.gives(&[("XTRIM s MAXLEN 255", "45"), ("XTRIM s MAXLEN ~ 144", "55"), ("DEL s", "1")]);
    (0..20).for_each(|_| _ = server.send(&format!("XADD s MAXLEN ~ 3 * a {}", "x".repeat(5_000))));
    server.gives(&[("XLEN s", "3")]);
}

#[test]
fn removing_a_large_group_or_most_entries_leaves_the_rest_as_it_was() {
    let mut server = Server::new();
    (1..=3_000).for_each(|id| _ = server.send(&format!("XADD s {id} a {id}")));
    let groups = ["g", "gg", "h"];
    groups.iter().for_each(|group| _ = server.send(&format!("XGROUP CREATE s {group} 0")));
    for consumer in ["ann", "bob"].iter().cycle().take(30) {
        groups
            .iter()
            .for_each(|it| _ = server.send(&format!("XREADGROUP GROUP {it} {consumer} COUNT 100 STREAMS s >")));
    }
    let others_are_whole = [
        ("XPENDING s g", "[3000, '1-0', '3000-0', [['ann', '1500'], ['bob', '1500']]]"),
        ("XPENDING s h", "[3000, '1-0', '3000-0', [['ann', '1500'], ['bob', '1500']]]"),
        ("XPENDING s h 2801 + 1 bob", "[['2901-0', 'bob', 0, 1]]"),
    ];
    server.gives(&[("XGROUP DESTROY s gg", "1"), ("XGROUP CREATE s gg $", "OK"), ("XLEN s", "3000")]);
    server.gives(&[("XPENDING s gg - + 9", "[]"), ("XGROUP CREATECONSUMER s gg ann", "1")]);
    server.gives(&[("XPENDING s gg - + 9 ann", "[]")]);
    server.gives(&others_are_whole);
    server.gives(&[
        ("XTRIM s MAXLEN 2", "2998"),
        ("XRANGE s - +", "[['2999-0', ['a', '2999']], ['3000-0', ['a', '3000']]]"),
    ]);
    server.gives(&others_are_whole);
}

#[test]
fn capped_stream_takes_less_than_its_field_names_unless_it_turns_over_within_a_second() {
    for pause_ms in [0, 10] {
        let (mut server, name) = (Server::new(), "n".repeat(100));
        for id in 1..=3_000 {
            server.send(&format!("XADD s MAXLEN 1000 {id} {name} {id}"));
            server.wait_ms(pause_ms);
        }
        let entries: Vec<_> = (2_001..=3_000).map(|id| format!("['{id}-0', ['{name}', '{id}']]")).collect();
        server.gives(&[("XRANGE s - +", &format!("[{}]", entries.join(", ")))]);
        let bytes: usize = server.send("MEMORY USAGE s").parse().unwrap();
        assert_eq!(bytes < 1_000 * name.len() / 3, pause_ms > 0, "{bytes} bytes");
    }
}

#[test]
fn only_entries_that_are_idle_are_claimed() {
    let mut server = Server::new();
    server.gives(&[("XADD s 1 a 1", "'1-0'"), ("XADD s 2 a 2", "'2-0'"), ("XGROUP CREATE s g 0", "OK")]);
    for _ in 0..2 {
        server.send("XREADGROUP GROUP g ann COUNT 1 STREAMS s >");
        server.wait_ms(100);
    }
    server.gives(&[
        ("XPENDING s g IDLE 101 - + 9", "[['1-0', 'ann', 200, 1]]"),
        ("XAUTOCLAIM s g bob 101 0", "['0-0', [['1-0', ['a', '1']]], []]"),
        ("XCLAIM s g bob 101 2", "[]"),
        ("XPENDING s g - + 9", "[['1-0', 'bob', 0, 2], ['2-0', 'ann', 100, 1]]"),
    ]);
}

#[test]
fn pending_entries_of_each_consumer_are_those_of_the_group_that_name_it() {
    // A stream has an index once it is large.
    for length in [12, 900] {
        let mut server = Server::new();
        (1..=length).for_each(|id| _ = server.send(&format!("XADD s {id} a 1")));
        server.gives(&[("XGROUP CREATE s g 0", "OK"), ("XGROUP CREATE s other 0", "OK")]);
        server.send("XREADGROUP GROUP other ann STREAMS s >");
        for consumer in ["ann", "bob", "eve"].iter().cycle().take(length) {
            server.send(&format!("XREADGROUP GROUP g {consumer} COUNT 1 STREAMS s >"));
        }
        let (each, last) = (length / 3, length - 1);
        server.gives(&[
            ("XCLAIM s g ann 0 2 JUSTID", "['2-0']"),
            ("XACK s g 1 4", "2"),
            ("XGROUP DELCONSUMER s g eve", &each.to_string()),
            ("RENAME s t", "OK"),
            ("XPENDING t g - 10 9 ann", "[['2-0', 'ann', 0, 1], ['7-0', 'ann', 0, 1], ['10-0', 'ann', 0, 1]]"),
            ("XPENDING t g (5 + 1 bob", "[['8-0', 'bob', 0, 1]]"),
            ("XPENDING t g 9 3 9 bob", "[]"),
            ("XREADGROUP GROUP g bob COUNT 1 STREAMS t 5", "[['t', [['8-0', ['a', '1']]]]]"),
            (
                "XPENDING t g",
                &format!("[{}, '2-0', '{last}-0', [['ann', '{1}'], ['bob', '{1}']]]", 2 * each - 2, each - 1),
            ),
        ]);
    }
}

#[test]
fn groups_of_a_large_stream_follow_it_to_other_keys_and_databases() {
    let mut server = Server::new();
    (1..=500).for_each(|id| _ = server.send(&format!("XADD s {id} a 1")));
    server.gives(&[("XGROUP CREATE s g 0", "OK"), ("XTRIM s MINID 11", "10")]);
    server.send("XREADGROUP GROUP g ann COUNT 300 STREAMS s >");
    let described = server.send("XINFO STREAM s FULL COUNT 0");
    server.gives(&[("COPY s t", "1"), ("RENAME t u", "OK"), ("XINFO STREAM u FULL COUNT 0", &described)]);
    server.database = Database::new(3).unwrap();
    server.gives(&[
        ("XPENDING u g", "-NOGROUP No such key 'u' or consumer group 'g'"),
        ("XADD u 1 a 1", "'1-0'"),
        ("XGROUP CREATE u streams 0", "OK"),
        ("XREADGROUP COUNT 1 GROUP streams streams STREAMS u >", "[['u', [['1-0', ['a', '1']]]]]"),
    ]);
}

#[test]
fn entries_that_were_trimmed_are_not_left_for_a_group() {
    let mut server = Server::new();
    (1..=9).for_each(|id| _ = server.send(&format!("XADD s {id}-1 a 1")));
    server.send("XGROUP CREATE s g 0");
    server.send("XREADGROUP GROUP g c COUNT 2 STREAMS s >");
    server.send("XTRIM s MAXLEN 3");
    let groups = server.send("XINFO GROUPS s");
    assert!(groups.contains("'lag', 3"), "{groups}");
}

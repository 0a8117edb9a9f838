//! Replies of commands in RESP3 become values of Lua, and come back. Such replies need commands that the host of the
//! other tests does not have. What scripts make of them was observed in Redis 7.0.15.

use node_protocol::resp::{Args, ArgsBuf, Protocol, Reply};
use script::{Host, Interpreter, Limits, LogLevel, Script};

/// A host whose only command gives a certain reply.
struct Constant(&'static str);

impl Host for Constant {
    fn call(&mut self, _args: Args<'_>, _protocol: Protocol, reply: &mut Vec<u8>) {
        reply.extend_from_slice(self.0.as_bytes());
    }

    fn log(&mut self, _level: LogLevel, _message: &[u8]) {}

    fn is_killed(&mut self) -> bool {
        false
    }

    fn may_call(&mut self, _args: Args<'_>) -> Option<bool> {
        None
    }
}

/// Runs a script whose command gives this reply. In the script `r` is its value.
fn run(reply: &'static str, body: &str, protocol: Protocol) -> String {
    let body = format!("redis.setresp(3) local r = redis.call('X') {body}");
    let script = Script::new(body.as_bytes()).expect("the script has no header");
    let (none, mut out) = (ArgsBuf::new(), Vec::new());
    let mut writer = Reply::new(&mut out, protocol);
    let mut interpreter = Interpreter::new(Limits::default(), 0);
    let result = interpreter.run(&script, none.as_args(), none.as_args(), &mut Constant(reply), &mut writer);
    result.unwrap_or_else(|error| panic!("{body}: {error}"));
    String::from_utf8(out).expect("the replies are text")
}

#[test]
fn types_of_resp3_are_tables_that_say_what_they_are() {
    for (reply, body, expected) in [
        ("%1\r\n$1\r\nf\r\n$1\r\nv\r\n", "return r.map.f", "$1\r\nv\r\n"),
        ("~1\r\n$1\r\nm\r\n", "return tostring(r.set.m)", "$4\r\ntrue\r\n"),
        (",1.5\r\n", "return tostring(r.double)", "$3\r\n1.5\r\n"),
        (",inf\r\n", "return tostring(r.double)", "$3\r\ninf\r\n"),
        ("(12345678901234567890\r\n", "return r.big_number", "$20\r\n12345678901234567890\r\n"),
        (
            "=7\r\ntxt:abc\r\n",
            "local v = r.verbatim_string return {v.format, v.string}",
            "*2\r\n$3\r\ntxt\r\n$3\r\nabc\r\n",
        ),
        ("_\r\n", "return tostring(r)", "$3\r\nnil\r\n"),
        ("#t\r\n", "return tostring(r)", "$4\r\ntrue\r\n"),
        ("#f\r\n", "return tostring(r)", "$5\r\nfalse\r\n"),
        (
            "*2\r\n*2\r\n$1\r\na\r\n,1\r\n:7\r\n",
            "return {r[1][1], r[1][2].double, r[2]}",
            "*3\r\n$1\r\na\r\n:1\r\n:7\r\n",
        ),
    ] {
        assert_eq!(run(reply, body, Protocol::Resp2), expected, "{body}");
    }
}

#[test]
fn a_reply_that_is_returned_stays_what_it_is() {
    for reply in [
        "%1\r\n$1\r\nf\r\n$1\r\nv\r\n",
        "~1\r\n$1\r\nm\r\n",
        ",1.5\r\n",
        "(12345678901234567890\r\n",
        "=7\r\ntxt:abc\r\n",
        "_\r\n",
        "#t\r\n",
        "#f\r\n",
        "+OK\r\n",
        ":-5\r\n",
        "$0\r\n\r\n",
        "*1\r\n*2\r\n$1\r\na\r\n,1.5\r\n",
        "%1\r\n+a\r\n%1\r\n$1\r\nb\r\n~1\r\n:1\r\n",
    ] {
        assert_eq!(run(reply, "return r", Protocol::Resp3), reply);
    }
    assert_eq!(run("%1\r\n$1\r\nf\r\n$1\r\nv\r\n", "return r", Protocol::Resp2), "*2\r\n$1\r\nf\r\n$1\r\nv\r\n");
    assert_eq!(run(",1.5\r\n", "return r", Protocol::Resp2), "$3\r\n1.5\r\n");
}

/// A null of RESP3 leaves a gap. The length that Lua finds then depends on how the table has grown.
#[test]
fn the_length_of_an_array_with_gaps_is_that_in_redis() {
    const ITEM: &str = "$1\r\nv\r\n";
    const NULL: &str = "_\r\n";
    for (items, length) in [
        (&[NULL, ITEM, NULL][..], 0),
        (&[ITEM, NULL, ITEM, NULL], 1),
        (&[ITEM, ITEM, NULL], 2),
        (&[NULL, NULL, ITEM], 0),
        (&[ITEM, NULL, ITEM, ITEM, NULL, NULL, ITEM], 4),
    ] {
        let reply = format!("*{}\r\n{}", items.len(), items.concat());
        assert_eq!(run(reply.leak(), "return #r", Protocol::Resp2), format!(":{length}\r\n"), "{items:?}");
    }
}

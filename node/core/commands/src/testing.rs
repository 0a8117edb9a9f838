//! A server without sockets, for the tests of commands: it sends commands and compares their replies.
//!
//! It has two stores and executes every command on both: on one store as a separate command, on the other as a
//! transaction would, holding the stripes that the command table requires. So every test of a command also shows that
//! the command works both ways, and that it touches no other stripes.

use std::time::Duration;

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_protocol::{
    command_table::{Flags, resolve},
    database::Database,
    limits::VALUE_BYTES_MAX,
    resp::{Args, ArgsBuf, Protocol, Reply, Value, value::Decoder},
    slot::SlotSet,
};
use node_store::{EvictionPolicy, Store, StoreOptions, keyspace::Keyspace};

use super::{Call, execute};

/// The test server. See the module documentation.
pub(super) struct Server {
    single: Store,
    held: Store,
    now_ms: u64,
    random: u64,
    pub(super) value_bytes_max: usize,
    /// The database of the client.
    pub(super) database: Database,
}

impl Server {
    pub(super) fn new() -> Self {
        Self::with_stripes(16)
    }

    pub(super) fn with_stripes(stripes: usize) -> Self {
        let options = StoreOptions {
            origin: Origin::new(RegionId::MIN, Incarnation::FIRST),
            start: Time::ZERO,
            peers: vec![],
            stripes,
            log_records: 1024,
            hash_seed: 7,
        };
        let (single, held) = (Store::new(&options), Store::new(&options));
        Self {
            single,
            held,
            now_ms: 1_700_000_000_000,
            random: 0,
            value_bytes_max: VALUE_BYTES_MAX,
            database: Database::FIRST,
        }
    }

    /// Continues as the primary of all slots of a cluster, in the next incarnation.
    pub(super) fn promote(&self) {
        for store in [&self.single, &self.held] {
            store.set_owned(SlotSet::all(), 1);
            store.outlive(Origin::new(RegionId::MIN, store.origin().incarnation().next()));
            store.advance_frontier(Now { wall: Time::from_unix_ms(self.now_ms), monotonic: Duration::ZERO });
        }
    }

    /// Returns the keys, for what is no command.
    pub(super) const fn keyspace(&self) -> Keyspace<'_> {
        Keyspace::new(&self.single, Now { wall: Time::from_unix_ms(self.now_ms), monotonic: Duration::ZERO })
    }

    /// Sends each command and compares its reply.
    #[track_caller]
    pub(super) fn gives(&mut self, expected: &[(&str, &str)]) {
        for (command, reply) in expected {
            assert_eq!(self.send(command), *reply, "{command}");
        }
    }

    /// Returns the reply to a command. Blanks separate its words; `''` is the empty word.
    ///
    /// Integers and simple strings have no quotes, bulk strings are in quotes, arrays in brackets, errors begin with a
    /// minus, and a null is `nil`.
    #[track_caller]
    pub(super) fn send(&mut self, command: &str) -> String {
        self.answer(&command.split(' ').map(|word| if word == "''" { "" } else { word }).collect())
    }

    /// Returns the reply to a request of any bytes.
    #[track_caller]
    pub(super) fn answer(&mut self, args: &ArgsBuf) -> String {
        // Steele and Vigna's splitmix64.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let now = Now { wall: Time::from_unix_ms(self.now_ms), monotonic: Duration::from_millis(self.now_ms) };
        let replies = [(&self.single, false), (&self.held, true)].map(|(store, in_transaction)| {
            let mut keyspace = Keyspace::new(store, now);
            if in_transaction {
                hold(args.as_args(), &mut keyspace);
            }
            self.reply(args, &mut keyspace)
        });
        assert_eq!(replies[0], replies[1], "{args:?} replies the same in a transaction");
        replies[0].clone()
    }

    pub(super) fn wait_ms(&mut self, ms: u64) {
        self.now_ms += ms;
    }

    pub(super) fn set_policy(&self, policy: EvictionPolicy) {
        for store in [&self.single, &self.held] {
            store.settings().set_policy(policy);
        }
    }

    /// Returns how many records were written and therefore sent to the other regions.
    pub(super) fn writes(&self) -> u64 {
        self.single.counters().writes
    }

    fn reply(&self, args: &ArgsBuf, keyspace: &mut Keyspace<'_>) -> String {
        let (mut out, sent) = (Vec::new(), args.as_args());
        let stored = resolve(sent).map(|command| self.database.request(command, sent));
        let args =
            stored.as_ref().map_or(sent, |stored| if self.database.is_first() { sent } else { stored.as_args() });
        let mut reply = Reply::new(&mut out, Protocol::Resp2);
        match resolve(args) {
            Err(rejection) => rejection.write(args, &mut reply),
            Ok(command) => {
                let (value_bytes_max, random) = (self.value_bytes_max, mix(self.random));
                let database = self.database;
                let mut call = Call { args, keyspace, reply: &mut reply, value_bytes_max, random, database };
                let done = execute(command.id, &mut call).expect("tests send only commands on keys");
                if let Err(error) = done {
                    assert_eq!(reply.buffered(), 0, "no part of a reply precedes an error");
                    reply.error(error);
                }
            }
        }
        let decoded = Decoder::default().decode(&out).expect("replies are well formed");
        assert_eq!(decoded.consumed, out.len(), "each command has one reply");
        show(&decoded.value.expect("replies are complete"))
    }
}

/// Holds the stripes that a transaction with only this request holds.
fn hold(args: Args<'_>, keyspace: &mut Keyspace<'_>) {
    match resolve(args) {
        Ok(command) if command.is(Flags::ALL_KEYS) || command.is(Flags::PATTERNS) => keyspace.hold_all(),
        Ok(command) => _ = keyspace.hold(command.keys_of(args)),
        Err(_) => {}
    }
}

fn mix(mut state: u64) -> u64 {
    state = (state ^ state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    state = (state ^ state >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ state >> 31
}

fn show(value: &Value) -> String {
    match value {
        Value::Simple(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Error(text) => format!("-{}", String::from_utf8_lossy(text)),
        Value::Integer(number) => number.to_string(),
        Value::Bulk(bytes) => format!("'{}'", bytes.escape_ascii()),
        Value::Null => "nil".to_owned(),
        Value::Array(elements) => format!("[{}]", elements.iter().map(show).collect::<Vec<_>>().join(", ")),
        other => panic!("RESP2 has no {other:?}"),
    }
}

//! Feeds arbitrary bytes to every decoder that reads data from outside its process.
//!
//! A decoder may reject its input. It must not panic or exceed its memory bounds, and bytes that arrive in pieces must
//! give the same result as the same bytes at once. `tests/fuzz` has a fuzz target for each function here, `seeds` has
//! the first inputs of each target, and `tests/all/decoders.rs` replays the inputs that fuzzing found worth keeping, on
//! any toolchain.

mod lua;
mod rdb;
mod seeds;
mod snapshots;

use std::time::Duration;

use clock::{Incarnation, Now, Origin, RegionId, Time};
use config::{GatewayConfig, NodeConfig};
use futures_util::FutureExt;
use geo_link::tunnel::greeting::{self, Wanted};
use geo_link_core::{
    link::check_own,
    stream::{
        Ack, Hello, Inbox, Layout, Malformed, Receiver, ReceiverEvent, ReceiverOptions, Refusal, Sender, SenderOptions,
        Want, Welcome,
    },
};
use node_cluster::{
    Addresses, Assignment, ClusterMap, FoundShard, Founder, Id, MapCommand, NodeId, Opening, Report, Run,
    control::{Request, Response},
    gossip::{Gossip, GossipOptions},
    homes::{ErrandFrame, Facts, Outcome},
};
use node_commands::{Call, execute};
use node_protocol::{
    command_table,
    database::Database,
    glob,
    glob::Case,
    resp::{ArgsBuf, Limits, Parsed, Parser, Protocol, Reply, value::Decoder},
    slot::{SlotRange, SlotSet},
};
use node_store::{Intake, Seen, SeenTable, Store, StoreOptions, Token, keyspace::Keyspace};
use sim_wan::topology::Topology;

pub use self::{
    lua::{lua_cjson, lua_cmsgpack, lua_patterns, lua_struct},
    rdb::{payloads, rdb_files},
    seeds::seeds,
    snapshots::snapshots,
};

/// A fuzz target: its name, and the function that takes the bytes.
pub type Target = (&'static str, fn(&[u8]));

/// All fuzz targets.
pub const TARGETS: &[Target] = &[
    ("requests", requests),
    ("commands", commands),
    ("replies", replies),
    ("link_receiver", link_receiver),
    ("link_sender", link_sender),
    ("link_frames", link_frames),
    ("batch_body", batch_body),
    ("snapshots", snapshots),
    ("rdb_files", rdb_files),
    ("payloads", payloads),
    ("tunnel_greetings", tunnel_greetings),
    ("errands", errands),
    ("gossip", gossip),
    ("map_commands", map_commands),
    ("reports", reports),
    ("control", control),
    ("openings", openings),
    ("tokens", tokens),
    ("configuration", configuration),
    ("patterns", patterns),
    ("lua_cjson", lua_cjson),
    ("lua_cmsgpack", lua_cmsgpack),
    ("lua_struct", lua_struct),
    ("lua_patterns", lua_patterns),
];

const NOW: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };
/// The limits of one request. They are small, so that short inputs can exceed each of them.
const LIMITS: Limits = Limits {
    arguments_max: 64,
    bulk_bytes_max: 1 << 12,
    inline_bytes_max: 1 << 10,
    request_bytes_max: 1 << 14,
    authenticated: true,
};
const FRAME_BYTES_MAX: usize = 1 << 16;

/// Parses client requests, at once and in pieces.
pub fn requests(bytes: &[u8]) {
    let all = parse_requests(bytes, bytes.len().max(1));
    assert_eq!(all, parse_requests(bytes, 1));
    assert_eq!(all, parse_requests(bytes, 7));
}

/// Returns the requests in bytes that arrive in pieces, and whether they end with an error.
fn parse_requests(bytes: &[u8], piece: usize) -> (Vec<Vec<Vec<u8>>>, bool) {
    let (mut parser, mut buffer, mut requests) = (Parser::new(), Vec::new(), Vec::new());
    for piece in bytes.chunks(piece) {
        buffer.extend_from_slice(piece);
        loop {
            let mut pipeline = node_protocol::resp::Pipeline::default();
            let short = pipeline.read(&buffer, &Limits::DEFAULT).next();
            if let Some((args, end)) = short {
                let is_same = match Parser::new().parse(&buffer, &Limits::DEFAULT) {
                    Ok(Parsed::Request { args: slow, consumed }) => consumed == end && slow.iter().eq(args.iter()),
                    _ => false,
                };
                assert!(is_same, "the fast path reads another request than the parser");
            }
            let (taken, is_whole) = match parser.parse(&buffer, &LIMITS) {
                Err(_) => return (requests, true),
                Ok(Parsed::Request { args, consumed }) => {
                    requests.push(args.iter().map(<[u8]>::to_vec).collect());
                    (consumed, true)
                }
                Ok(Parsed::Incomplete { consumed, missing }) => {
                    assert!(missing > 0, "the parser waits for zero bytes");
                    (consumed, false)
                }
            };
            buffer.drain(..taken);
            if !is_whole {
                break;
            }
        }
        assert!(parser.memory() <= 1 << 20, "the parser keeps {} bytes", parser.memory());
    }
    (requests, false)
}

/// Runs client commands. Each command has exactly one complete reply in either protocol.
pub fn commands(bytes: &[u8]) {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let store = store();
        for request in parse_requests(bytes, bytes.len().max(1)).0 {
            run_command(&store, &request.iter().collect(), protocol, LIMITS.bulk_bytes_max as usize);
        }
    }
}

fn run_command(store: &Store, request: &ArgsBuf, protocol: Protocol, value_bytes_max: usize) {
    let (args, mut out) = (request.as_args(), Vec::new());
    let Ok(command) = command_table::resolve(args) else { return };
    let (mut reply, mut keyspace) = (Reply::new(&mut out, protocol), Keyspace::new(store, NOW));
    let mut call = Call {
        args,
        keyspace: &mut keyspace,
        reply: &mut reply,
        value_bytes_max,
        random: 7,
        database: Database::FIRST,
    };
    match execute(command.id, &mut call) {
        // This is not a command on keys.
        Err(_) => return,
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            assert_eq!(reply.buffered(), 0, "part of a reply precedes an error");
            reply.error(error);
        }
    }
    let decoded = Decoder::default().decode(&out).expect("replies are well formed");
    assert!(decoded.value.is_some() && decoded.consumed == out.len(), "not one reply: {}", out.escape_ascii());
}

/// Decodes replies of another node.
pub fn replies(bytes: &[u8]) {
    let decode = |piece: usize| {
        let (mut decoder, mut buffer, mut values) = (Decoder::new(1 << 14), Vec::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            buffer.extend_from_slice(piece);
            loop {
                let Ok(decoded) = decoder.decode(&buffer) else { return (values, true) };
                buffer.drain(..decoded.consumed);
                match decoded.value {
                    Some(value) => values.push(format!("{value:?}")),
                    None => break,
                }
            }
        }
        (values, false)
    };
    assert_eq!(decode(bytes.len().max(1)), decode(1));
}

fn origin(region: u8) -> Origin {
    Origin::new(RegionId::new(region).expect("the region id is valid"), Incarnation::FIRST)
}

fn store() -> Store {
    let peers = vec![origin(2).region(), origin(3).region()];
    Store::new(&StoreOptions { origin: origin(1), start: Time::ZERO, peers, stripes: 2, log_records: 64, hash_seed: 7 })
}

/// Reads what a link's sender sends: greetings, batches, and all records in them, which go to a store.
pub fn link_receiver(bytes: &[u8]) {
    let store = store();
    let options = ReceiverOptions { frame_bytes_max: FRAME_BYTES_MAX, ..ReceiverOptions::new(origin(1), Time::ZERO) };
    let mut receiver = Receiver::new(options, NOW);
    let (mut inbox, mut intake, mut out) = (Inbox::new(FRAME_BYTES_MAX), Intake::default(), Vec::new());
    inbox.buffer().extend_from_slice(bytes);
    while let Ok(Some((kind, payload))) = inbox.next_frame() {
        if !receiver.wants_frames() || receiver.handle_frame(NOW, kind, payload).is_err() {
            return;
        }
        while let Some(event) = receiver.poll_event() {
            if matches!(event, ReceiverEvent::Greeted(_) | ReceiverEvent::Asked) {
                receiver.welcome(NOW, Want::Resume(SeenTable::new(SlotRange::ALL)));
            }
        }
        if let Some(mut batch) = receiver.poll_batch(NOW) {
            let sections = batch.sections.make_contiguous();
            let taken = receiver.take_sections(sections, &mut intake, &store, NOW, &|item| {
                check_own(store.origin(), &item, |slot| store.promised_in(slot)).map(|()| item)
            });
            if taken.is_err() {
                return;
            }
            for item in batch.items() {
                let Ok(item) = item else { return };
                let is_entitled = check_own(store.origin(), &item, |slot| store.promised_in(slot));
                if receiver.check(&item).and(is_entitled).is_err()
                    || intake.take(&store, &item, &Seen::new(), NOW).is_err()
                {
                    return;
                }
            }
            receiver.applied(NOW, batch);
        }
        receiver.poll_transmit(NOW, &mut out);
        receiver.handle_timeout(NOW);
    }
}

/// Reads what a link's receiver sends: welcomes and acknowledgements.
pub fn link_sender(bytes: &[u8]) {
    let mut sender = Sender::new(SenderOptions::new("a", origin(1), Time::ZERO));
    sender.dial(NOW);
    sender.handle_connected(NOW);
    let (mut inbox, mut out) = (Inbox::new(FRAME_BYTES_MAX), Vec::new());
    inbox.buffer().extend_from_slice(bytes);
    while let Ok(Some((kind, payload))) = inbox.next_frame() {
        if sender.handle_frame(NOW, kind, payload).is_err() {
            return;
        }
        while sender.poll_event().is_some() {}
        sender.poll_transmit(NOW, &mut out);
        sender.handle_timeout(NOW);
    }
}

/// Reads the payload of each kind of frame. A payload that is written again reads as the same value.
pub fn link_frames(bytes: &[u8]) {
    let Some((kind, payload)) = bytes.split_first() else { return };
    match kind % 4 {
        0 => check_round_trip(Hello::read(payload), |hello, out| hello.put(out), Hello::read),
        1 => check_round_trip(Welcome::read(payload), |welcome, out| welcome.put(out), Welcome::read),
        2 => check_round_trip(Refusal::read(payload), |refusal, out| refusal.put(out), Refusal::read),
        _ => check_round_trip(Ack::read(payload), |ack, out| ack.put(out), Ack::read),
    }
}

fn check_round_trip<T>(
    read: Result<T, Malformed>,
    put: impl Fn(&T, &mut Vec<u8>),
    read_again: impl FnOnce(&[u8]) -> Result<T, Malformed>,
) {
    let Ok(value) = read else { return };
    let (mut inbox, mut first, mut second) = (Inbox::new(1 << 24), Vec::new(), Vec::new());
    put(&value, &mut first);
    inbox.buffer().extend_from_slice(&first);
    let (_, payload) = inbox.next_frame().expect("the frame was just written").expect("the frame is complete");
    put(&read_again(payload).expect("the frame was just written"), &mut second);
    assert_eq!(first, second);
}

/// Reads the body of a batch after decompression and the checksum, and applies its items to a store.
pub fn batch_body(bytes: &[u8]) {
    let Some((count, body)) = bytes.split_first() else { return };
    let Ok(layout) = Layout::of(body, usize::from(*count)) else { return };
    let (store, mut intake) = (store(), Intake::default());
    for item in layout.items(body) {
        let Ok(item) = item else { return };
        if intake.take(&store, &item, &Seen::new(), NOW).is_err() {
            return;
        }
    }
}

/// Reads the greetings that a primary and a gateway exchange before a link starts.
pub fn tunnel_greetings(bytes: &[u8]) {
    if let Ok(wanted) = Wanted::read(bytes) {
        assert_eq!(Wanted::read(&wanted.to_frame()), Ok(wanted));
    }
    let verdict = greeting::hear(&mut &*bytes).now_or_never();
    drop(verdict.expect("reading from memory does not wait"));
}

/// Decodes a frame of a line. A node derives its table of homes from a charter, and reads the token of an outcome.
pub fn errands(bytes: &[u8]) {
    match rmp_serde::from_slice(bytes) {
        Ok(ErrandFrame::Charter(told)) => {
            let (own, peers) = (seeds::charter().into(), [("b".to_owned(), Some(told.into()))].into());
            let facts = Facts { region: "a".to_owned(), own, peers, started: NOW.wall, is_filled: true };
            drop(facts.table().news());
        }
        Ok(ErrandFrame::Outcome(_, Outcome::Done { token, .. })) => tokens(token.as_bytes()),
        _ => {}
    }
}

fn node(number: u8) -> NodeId {
    NodeId(Id::from_bytes([number; 20]))
}

/// Returns the map of a region with one shard of four nodes.
fn map() -> ClusterMap {
    let founder = |number: u8| {
        let addresses = Addresses { host: "localhost".into(), port: 1, tls_port: 0, bus_port: 2 };
        Founder { id: node(number), run: Run(number.into()), addresses }
    };
    let nodes = (0..4).map(founder).collect();
    let shards = vec![FoundShard { label: Id::from_bytes([9; 20]), nodes, slots: SlotSet::all(), weight: 100 }];
    let mut map = ClusterMap::new();
    map.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).expect("the region can be founded");
    map
}

/// Handles a gossip packet.
pub fn gossip(bytes: &[u8]) {
    let mut gossip = Gossip::new(node(0), Run(0), GossipOptions::default(), 1);
    gossip.set_members(Duration::ZERO, &map());
    drop(gossip.handle_message(Duration::ZERO, bytes));
    while gossip.poll_transmit().is_some() {}
    assert_eq!(gossip.members().count(), 3);
}

/// Applies entries of the Raft log in order. Every node applies a committed entry, or every node refuses it.
pub fn map_commands(bytes: &[u8]) {
    let (mut map, mut rest) = (map(), bytes);
    while let Ok(command) = rmp_serde::from_read::<_, MapCommand>(&mut rest) {
        let (before, mut other) = (map.epoch(), map.clone());
        let applied = map.apply(&command);
        assert_eq!(applied, other.apply(&command));
        assert_eq!(map, other);
        assert!(map.epoch() >= before);
        assert!(map.epoch() == before || applied.is_ok(), "a refused command changed the map: {command:?}");
    }
}

/// Decodes the report of a node to the leader.
pub fn reports(bytes: &[u8]) {
    drop(rmp_serde::from_slice::<Report>(bytes));
}

/// Decodes requests of nodes, gateways and operators to a node, and its responses. A response can contain a cluster
/// map, which nodes follow.
pub fn control(bytes: &[u8]) {
    drop(rmp_serde::from_slice::<Request>(bytes));
    if let Ok(Response::Map(map) | Response::Attached(Some(map))) = rmp_serde::from_slice(bytes) {
        for number in 0..4 {
            drop(Assignment::of(&map, node(number), Run(number.into()), Duration::ZERO));
        }
        assert!(map.shards().map(|(id, _)| map.slots(id).len()).sum::<usize>() <= SlotRange::ALL.count());
    }
}

/// Decodes the first message on a connection that moves data within a region.
pub fn openings(bytes: &[u8]) {
    let Ok(opening) = rmp_serde::from_slice::<Opening>(bytes) else { return };
    let again = rmp_serde::to_vec(&opening).expect("a decoded opening can be encoded");
    assert_eq!(rmp_serde::from_slice::<Opening>(&again).expect("the opening was just encoded"), opening);
    if let Opening::Feed { from, purpose } = opening {
        let primary = Assignment::of(&map(), node(0), Run(0), Duration::ZERO);
        let is_member = (0..4).any(|number| from == node(number));
        assert!(is_member || !primary.expects(from, &purpose), "a node outside the region is accepted");
    }
}

/// Parses the token by which a client asks another region for its earlier writes.
pub fn tokens(bytes: &[u8]) {
    let Ok(Ok(token)) = str::from_utf8(bytes).map(str::parse::<Token>) else { return };
    assert_eq!(token.to_string().parse(), Ok(token));
}

/// Parses configuration files. Every error has a message.
pub fn configuration(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let errors = [
        NodeConfig::parse("node.toml", text).err(),
        GatewayConfig::parse("gateway.toml", text).err(),
        config::parse::<Topology>("wan.toml", text).err(),
    ];
    errors.into_iter().flatten().for_each(|report| assert!(!report.to_string().is_empty()));
}

/// Matches client patterns against names.
pub fn patterns(bytes: &[u8]) {
    let (pattern, text) = bytes.split_at(bytes.len() / 2);
    glob::matches(pattern, text, Case::Sensitive);
}

//! Tests that batches survive packing and unpacking, and that arbitrary bytes cause errors instead of panics.

use std::sync::Arc;

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use node_protocol::{
    database::Database,
    slot::{Slot, SlotRange},
};
use node_store::{Change, Expiry, FeedItem, Fill, Flush, Forgotten, Part, Record, Seen, State, Terms};
use proptest::prelude::{Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest};

use super::{Envelope, Packer, Unpacker, Wire, put_payload};
use crate::{
    limits::PROTOCOL_VERSION,
    stream::{BodyWriter, Inbox, Layout, Malformed, TimeRange, Vouched},
};

/// An item that owns its bytes.
#[derive(Clone, Debug)]
enum Owned {
    Record { key: Vec<u8>, stamp: Stamp, state: OwnedState },
    Traces(Slot, Vec<u8>),
    Other(FeedItem<'static>),
}

#[derive(Clone, Debug)]
enum OwnedState {
    Value(Vec<u8>, Option<Expiry>),
    Tombstone,
    Evicted,
}

impl Owned {
    fn item(&self) -> FeedItem<'_> {
        match self {
            Self::Record { key, stamp, state } => {
                let state = match state {
                    OwnedState::Value(bytes, expiry) => State::Value { bytes, expiry: *expiry },
                    OwnedState::Tombstone => State::Tombstone,
                    OwnedState::Evicted => State::Evicted,
                };
                FeedItem::Record { slot: Slot::of(key), record: Record { key, stamp: *stamp, state } }
            }
            Self::Traces(slot, bytes) => FeedItem::SlotTraces { slot: *slot, bytes },
            Self::Other(item) => item.clone(),
        }
    }
}

fn stamps() -> impl Strategy<Value = Stamp> {
    (any::<u64>(), 1..4_u8, 0..3_u16).prop_map(|(time, region, incarnation)| Stamp {
        time: Time::from_ntp64(time),
        origin: Origin::new(RegionId::new(region).unwrap(), Incarnation::new(incarnation)),
    })
}

fn slots() -> impl Strategy<Value = Slot> {
    (0..16_384_u16).prop_map(|number| Slot::new(number).unwrap())
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(any::<u8>(), 0..40)
}

fn seens() -> impl Strategy<Value = Seen> {
    proptest::collection::vec(stamps(), 0..4)
        .prop_map(|stamps| stamps.into_iter().map(|stamp| (stamp.origin, stamp.time)).collect())
}

fn items() -> impl Strategy<Value = Owned> {
    let state = prop_oneof![
        (bytes(), proptest::option::of(any::<u64>()))
            .prop_map(|(bytes, expiry)| OwnedState::Value(bytes, expiry.map(Expiry::at_unix_ms))),
        proptest::strategy::Just(OwnedState::Tombstone),
        proptest::strategy::Just(OwnedState::Evicted),
    ];
    let record = (bytes(), stamps(), state).prop_map(|(key, stamp, state)| Owned::Record { key, stamp, state });
    let other = prop_oneof![
        (slots(), slots(), stamps(), -8..16_i64).prop_map(|(a, b, stamp, number)| FeedItem::Flush {
            slots: SlotRange::new(a.min(b).number()..a.max(b).number() + 1).unwrap(),
            flush: Flush { database: Database::new(number), stamp },
        }),
        (slots(), seens()).prop_map(|(slot, seen)| FeedItem::SlotSeen { slot, seen }),
        (slots(), seens(), stamps()).prop_map(|(slot, latest, stamp)| FeedItem::SlotForgotten {
            slot,
            forgotten: Forgotten {
                latest,
                withheld: stamp.time,
                withheld_early: stamp.time.next(),
                regions: !stamp.time.ntp64(),
                lost: stamp.time.next().next(),
            }
        }),
        (slots(), any::<bool>()).prop_map(|(slot, whole)| FeedItem::SlotBegin { slot, whole }),
        (slots(), proptest::option::of(stamps()), seens()).prop_map(|(slot, floor, seen)| FeedItem::SlotEnd {
            slot,
            floor,
            seen
        }),
        (stamps(), any::<u64>(), slots(), slots()).prop_map(|(stamp, epoch, a, b)| FeedItem::Speaks {
            origin: stamp.origin,
            epoch,
            slots: Arc::new([a, b].into_iter().collect()),
        }),
        (slots(), slots()).prop_map(|(a, b)| FeedItem::Owed { slots: Arc::new([a, b].into_iter().collect()) }),
        any::<u64>().prop_map(|checksum| FeedItem::Prefixes { checksum }),
        stamps().prop_map(|stamp| FeedItem::Bid { slot: Slot::of(b"bid"), key: b"bid", stamp }),
        stamps().prop_map(|stamp| FeedItem::Lack { slot: Slot::of(b"lack"), key: b"lack", stamp }),
        stamps().prop_map(|stamp| FeedItem::Eviction { slot: Slot::of(b"gone"), key: b"gone", stamp }),
        (stamps(), any::<Option<u64>>(), any::<Option<[u8; Terms::SIZE]>>()).prop_map(|(stamp, expiry, terms)| {
            let (expiry, terms) = (expiry.map(Expiry::at_unix_ms), terms.map(Terms::from_bytes));
            FeedItem::Fill { slot: Slot::of(b"fill"), fill: Fill { key: b"fill", stamp, value: b"row", expiry, terms } }
        }),
        stamps().prop_map(|stamp| FeedItem::Watermark { origin: stamp.origin, time: stamp.time }),
        (stamps(), stamps(), proptest::option::of(any::<u64>())).prop_filter_map(
            "one stamp",
            |(one, other, expiry)| {
                let (life, stamp) = (one.min(other), one.max(other));
                let change = Change::Expiry(expiry.map(Expiry::at_unix_ms));
                let part = Part { key: b"part", life, stamp, change };
                (life < stamp).then_some(FeedItem::Part { slot: Slot::of(b"part"), part })
            }
        ),
    ];
    let traces =
        (slots(), stamps(), proptest::collection::vec(1..128_u8, 4..40)).prop_map(|(slot, untraced, numbers)| {
            // Four numbers, the writers of members if the last one says so, no known region or write, and the traces.
            let of_members = &numbers[..usize::from(numbers[3] & 1)];
            Owned::Traces(
                slot,
                [&[0][..], &untraced.to_bytes().repeat(2), &numbers[..4], of_members, &[0; 3], &numbers[4..]].concat(),
            )
        });
    prop_oneof![30 => record, 10 => other.prop_map(Owned::Other), 1 => traces]
}

fn envelope() -> Envelope {
    Envelope {
        version: PROTOCOL_VERSION,
        origin: Origin::new(RegionId::new(1).unwrap(), Incarnation::FIRST),
        epoch: 3,
        sequence: 9,
        round: 2,
        sent: Time::from_unix_ms(1_800_000_000_000),
        range: TimeRange::EMPTY,
        seen: Some([(Origin::new(RegionId::MAX, Incarnation::FIRST), Time::MAX)].into_iter().collect::<Seen>().into()),
        dates: Vec::new(),
    }
}

fn pack(items: &[Owned]) -> Vec<u8> {
    let (mut body, mut frame) = (BodyWriter::new(), Vec::new());
    for item in items {
        body.push(&item.item());
    }
    let packed = Packer::new().pack(&envelope(), &mut body, &mut frame);
    assert_eq!((packed.count, packed.wire_bytes), (items.len(), frame.len()));
    frame
}

fn payload(frame: &[u8]) -> &[u8] {
    &frame[5..]
}

const RAW_MAX: usize = 1 << 20;

#[test]
fn dates_survive_the_round_trip() {
    let Envelope { origin, sent, .. } = envelope();
    let dated = Envelope { dates: vec![(origin, Vouched { until: sent.next(), sent })], ..envelope() };
    let mut frame = Vec::new();
    Packer::new().pack(&dated, &mut BodyWriter::new(), &mut frame);
    assert_eq!(Unpacker::new().unpack(payload(&frame), RAW_MAX).unwrap().envelope, dated);
}

proptest! {
    #[test]
    fn batches_survive_the_round_trip(items in proptest::collection::vec(items(), 0..60)) {
        let frame = pack(&items);
        let mut unpacker = Unpacker::new();
        let batch = unpacker.unpack(payload(&frame), RAW_MAX).unwrap();
        prop_assert_eq!(&batch.envelope, &Envelope { range: batch.envelope.range, ..envelope() });
        prop_assert_eq!(batch.packed.wire_bytes, frame.len());
        let back: Vec<_> = batch.items().collect::<Result<_, _>>().unwrap();
        prop_assert_eq!(back, items.iter().map(Owned::item).collect::<Vec<_>>());
    }

    #[test]
    fn envelope_range_covers_stamps_and_seen_times(items in proptest::collection::vec(items(), 1..60)) {
        let frame = pack(&items);
        let range = Unpacker::new().unpack(payload(&frame), RAW_MAX).unwrap().envelope.range;
        let times: Vec<Time> = items.iter().flat_map(|item| match item.item() {
            FeedItem::Record { record, .. } => vec![record.stamp.time],
            FeedItem::Part { part, .. } => vec![part.stamp.time],
            FeedItem::Piece { piece, .. } => vec![piece.stamp.time],
            FeedItem::Fill { fill, .. } => vec![fill.stamp.time],
            FeedItem::Flush { flush: Flush { stamp, .. }, .. } | FeedItem::Bid { stamp, .. } | FeedItem::Lack { stamp, .. } | FeedItem::Eviction { stamp, .. } => vec![stamp.time],
            FeedItem::SlotEnd { floor, seen, .. } => {
                floor.map(|floor| floor.time).into_iter().chain(seen.iter().map(|(_, time)| time)).collect()
            }
            FeedItem::SlotSeen { seen, .. } | FeedItem::SlotForgotten { forgotten: Forgotten { latest: seen, .. }, .. } => {
                seen.iter().map(|(_, time)| time).collect()
            }
            FeedItem::Watermark { time, .. } => vec![time],
            FeedItem::SlotBegin { .. } | FeedItem::SlotTraces { .. } | FeedItem::Speaks { .. } | FeedItem::Prefixes { .. } | FeedItem::Owed { .. } => Vec::new(),
        }).collect();
        if let (Some(first), Some(last)) = (times.iter().min(), times.iter().max()) {
            prop_assert_eq!(range, TimeRange { first: *first, last: *last });
        } else {
            prop_assert_eq!(range, TimeRange::EMPTY);
        }
    }

    #[test]
    fn changed_batch_never_causes_a_panic(
        items in proptest::collection::vec(items(), 0..20),
        changes in proptest::collection::vec((any::<u16>(), any::<u8>()), 1..6),
    ) {
        let mut frame = pack(&items);
        let length = frame.len();
        for (place, byte) in changes {
            frame[5 + usize::from(place) % (length - 5)] = byte;
        }
        if let Ok(batch) = Unpacker::new().unpack(payload(&frame), RAW_MAX) {
            prop_assert!(batch.items().count() <= batch.packed.count + 1);
        }
    }

    #[test]
    fn arbitrary_bytes_decode_or_fail(bytes in proptest::collection::vec(any::<u8>(), 0..300), count in 0..40_usize) {
        if let Ok(layout) = Layout::of(&bytes, count) {
            prop_assert!(layout.items(&bytes).count() <= count + 1);
            // Using the layout of one body for another must not panic.
            prop_assert!(layout.items(&bytes[..bytes.len() / 2]).count() <= count + 1);
        }
    }

    /// Bodies with plausible lengths get further than random bytes do.
    #[test]
    fn arbitrary_columns_are_a_body_or_an_error(
        lengths in proptest::array::uniform9(0..12_u8),
        kinds in proptest::collection::vec(0..12_u8, 12),
        bytes in proptest::collection::vec(any::<u8>(), 120),
    ) {
        let mut body = lengths.to_vec();
        body.extend_from_slice(&kinds[..usize::from(lengths[0])]);
        let rest: usize = lengths[1..].iter().map(|length| usize::from(*length)).sum();
        body.extend_from_slice(&bytes[..rest]);
        if let Ok(layout) = Layout::of(&body, usize::from(lengths[0])) {
            let _ = layout.items(&body).count();
        }
    }

    #[test]
    fn arbitrary_bytes_are_a_batch_or_malformed(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = Unpacker::new().unpack(&bytes, RAW_MAX);
    }
}

/// Returns a batch whose envelope may contradict its body.
fn lie(codec: u8, raw_bytes: u32, hash: u64, count: u32, body: &[u8]) -> Vec<u8> {
    let row = crate::stream::row::Row::default();
    let (first, last) = (u64::MAX, 0);
    let wire = Wire {
        version: PROTOCOL_VERSION,
        origin: 1 << 10,
        epoch: 1,
        sequence: 1,
        round: 1,
        count,
        first,
        last,
        codec,
        raw_bytes,
        hash,
        sent: 0,
        seen: row,
        body,
        fragment: None,
        sections: None,
        dates: Vec::new(),
    };
    let mut payload = Vec::new();
    put_payload(&mut payload, &wire);
    payload
}

fn refused(payload: &[u8]) -> Malformed {
    Unpacker::new().unpack(payload, RAW_MAX).map(drop).unwrap_err()
}

#[test]
fn decompression_bomb_is_refused_without_allocation() {
    let mut unpacker = Unpacker::new();
    let huge = unpacker.unpack(&lie(1, u32::MAX, 0, 1, &[0; 100]), RAW_MAX).map(drop);
    assert_eq!(huge, Err(Malformed::RawLength(u32::MAX as usize)));
    // The size is allowed, but impossible for so few compressed bytes.
    let dense = unpacker.unpack(&lie(1, 1 << 19, 0, 1, &[0; 100]), RAW_MAX).map(drop);
    assert_eq!(dense, Err(Malformed::RawLength(1 << 19)));
    assert_eq!(unpacker.raw.capacity(), 0);
}

#[test]
fn envelope_that_contradicts_the_body_is_refused() {
    let raw = [0_u8; 9];
    let hash = xxhash_rust::xxh3::xxh3_64(&raw);
    assert!(Unpacker::new().unpack(&lie(0, 9, hash, 0, &raw), RAW_MAX).is_ok());
    assert_eq!(refused(&lie(0, 9, hash ^ 1, 0, &raw)), Malformed::Checksum);
    assert_eq!(refused(&lie(0, 8, hash, 0, &raw)), Malformed::RawLength(8));
    assert_eq!(refused(&lie(7, 9, hash, 0, &raw)), Malformed::Codec(7));
    assert!(matches!(refused(&lie(0, 9, hash, 1, &raw)), Malformed::Body(_)));
    assert!(matches!(refused(&lie(1, 9, hash, 0, &raw)), Malformed::Compression(_) | Malformed::RawLength(_)));
}

#[test]
fn incompressible_body_is_stored() {
    let noise: Vec<u8> =
        (0..4_096_u32).flat_map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()).to_le_bytes()).collect();
    let (mut body, mut frame) = (BodyWriter::new(), Vec::new());
    let stamp = Stamp { time: Time::from_ntp64(5), ..Stamp::ZERO };
    let record = Record { key: b"k", stamp, state: State::Value { bytes: &noise, expiry: None } };
    body.push(&FeedItem::Record { slot: Slot::of(b"k"), record });
    let packed = Packer::new().pack(&envelope(), &mut body, &mut frame);
    assert!(packed.wire_bytes >= packed.raw_bytes && packed.wire_bytes < packed.raw_bytes + 200);
    let mut inbox = Inbox::new(1 << 20);
    inbox.buffer().extend_from_slice(&frame);
    let (_, payload) = inbox.next_frame().unwrap().unwrap();
    assert!(Unpacker::new().unpack(payload, RAW_MAX).is_ok());
}

#[test]
fn range_that_hides_a_future_stamp_is_refused() {
    let mut body = BodyWriter::new();
    let stamp = Stamp { time: Time::from_ntp64(5), ..Stamp::ZERO };
    body.push(&FeedItem::Watermark { origin: stamp.origin, time: stamp.time });
    let mut raw = Vec::new();
    body.finish(&mut raw);
    let hash = xxhash_rust::xxh3::xxh3_64(&raw);
    assert!(matches!(refused(&lie(0, raw.len() as u32, hash, 1, &raw)), Malformed::Body(_)));
}

/// Sends one record in each batch, with heartbeats in between, on a new connection. Returns the sizes of the records'
/// frames.
fn sizes_one_by_one(packer: &mut Packer, version: u16) -> Vec<usize> {
    let (mut unpacker, Envelope { origin, sent: time, .. }) = (Unpacker::new(), envelope());
    let send = |sequence: u64| {
        let value = format!(r#"{{"user":{sequence},"name":"Ada Lovelace","active":true,"roles":["author","editor"]}}"#);
        let state = OwnedState::Value(value.into_bytes(), None);
        let record = Owned::Record { key: b"user".to_vec(), stamp: Stamp { time, origin }, state };
        let item = if sequence % 2 == 1 { record.item() } else { FeedItem::Watermark { origin, time } };
        let (mut body, mut frame) = (BodyWriter::new(), Vec::new());
        body.push(&item);
        packer.pack(&Envelope { version, sequence, ..envelope() }, &mut body, &mut frame);
        assert_eq!(unpacker.unpack(payload(&frame), RAW_MAX).unwrap().items().collect::<Vec<_>>(), [Ok(item)]);
        (sequence % 2 == 1).then_some(frame.len())
    };
    (1..=5).filter_map(send).collect()
}

#[test]
fn short_body_refers_to_the_one_before_on_its_connection_if_the_peer_can_read_that() {
    let mut packer = Packer::new();
    let sizes = sizes_one_by_one(&mut packer, PROTOCOL_VERSION);
    assert!(sizes[1..].iter().all(|size| size + 70 < sizes[0]), "{sizes:?}");
    assert_eq!(sizes_one_by_one(&mut packer, PROTOCOL_VERSION), sizes);
    assert_eq!(sizes_one_by_one(&mut packer, 3), [sizes[0]; 3]);
}

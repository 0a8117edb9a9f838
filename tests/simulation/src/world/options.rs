//! The kinds of worlds, and their parameters.

use std::{num::NonZeroU8, time::Duration};

use crate::Broken;

/// One of this many worlds is slow, and one of this many slow worlds is very slow. There all pauses of clients, the
/// operator and faults are longer by the factor `PACE`, or by its square. The pauses of the system itself are not.
const LEISURELY: u64 = 8;
const PACE: u32 = 10;
/// The heartbeat interval of links, in a world that is not slow.
const HEARTBEAT: Duration = Duration::from_millis(50);

/// The parameters of a world.
#[derive(Clone, Copy, Debug)]
pub struct WorldOptions {
    /// The seed of all random choices.
    pub seed: u64,
    /// Whether faults happen.
    pub is_stormy: bool,
    /// Whether links are under strain: see `strain`.
    pub is_strained: bool,
    /// Whether the load has collections.
    pub has_collections: bool,
    /// Whether it also has streams.
    pub has_streams: bool,
    /// Whether it also has hashes with fields that expire.
    pub has_fields: bool,
    /// Whether it also has bitmaps, logs, HyperLogLogs, buffers and rate limiters.
    pub has_patterns: bool,
    /// Whether all regions move money among the same accounts.
    pub has_exchanges: bool,
    /// Whether clients also use keys with a home. All regions then stay, and none is short of memory.
    pub has_homes: bool,
    /// Whether the last of three regions has no clients and evicts all the time, and the only faults break its links.
    /// That must cost the other regions nothing.
    pub is_cramped: bool,
    /// Whether the first region is a lone node that restarts from snapshots.
    pub has_warm_restarts: bool,
    /// Whether it is linked meanwhile. Otherwise a second region joins it afterwards.
    pub restarts_linked: bool,
    /// Whether the nodes of clusters start from snapshots.
    pub has_snapshots: bool,
    /// Whether ordinary values count as large on links, so that other records overtake them.
    pub has_overtaking: bool,
    /// Whether feeds to replicas save watermarks, as they do under load.
    pub is_busy: bool,
    /// Whether feeds put their items into sections, as they do when one thread is not enough.
    pub has_sections: bool,
    /// Whether the voters of a cluster elect its leaders. Otherwise a random node replaces a failed one.
    pub has_elections: bool,
    /// Whether the world has up to five regions, and always a shortage of memory: see `pressure`.
    pub is_pressed: bool,
    /// Whether the links of the first region use the previous version of the protocol.
    pub has_older_peer: bool,
    /// Whether the last region is cut off for good, and is not removed.
    pub has_dying_region: bool,
    /// Whether the last region joins late or returns, wherever the seed would decide that.
    pub has_newcomer: bool,
    /// Whether clients stop when the faults end. No later write then covers a difference between regions.
    pub is_abrupt: bool,
    /// How long clients run, before it is multiplied by the pace.
    pub time: Duration,
    /// A factor for the pauses of clients, the operator and faults; `None` to derive it from the seed.
    pub pace: Option<u32>,
    /// A factor for the steps of clients. More writes meet each fault, so rare races show sooner.
    pub crowding: u32,
    /// The rule that is broken on purpose, if any.
    pub broken: Option<Broken>,
    /// The numbers of regions, of shards per region and of replicas per shard; `None` to derive them from the seed.
    pub shape: Option<(u8, u16, u16)>,
    /// Whether all events are recorded.
    pub is_traced: bool,
    /// A key, as a violation names it. Its changes on all nodes are recorded too.
    pub watched: Option<&'static str>,
    /// The only oracle or invariant that is checked; `None` for all.
    pub only: Option<&'static str>,
}

/// The name of a kind of world, and its options for a seed.
type Kind = (&'static str, fn(u64) -> WorldOptions);

impl WorldOptions {
    /// The kinds of worlds that sweeps run.
    pub const KINDS: [Kind; 16] = [
        ("calm", |seed| Self::new(seed, false)),
        ("stormy", |seed| Self::new(seed, true)),
        ("collections", Self::with_collections),
        ("streams", Self::with_streams),
        ("fields", Self::with_fields),
        ("patterns", Self::with_patterns),
        ("exchanges", Self::with_exchanges),
        ("homes", Self::with_homes),
        ("warm", Self::with_warm_restarts),
        ("linked", Self::with_linked_restarts),
        ("snapshots", Self::with_snapshots),
        ("overtaking", Self::with_overtaking),
        ("busy", Self::with_busy_feeds),
        ("pressed", Self::with_pressure),
        ("sections", Self::with_sections),
        ("elections", Self::with_elections),
    ];

    /// Returns the options of one of the [kinds](Self::KINDS). A suffix such as `-x4` sets the crowding. Before that,
    /// `-newcomer` makes a region [join or return](Self::has_newcomer). Before that, `-abrupt`
    /// [stops the clients early](Self::is_abrupt).
    pub fn of_kind(kind: &str, seed: u64) -> Option<Self> {
        let (kind, crowding) = kind.split_once("-x").unwrap_or((kind, "1"));
        let (kind, has_newcomer) = kind.strip_suffix("-newcomer").map_or((kind, false), |kind| (kind, true));
        let (kind, is_abrupt) = kind.strip_suffix("-abrupt").map_or((kind, false), |kind| (kind, true));
        let (_, options) = Self::KINDS.into_iter().find(|(name, _)| *name == kind)?;
        Some(Self {
            crowding: crowding.parse::<NonZeroU8>().ok()?.get().into(),
            has_newcomer,
            is_abrupt,
            ..options(seed)
        })
    }

    /// Returns the options of a short world with this seed.
    pub const fn new(seed: u64, is_stormy: bool) -> Self {
        let time = Duration::from_secs(3);
        Self {
            seed,
            is_stormy,
            is_strained: false,
            has_collections: false,
            has_streams: false,
            has_fields: false,
            has_patterns: false,
            has_exchanges: false,
            has_homes: false,
            is_cramped: false,
            has_warm_restarts: false,
            restarts_linked: false,
            has_snapshots: false,
            has_overtaking: false,
            is_busy: false,
            has_sections: false,
            has_elections: false,
            is_pressed: false,
            has_older_peer: false,
            has_dying_region: false,
            has_newcomer: false,
            is_abrupt: false,
            time,
            pace: None,
            crowding: 1,
            broken: None,
            shape: None,
            is_traced: false,
            watched: None,
            only: None,
        }
    }

    /// Returns the options of a world with collections. The seed also decides its weather.
    pub const fn with_collections(seed: u64) -> Self {
        let (is_stormy, is_strained, is_cramped) = (seed % 4 != 2, seed % 16 == 4, seed % 8 == 5);
        Self { is_strained, is_cramped, has_collections: true, ..Self::new(seed, is_stormy) }
    }

    /// As [`with_collections`](Self::with_collections), for a world that also has streams.
    pub const fn with_streams(seed: u64) -> Self {
        Self { has_streams: true, ..Self::with_collections(seed) }
    }

    /// As [`with_collections`](Self::with_collections), for a world that also has hashes with fields that expire.
    pub const fn with_fields(seed: u64) -> Self {
        Self { has_fields: true, ..Self::with_collections(seed) }
    }

    /// Returns the options of a world with patterns. The seed decides of which other kind it is.
    pub const fn with_patterns(seed: u64) -> Self {
        let other = match seed % 11 {
            0..5 => Self::with_collections(seed),
            5..8 => Self::with_pressure(seed),
            8 => Self::with_linked_restarts(seed),
            9 => Self::with_snapshots(seed),
            _ => Self::with_overtaking(seed),
        };
        Self { has_patterns: true, ..other }
    }

    /// Returns the options of a world with exchanges. The seed decides of which other kind it is.
    pub const fn with_exchanges(seed: u64) -> Self {
        let other = match seed % 11 {
            0..4 => Self::new(seed, !seed.is_multiple_of(11)),
            4..7 => Self::with_collections(seed),
            7 => Self::with_pressure(seed),
            8 => Self::with_linked_restarts(seed),
            9 => Self::with_snapshots(seed),
            _ => Self::with_overtaking(seed),
        };
        Self { has_exchanges: true, ..other }
    }

    /// Returns the options of a world with homes. The seed decides of which other kind it is.
    pub const fn with_homes(seed: u64) -> Self {
        let other = match seed % 7 {
            0..4 => Self::new(seed, !seed.is_multiple_of(7)),
            4 => Self::with_linked_restarts(seed),
            5 => Self::with_snapshots(seed),
            _ => Self::with_overtaking(seed),
        };
        Self { has_homes: true, is_cramped: false, ..other }
    }

    /// As [`with_homes`](Self::with_homes), for a world with busy feeds to replicas.
    pub const fn with_busy_feeds(seed: u64) -> Self {
        Self { is_busy: true, ..Self::with_homes(seed) }
    }

    /// Returns the options of a world with sections. The seed decides of which other kind it is.
    pub const fn with_sections(seed: u64) -> Self {
        let other = match seed % 13 {
            0..3 => Self::new(seed, true),
            3..6 => Self::with_collections(seed),
            6 => Self::with_streams(seed),
            7 => Self::with_patterns(seed),
            8 => Self::with_pressure(seed),
            9 => Self::with_busy_feeds(seed),
            10 => Self::with_snapshots(seed),
            _ => Self::with_overtaking(seed),
        };
        Self { has_sections: true, ..other }
    }

    /// Returns the options of a world with elections. The seed decides of which other kind it is.
    pub const fn with_elections(seed: u64) -> Self {
        let other = match seed % 17 {
            0..6 => Self::new(seed, true),
            6..9 => Self::with_collections(seed),
            9..11 => Self::with_pressure(seed),
            11..14 => Self::with_homes(seed),
            _ => Self::with_snapshots(seed),
        };
        Self { has_elections: true, ..other }
    }

    /// As [`with_collections`](Self::with_collections), for a world in which records overtake others on links.
    pub const fn with_overtaking(seed: u64) -> Self {
        Self { has_overtaking: true, has_collections: !seed.is_multiple_of(3), ..Self::with_collections(seed) }
    }

    /// Returns the options of a world that is short of memory. The seed decides how, and all else.
    pub const fn with_pressure(seed: u64) -> Self {
        Self {
            is_pressed: true,
            has_older_peer: seed % 7 == 3,
            has_dying_region: seed % 7 < 2,
            has_collections: true,
            has_streams: seed % 4 == 1,
            has_fields: seed % 4 == 2,
            pace: Some(1),
            ..Self::new(seed, !seed.is_multiple_of(3))
        }
    }

    /// Returns the options of a world with warm restarts. The seed also decides its weather and its types of values.
    pub const fn with_warm_restarts(seed: u64) -> Self {
        let (has_collections, has_streams, has_fields) = (!seed.is_multiple_of(4), seed % 4 == 2, seed % 4 == 3);
        let plain = Self::new(seed, seed.is_multiple_of(3));
        Self { has_warm_restarts: true, has_collections, has_streams, has_fields, pace: Some(1), ..plain }
    }

    /// As [`with_warm_restarts`](Self::with_warm_restarts), while other regions go on. Most of these worlds are stormy.
    pub const fn with_linked_restarts(seed: u64) -> Self {
        Self { restarts_linked: true, is_stormy: !seed.is_multiple_of(3), ..Self::with_warm_restarts(seed) }
    }

    /// As [`with_linked_restarts`](Self::with_linked_restarts), but the nodes of clusters restart, alone or all at once.
    pub const fn with_snapshots(seed: u64) -> Self {
        Self {
            has_snapshots: true,
            has_warm_restarts: false,
            restarts_linked: false,
            ..Self::with_linked_restarts(seed)
        }
    }

    pub(super) const fn restarts_alone(&self) -> bool {
        self.has_warm_restarts && !self.restarts_linked
    }

    pub(super) fn pace(&self) -> u32 {
        let drawn = match self.seed {
            seed if seed.is_multiple_of(LEISURELY * LEISURELY) => PACE * PACE,
            seed if seed.is_multiple_of(LEISURELY) => PACE,
            _ => 1,
        };
        self.pace.unwrap_or(drawn)
    }

    /// Returns the size from which a value is overtaken on links: that of a longer string, or of a piece.
    pub(super) fn large_item_bytes(&self) -> Option<usize> {
        self.has_overtaking.then_some([8, 48, 160][self.seed as usize % 3])
    }

    /// Returns a size that grows with the steps of clients.
    pub(super) const fn crowded(&self, bytes: usize) -> usize {
        bytes * self.crowding as usize
    }

    /// Returns the heartbeat interval of links.
    pub(super) fn heartbeat(&self) -> Duration {
        self.leisurely(HEARTBEAT)
    }

    /// Returns the length of a pause in this world, which is longer in slow worlds.
    pub(super) fn leisurely(&self, pause: Duration) -> Duration {
        if self.pace() > 1 { pause * 5 } else { pause }
    }
}

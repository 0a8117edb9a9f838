//! `meridian plan`: estimates the nodes, memory, cores and bandwidth that a load needs.
//!
//! The constants are measured; the bench `plan` compares the estimate with a lab. `docs/capacity.md` explains the
//! model.

use std::{
    io::{
        Write, {self},
    },
    process::ExitCode,
};

use clap::{Args, ValueEnum, value_parser};
use config::Size;
use node_store::limits::{PACKED_BYTES_MAX, PACKED_MEMBERS_MAX};
use operator::USAGE;
use serde_json::json;

/// Bytes per entry beyond key and value: header with an expiry, rounding, table, and ticket and ghost for eviction.
const ENTRY_BYTES: f64 = 60.0;
/// What a collection takes beyond that, in bytes.
const COLLECTION_BYTES: f64 = 58.0;
/// An entry over 2 KiB is rounded up by the allocator, on average by this factor.
const LARGE_ROUNDING: f64 = 1.1;
/// The resident set stays below `maxmemory` times this factor, plus [`PROCESS_BYTES`].
const RESIDENT_FACTOR: f64 = 1.1;
const PROCESS_BYTES: f64 = 64.0 * 1024.0 * 1024.0;

/// Processor time in microseconds: per read from a client's socket, per command, per byte of a value.
const TURN_US: f64 = 15.0;
const COMMAND_US: f64 = 1.5;
const BYTE_US: f64 = 0.001;
/// The same for each end of a stream: per batch, and per record.
const BATCH_US: f64 = 45.0;
const RECORD_US: f64 = 2.0;
/// A command or a record of a collection takes this many times as long as that of a string.
const COLLECTION_FACTOR: f64 = 2.0;
/// Cores that an idle node takes.
const IDLE_CORES: f64 = 0.01;
/// The share of its cores that a node should use, so that peaks and new replicas have room.
const BUSY_SHARE: f64 = 0.6;

/// Batches per second on one stream: its heartbeats, and one each millisecond.
const BATCHES: (f64, f64) = (20.0, 1_000.0);
/// Bytes on a link per batch, and per record beyond key and value.
const BATCH_BYTES: f64 = 100.0;
const RECORD_BYTES: f64 = 4.0;

const SHARDS_MAX: u32 = 500;

/// The load of each region, and the size of a machine.
#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// Keys that each region holds
    #[arg(long)]
    keys: u64,
    /// Mean length of a key
    #[arg(long, value_name = "SIZE", default_value = "32")]
    key_size: Size,
    /// Mean length of a value, or of a member with its name
    #[arg(long, value_name = "SIZE")]
    value_size: Size,
    /// The type of the keys, unless they are strings. Each read and each write is then about one member
    #[arg(long = "type", value_name = "TYPE", requires = "members")]
    collection: Option<Collection>,
    /// Mean number of members of a key
    #[arg(long, requires = "collection", value_parser = value_parser!(u32).range(1..))]
    members: Option<u32>,
    /// Reads per second in each region
    #[arg(long, default_value_t = 0)]
    reads: u32,
    /// Writes per second in each region
    #[arg(long, default_value_t = 0)]
    writes: u32,
    /// Commands that a client sends at once
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    pipeline: u32,
    /// Number of regions
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=63))]
    regions: u32,
    /// Replicas of each primary
    #[arg(long, default_value_t = 1)]
    replicas: u8,
    /// Size of keys and values after LZ4, in percent; about 30 for JSON
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = value_parser!(u32).range(1..=100))]
    compressed: u32,
    /// Memory of one node's machine or container
    #[arg(long, value_name = "SIZE", default_value = "16GiB")]
    node_memory: Size,
    /// Cores of one node's machine or container
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..))]
    node_cores: u32,
    /// Print the estimate as one line of JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Collection {
    Hash,
    Set,
    Zset,
    List,
    Stream,
}

impl Collection {
    /// Returns the bytes beyond its own of a member: in a packed collection, in a large one, and on a link.
    const fn overheads(self) -> [f64; 3] {
        match self {
            Self::Hash | Self::Set => [7.0, 16.0, 16.0],
            Self::Zset => [16.0, 46.0, 28.0],
            Self::List => [8.0, 13.0, 16.0],
            Self::Stream => [27.0, 34.0, 28.0],
        }
    }
}

/// What each region needs.
#[derive(Debug)]
struct Estimate {
    shards: u32,
    /// Of each node, in bytes.
    maxmemory: f64,
    /// Cores that a primary spends on clients.
    client_cores: f64,
    /// Cores that a primary spends on replicas and links. They all run in one thread.
    stream_cores: f64,
    /// The part of that which is spent per record. The rest shrinks when the thread is busy, since batches grow.
    record_cores: f64,
    gateways: u32,
    /// Of all gateways together.
    gateway_cores: f64,
    /// Per second, from one region to one other.
    link_bytes: f64,
}

impl PlanArgs {
    /// Returns the estimate with the fewest shards whose nodes fit their machines.
    fn smallest(&self) -> Option<Estimate> {
        (1..=SHARDS_MAX).map(|shards| self.estimate(shards)).find(|estimate| {
            let has_cores = estimate.primary_cores() <= f64::from(self.node_cores) * BUSY_SHARE;
            has_cores && estimate.record_cores <= BUSY_SHARE && estimate.memory() <= self.node_memory.as_u64() as f64
        })
    }

    /// Returns the memory that a key takes, in bytes.
    fn entry_bytes(&self) -> f64 {
        let (key, value) = (self.key_size.as_u64() as f64, self.value_size.as_u64() as f64);
        let Some((collection, members)) = self.collection.zip(self.members.map(f64::from)) else {
            return ENTRY_BYTES + (key + value) * if key + value > 2_048.0 { LARGE_ROUNDING } else { 1.0 };
        };
        let [packed, large, _] = collection.overheads();
        let overhead = match collection {
            _ if members <= PACKED_MEMBERS_MAX as f64 && members * (value + packed) <= PACKED_BYTES_MAX as f64 => {
                packed
            }
            // The order by scores has each name a second time.
            Collection::Zset => large + value,
            _ => large,
        };
        ENTRY_BYTES + COLLECTION_BYTES + key + members * (value + overhead)
    }

    fn estimate(&self, shards: u32) -> Estimate {
        let (parts, others) = (f64::from(shards), f64::from(self.regions - 1));
        let bytes = self.key_size.as_u64() as f64 + self.value_size.as_u64() as f64;
        let (reads, writes) = (f64::from(self.reads) / parts, f64::from(self.writes) / parts);
        let batches = |records: f64| (records / f64::from(self.pipeline)).clamp(BATCHES.0, BATCHES.1);
        let factor = if self.collection.is_some() { COLLECTION_FACTOR } else { 1.0 };
        let per_record = |records: f64| records * (RECORD_US * factor + bytes * BYTE_US) / 1e6;
        let stream = |records: f64| batches(records) * BATCH_US / 1e6 + per_record(records);
        let command_us = TURN_US / f64::from(self.pipeline) + COMMAND_US * factor + bytes * BYTE_US;
        let member_bytes = self.collection.map_or(0.0, |collection| collection.overheads()[2]);
        let record_bytes = bytes * f64::from(self.compressed) / 100.0 + RECORD_BYTES + member_bytes;
        let (links, replicas, all_writes) = (2.0 * others, f64::from(self.replicas), writes * (others + 1.0));
        // A gateway counts as one core, and one gateway may fail. A single node has its gateway inside.
        let working = (parts * links * per_record(writes) / BUSY_SHARE).ceil().max(1.0);
        let gateways = if self.regions == 1 || shards == 1 && self.replicas == 0 { 0.0 } else { working + 1.0 };
        Estimate {
            shards,
            maxmemory: self.keys as f64 / parts * self.entry_bytes(),
            client_cores: IDLE_CORES + (reads + writes) * command_us / 1e6,
            stream_cores: (links * stream(writes) + replicas * stream(all_writes)).min(1.0),
            record_cores: links * per_record(writes) + replicas * per_record(all_writes),
            gateways: gateways as u32,
            gateway_cores: (parts * links * stream(writes)).min(gateways),
            link_bytes: others.min(1.0) * parts * (batches(writes) * BATCH_BYTES + writes * record_bytes),
        }
    }
}

impl Estimate {
    fn memory(&self) -> f64 {
        self.maxmemory * RESIDENT_FACTOR + PROCESS_BYTES
    }

    fn primary_cores(&self) -> f64 {
        self.client_cores + self.stream_cores
    }
}

/// Prints the estimate.
pub(crate) fn run(args: &PlanArgs) -> anyhow::Result<ExitCode> {
    let Some(estimate) = args.smallest() else {
        eprintln!("meridian: {SHARDS_MAX} shards are too few; choose larger machines, or fewer regions or replicas");
        return Ok(USAGE.into());
    };
    let Estimate { shards, maxmemory, gateways, gateway_cores, link_bytes, .. } = estimate;
    let (nodes, memory, cores) = (shards * (1 + u32::from(args.replicas)), estimate.memory(), estimate.primary_cores());

    let (mut out, mib) = (io::stdout().lock(), |bytes: f64| (bytes / f64::from(1 << 20)).ceil().max(1.0));
    if args.json {
        let estimate = json!({
            "shards": shards, "nodes": nodes, "gateways": gateways,
            "maxmemory_bytes": maxmemory as u64, "memory_bytes": memory as u64,
            "primary_cores": cores, "gateway_cores": gateway_cores, "link_bytes_per_second": link_bytes as u64,
        });
        writeln!(out, "{estimate}")?;
    } else {
        writeln!(out, "each region   shards: {shards}, nodes: {nodes}, gateways: {gateways}")?;
        writeln!(out, "each node     maxmemory = \"{}MiB\", in {}MiB of memory", mib(maxmemory), mib(memory))?;
        writeln!(out, "each primary  {cores:.2} of {} cores busy", args.node_cores)?;
        writeln!(out, "all gateways  {gateway_cores:.2} cores busy")?;
        writeln!(out, "each link     {:.1} Mbit/s in each direction", link_bytes * 8.0 / 1e6)?;
    }
    Ok(ExitCode::SUCCESS)
}

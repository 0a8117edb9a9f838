//! The region as a cluster: which node holds which slots, and what decides that.
//!
//! A region is a handful of nodes. Each belongs to a *shard*: one primary, which takes the writes of the shard's slots,
//! and its replicas. Three questions must never have two answers: which shard owns a slot, which node is the primary of
//! a shard, and whether that primary may continue. This module holds the answers as pure state machines; the shell (the
//! crate `node`, in `cluster/`) moves their messages.
//!
//! # A single source of truth
//! The [`ClusterMap`] is the replicated state of the region's Raft group. Only [`MapCommand`]s change it, and its
//! [`Epoch`] counts the changes, so two nodes at the same epoch agree on everything in it. Each node acts on the map
//! that it has. A node that has missed a change may send a client to the wrong node, but never writes without
//! permission, because that depends on a lease.
//!
//! # Leases
//! A primary takes writes only under a [`Lease`], which the Raft leader renews many times within its length. Before the
//! leader promotes another node, it lets that lease run out ([`Controller`]). So a region never has two primaries for a
//! slot, although no clocks are compared. The lease counts from when the primary *asked*, the leader's wait from when
//! the leader *answered*. A new leader waits for the longest lease that a former leader may have granted.
//!
//! # Slot moves
//! When a slot moves between two shards, it changes hands a moment before the map records that, so that no client waits
//! for disks while neither side may write: see [`Transfers`].
//!
//! # Runs and incarnations
//! A process starts with an empty memory. So each start of a node has a [`Run`], greater than the one before, and the
//! map names the run in which a shard's primary holds its data. A primary that crashed and is back within its lease is
//! a different run: it may not serve, and a replica that has the data is promoted instead. Each promotion gets an
//! incarnation that no stamp has yet, so a primary that continues with less data never claims to have seen what was
//! lost. A node with a snapshot may continue with that: see [`Warm`].
//!
//! # A node's view
//! A node derives its [`Assignment`] from the map. Its [`Tenure`] says from when until when it may act on that, and its
//! [`Routing`] where each request belongs. Its [`Sequencer`] puts all that into an order: it carries out maps, hands
//! over and moves slots, in nodes and in the simulation alike.
//!
//! # Other regions
//! The cluster also agrees on the set of other regions ([`Regions`]), since gateways and primaries must have the same
//! one. A region that they refuse, because it has forgotten some of its incarnations, [rejoins](Rejoin) by itself.
//!
//! # Libraries of functions, users and settings
//! Every node keeps these [`Texts`] of the region. They need no leader, since any two sets can be merged.
//!
//! # Messages
//! [`control`] has the requests that nodes, gateways and operators send to a node. A connection on which data moves
//! begins with an [`Opening`]; the [`Assignment`] decides which ones a node accepts, and [`feeds`] what their
//! two ends do.
//!
//! # Failures
//! Gossip detects nodes that do not answer. A node has failed when a majority of the shards suspects it; only then, and
//! only through the map, does the leader act. A lost leader is replaced by an [`election`]. A primary that stops, or whose
//! disk fails, hands over by itself: see [`step_aside`].

mod assignment;
mod clocks;
mod command;
pub mod control;
mod controller;
pub mod election;
pub mod feeds;
mod followers;
pub mod gateways;
pub mod gossip;
pub mod homes;
pub mod hot_copy;
mod id;
mod lease;
pub mod limits;
mod map;
mod opening;
mod orders;
mod owners;
pub mod placement;
mod progress;
mod refilling;
mod regions;
mod rejoin;
mod routing;
pub mod sequencer;
pub mod step_aside;
mod tenure;
mod texts;
mod transfers;
mod voters;
mod warm;
mod zones;

pub use assignment::{Assignment, MovingSlots, ShardIncarnation, Start, foreign, leaving};
pub use clocks::Clocks;
pub use command::{FoundShard, Founder, Joins, MapCommand, MapEvent, Refused};
pub use controller::{Controller, ControllerOptions, Held, Moment, Report, ReportReply};
pub use followers::{Follower, Followers, Settled};
pub use id::{Epoch, Id, NodeId, ParseIdError, Run, ShardId, Term};
pub use lease::Lease;
pub use map::{Addresses, ClusterMap, Health, Moving, Node, Role, Shard};
pub use opening::{InboundStream, Opening, Purpose};
pub use orders::{LinkOrders, Paused};
pub use progress::Progress;
pub use refilling::{Refilling, RefillingOptions, Traffic};
pub use regions::{Peer, RegionChange, RegionRefused, Regions};
pub use rejoin::Rejoin;
pub use routing::{Access, CrossSlot, Route, Routing, common_slot};
pub use sequencer::{NodeState, Sequencer, SequencerOptions};
pub use tenure::{Holding, Tenure};
pub use texts::{Texts, TooLarge, Topic};
pub use transfers::{Following, MayNotGive, Offer, OfferReply, SlotOverride, Transfers};
pub use voters::{Group, choose_voters, choose_witness};
pub use warm::{Outdated, Place, Saved, Unused, Warm};
pub use zones::{ZoneRisk, Zones, zone_risks};

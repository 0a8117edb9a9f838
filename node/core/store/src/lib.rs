//! The store: all slots of a node, and the rules that keep them the same in every region.
//!
//! The path of a SET from a client on this node to a GET in another region:
//!
//! 1. [`Store::address`] computes the key's slot and hash; [`Store::lock`] locks its stripe.
//! 2. [`Stripe::write`] issues a stamp above the clock, the key's stamp and the slot's floor, and installs the record:
//!    the entry goes into the heap, its handle into the slot's table, an item into the log.
//! 3. A [`Feed`] reads the log, finds the record and emits it; a link carries it.
//! 4. In the other region an [`Intake`] passes the record to [`Stripe::apply`], where [`merge`] compares it with the
//!    record held there.
//! 5. [`Stripe::read`] finds it.
//!
//! A replica gets the same items, but merges nothing: it is a *mirror*, and installs what its primary holds.
//!
//! A stripe is a run of neighbouring slots. Each stripe has its own lock, clock and part of the log, so two workers
//! contend only if their keys share a stripe. A lock is held for one command, never across a wait. Code that needs
//! several locks takes them in ascending order.
//!
//! # Layers
//! Each module imports only those above it in this list.
//!
//! ```text
//! limits      every limit, and what happens when it is reached
//! atomics     the atomics of hand-written concurrent code
//! cpu         prefetching and comparing, with the instructions of the processor
//! stripe_set  sets of stripes
//! crew        the threads that a shell lends
//! prefix_map  which of several prefixes a key begins with
//! turns       which workers may still write by a former routing
//! records     what is stored and sent, and which of two versions wins
//! progress    how far each node has seen the others
//! news        whether a reader waits for the next change
//! ticks       the clock by which uses of keys are ordered
//! settings    what an operator may change, and totals of all stripes
//! knowledge   what the slots of a stripe have seen and forgotten
//! types       how the types of Redis are written as members; one layer with the next
//! collection  keys with members: their forms, and how they merge
//! memory      the heap, the tables, the log and their counts
//! eviction    which value gives way
//! tracking    which clients are told of a change
//! events      what has happened to a key, for keyspace notifications
//! waiters     which clients wait for members
//! graveyard   which tombstones and markers wait to be forgotten
//! lacks       which keys are asked for in other regions
//! expiry      which slots have expired values
//! flushes     what FLUSHDB and FLUSHALL have ended
//! fills       holds and tokens
//! stripe      the slots under one lock: every operation on their entries
//! node        all stripes together: the `Store`
//! keyspace    how commands reach the stripes
//! feed        sending and receiving
//! compare     digests and rows
//! ```

mod atomics;
mod collection;
mod compare;
mod cpu;
mod crew;
mod events;
mod eviction;
mod expiry;
mod feed;
mod fills;
mod flushes;
mod graveyard;
pub mod keyspace;
mod knowledge;
mod lacks;
pub mod limits;
mod memory;
mod news;
mod node;
mod prefix_map;
mod progress;
mod records;
mod settings;
mod stripe;
mod stripe_set;
mod ticks;
mod tracking;
pub mod turns;
pub mod types;
mod waiters;

pub use self::{
    collection::{Edit, Name, Pair, Patch, Piece, Push, Shape, TRIM, TRIMMABLE, View, hash_of, number_of},
    compare::{Digest, Digests, Portion, Rows, RowsRead, Sections, bucket_of, content_of},
    crew::Crew,
    events::{Class, Classes, Event, Events, UnknownClass},
    eviction::{Access, Eviction, PastUse},
    feed::{
        Emit, Feed, FeedItem, OwnedItem, Polled, Scope, SectionWriter, Vocabulary,
        asker::Asker,
        changes::Changes,
        intake::{Intake, OutcomeCounts},
    },
    memory::{BufferedValue, Census, Counters, HeapFull, LogPosition, Share},
    node::{OutOfMemory, ParseTokenError, Reached, Store, StoreOptions, StripeGuard, Token, Wait},
    prefix_map::PrefixMap,
    progress::{Claim, Forgetting, Forgotten, Matrix, Seen, SeenTable, Succession, are_traces},
    records::{
        Address, Change, Clash, Conflict, Expiry, Fill, Flush, KeyHash, Kind, Ledger, Life, Outcome, Part, PartOutcome,
        Prefixes, Reach, Record, Rule, Sabotage, State, Terms, Version, merge, merge_part, merge_where_partial,
    },
    settings::{EvictionPolicy, Settings, Usage},
    stripe::{
        Ahead, Asking, Computed, EditError, Found, Freshness, Lookup, Present, Restamping, ScanPosition, Stripe, Swept,
        Taken,
    },
    stripe_set::{SharedStripeSet, StripeSet},
    tracking::{Invalidation, Listener, NotedKey},
    waiters::{Line, Ticket, Waiters},
};

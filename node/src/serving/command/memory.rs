//! MEMORY: reports on the use of memory. MEMORY USAGE, which is about a key, is in the core.

use node_store::{EvictionPolicy, keyspace::Keyspace};

use super::{Context, Done};
use crate::{
    machine::process,
    parts::clients::Clients,
    server::memory::{
        Usage, {self},
    },
};

/// MEMORY DOCTOR reports fragmentation if the process holds this much more memory than it uses, in percent.
const FRAGMENTATION_NOTED_PERCENT: u64 = 50;
/// The minimum size of a process for that report. A nearly empty process always holds more than it uses.
const FRAGMENTATION_NOTED_FROM: u64 = 128 * 1024 * 1024;

/// Returns how memory is used. It goes through the keyspace, because a transaction may hold all stripes.
pub(super) fn usage(keyspace: &mut Keyspace<'_>, clients: &Clients) -> Usage {
    let mut usage = Usage { clients: clients.buffer_bytes(), ..Usage::default() };
    for index in 0..keyspace.store().stripes() {
        keyspace.on_stripe(index, |stripe| {
            usage.entries += stripe.entries_bytes();
            usage.tables += stripe.used_bytes() - stripe.entries_bytes();
            usage.idle += stripe.idle_bytes();
            usage.log += stripe.log_bytes();
        });
    }
    usage
}

/// `MEMORY STATS`
pub(super) fn stats(call: Context<'_, '_, '_>) -> Done {
    let usage = usage(call.keyspace, &call.worker.server.clients);
    let mut keys = 0;
    for index in 0..call.keyspace.store().stripes() {
        call.keyspace.on_stripe(index, |stripe| keys += stripe.census().values);
    }
    let server = call.server();
    let (total, resident) = (usage.total(), process::resident_bytes() as usize);
    let fields = [
        ("peak.allocated", usage.peak(server)),
        ("total.allocated", total),
        ("startup.allocated", 0),
        ("replication.backlog", usage.log),
        ("clients.slaves", 0),
        ("clients.normal", usage.clients),
        ("overhead.total", usage.overhead()),
        ("overhead.tables", usage.tables),
        ("overhead.pages", usage.idle),
        ("keys.count", keys),
        ("keys.bytes-per-key", total / keys.max(1)),
        ("dataset.bytes", usage.entries),
        ("tombstone.bytes", server.store.settings().tombstone_bytes()),
        ("allocator.resident", resident),
    ];
    let reply = call.reply;
    reply.map(fields.len() + 1);
    for (field, value) in fields {
        reply.text(field);
        reply.integer(value as i64);
    }
    reply.text("fragmentation");
    reply.double(usage.fragmentation(resident).0);
    Ok(())
}

/// `MEMORY DOCTOR`
pub(super) fn doctor(call: Context<'_, '_, '_>) -> Done {
    let usage = usage(call.keyspace, &call.worker.server.clients);
    let settings = call.server().store.settings();
    let (used, limit, entries_max) = (settings.used_bytes(), settings.max_memory(), settings.entries_max());
    let (total, resident) = (usage.total() as u64, process::resident_bytes());
    let text = if limit == 0 {
        "Memory has no limit, because maxmemory is 0. Set one, or the kernel may kill this process.\n"
    } else if used > entries_max / 10 * 9 && settings.policy() == EvictionPolicy::NoEviction {
        "Memory is nearly full, and the policy noeviction evicts nothing: writes will soon be refused.\n"
    } else if usage.clients > limit / 10 {
        "Buffers of clients take more than a tenth of maxmemory, which leaves less for entries. CLIENT LIST shows \
         which client does not read its replies; maxmemory-clients bounds them.\n"
    } else if resident > FRAGMENTATION_NOTED_FROM && resident > total / 100 * (100 + FRAGMENTATION_NOTED_PERCENT) {
        "The process holds much more memory than it uses, as happens after many deletes or a change of value sizes. \
         It is given back step by step; MEMORY PURGE gives it back at once.\n"
    } else if settings.tombstone_bytes() > settings.tombstone_bytes_max() / 10 * 9 {
        "The budget for tombstones is nearly used up: a region has been disconnected for long, or lags. Soon the \
         oldest will be forgotten early, which can cause misses but never wrong answers.\n"
    } else {
        "Memory is fine.\n"
    };
    call.reply.verbatim(text);
    Ok(())
}

/// `MEMORY MALLOC-STATS`
pub(super) fn malloc_stats(call: Context<'_, '_, '_>) -> Done {
    call.reply.verbatim("Stats not supported for the current allocator");
    Ok(())
}

/// `MEMORY PURGE`. Housekeeping does the parts that take longer.
pub(super) fn purge(call: Context<'_, '_, '_>) -> Done {
    memory::purge(call.keyspace);
    call.reply.ok();
    Ok(())
}

//! FUNCTION and FCALL: libraries of functions, which every node of the region has.
//!
//! ```text
//! FCALL function numkeys [key …] [arg …]         calls a function; FCALL_RO refuses its writes
//! FUNCTION LOAD [REPLACE] code                   DELETE name, FLUSH [ASYNC | SYNC]
//! FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE] STATS, KILL
//! FUNCTION DUMP                                  RESTORE dump [FLUSH | APPEND | REPLACE]
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use node_cluster::limits::LIBRARY_BYTES_MAX;
use node_protocol::{glob, glob::Case, number};
use script::{Library, ScriptFlags};

use super::{Given, run, runtime::Program};
use crate::{
    parts::{failure::Failure, functions::Loaded},
    serving::command::{Context, Done, utf8, words::is},
};

/// `FCALL function numkeys [key …] [arg …]`, and FCALL_RO.
pub(in crate::serving::command) fn fcall(call: Context<'_, '_, '_>) -> Done {
    let mut runtime = call.worker.scripts.borrow_mut();
    let function = runtime.functions(&call.worker.server.functions).find(&call.args[1]).cloned();
    let function = function.ok_or(Failure::text("ERR Function not found"))?;
    if number::parse_i64(&call.args[2]).is_none() {
        return Err(Failure::text("ERR Bad number of keys provided"));
    }
    let given = Given::parse(call.args)?;
    run(call, &mut runtime, &Program::Function(function), &given)
}

pub(in crate::serving::command) fn loaded(call: &Context<'_, '_, '_>) -> Arc<Loaded> {
    call.worker.scripts.borrow_mut().functions(&call.worker.server.functions)
}

/// `FUNCTION LOAD [REPLACE] code`
pub(in crate::serving::command) fn load(call: Context<'_, '_, '_>) -> Done {
    let options = call.args.from(2).until(call.args.len() - 3);
    if let Some(unknown) = options.iter().find(|option| !is(option, "replace")) {
        return Err(format!("ERR Unknown option given: {}", utf8(unknown)).into());
    }
    let library = call.worker.scripts.borrow_mut().register(&call.args[call.args.len() - 1])?;
    let policy = if options.is_empty() { Policy::Append } else { Policy::Replace };
    add(&call, std::slice::from_ref(&library), policy)?;
    call.reply.text(library.name());
    Ok(())
}

/// What becomes of the present libraries when others are added.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    /// All stay.
    Append,
    /// Those with the same names go.
    Replace,
    /// All go.
    Flush,
}

/// Adds all of these libraries, or none if one has a conflict.
fn add(call: &Context<'_, '_, '_>, libraries: &[Library], policy: Policy) -> Done {
    let (loaded, functions) = (loaded(call), &call.worker.server.functions);
    let (mut new, mut names) = (BTreeMap::new(), BTreeSet::new());
    for library in libraries {
        let known = loaded.libraries.get(library.name()).filter(|_| policy == Policy::Append);
        if known.is_some_and(|known| known.code() == library.code() && functions.is_news(library.name())) {
            continue;
        }
        if known.is_some() || new.insert(library.name(), library).is_some() {
            // Redis quotes the name for FUNCTION LOAD, but not for FUNCTION RESTORE.
            let quote = if is(&call.args[1], "load") { "'" } else { "" };
            return Err(format!("ERR Library {quote}{}{quote} already exists", library.name()).into());
        }
    }
    let stays = |name: &str| policy != Policy::Flush && !new.contains_key(name);
    for function in new.values().flat_map(|library| library.functions()) {
        let is_taken = loaded.find(function.name.as_bytes()).is_some_and(|taken| stays(taken.library.name()));
        if is_taken || !names.insert(function.name.to_ascii_lowercase()) {
            return Err(format!("ERR Function {} already exists", function.name).into());
        }
    }
    let removed = loaded.libraries.keys().filter(|name| !stays(name)).map(|name| (name.as_str(), None));
    change(call, &removed.chain(new.iter().map(|(name, library)| (*name, Some(library.code())))).collect::<Vec<_>>())
}

fn change(call: &Context<'_, '_, '_>, changes: &[(&str, Option<&[u8]>)]) -> Done {
    call.worker.server.functions.set(changes, call.keyspace.now().wall).map_err(|error| format!("ERR {error}").into())
}

/// `FUNCTION DELETE name`
pub(in crate::serving::command) fn delete(call: Context<'_, '_, '_>) -> Done {
    let (name, functions) = (utf8(&call.args[2]), &call.worker.server.functions);
    if loaded(&call).libraries.contains_key(&*name) {
        change(&call, &[(&name, None)])?;
    } else if !functions.is_news(&name) {
        return Err(Failure::text("ERR Library not found"));
    }
    call.reply.ok();
    Ok(())
}

/// `FUNCTION FLUSH [ASYNC | SYNC]`
pub(in crate::serving::command) fn flush(call: Context<'_, '_, '_>) -> Done {
    match (call.args.get(2), call.args.len()) {
        (None, _) => {}
        (Some(mode), 3) if is(mode, "async") || is(mode, "sync") => {}
        (Some(_), 3) => return Err(Failure::text("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
        _ => return Err(Failure::too_many_arguments(call.args)),
    }
    add(&call, &[], Policy::Flush)?;
    call.reply.ok();
    Ok(())
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub(in crate::serving::command) fn list(call: Context<'_, '_, '_>) -> Done {
    let (mut options, mut pattern, mut with_code) = (call.args.from(2).iter(), None, false);
    while let Some(option) = options.next() {
        if is(option, "withcode") && !with_code {
            with_code = true;
        } else if is(option, "libraryname") && pattern.is_none() {
            pattern = Some(options.next().ok_or(Failure::text("ERR library name argument was not given"))?);
        } else {
            return Err(format!("ERR Unknown argument {}", utf8(option)).into());
        }
    }
    let loaded = loaded(&call);
    let is_wanted = |library: &&Arc<Library>| {
        pattern.is_none_or(|pattern| glob::matches(pattern, library.name().as_bytes(), Case::Insensitive))
    };
    let wanted: Vec<_> = loaded.libraries.values().filter(is_wanted).collect();
    let reply = call.reply;
    reply.array(wanted.len());
    for library in wanted {
        reply.map(if with_code { 4 } else { 3 });
        for (field, value) in [("library_name", library.name()), ("engine", "LUA")] {
            reply.text(field);
            reply.text(value);
        }
        reply.text("functions");
        reply.array(library.functions().len());
        for function in library.functions() {
            reply.map(3);
            reply.text("name");
            reply.text(&function.name);
            reply.text("description");
            reply.bulk_or_null(function.description.as_deref());
            reply.text("flags");
            let flags = flag_names(function.flags);
            reply.set(flags.len());
            flags.iter().for_each(|flag| reply.simple(flag));
        }
        if with_code {
            reply.text("library_code");
            reply.bulk(library.code());
        }
    }
    Ok(())
}

fn flag_names(flags: ScriptFlags) -> Vec<&'static str> {
    let names = [
        (flags.no_writes, "no-writes"),
        (flags.allow_oom, "allow-oom"),
        (flags.allow_stale, "allow-stale"),
        (flags.no_cluster, "no-cluster"),
        (flags.allow_cross_slot_keys, "allow-cross-slot-keys"),
    ];
    names.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect()
}

/// `FUNCTION STATS`
pub(in crate::serving::command) fn stats(call: Context<'_, '_, '_>) -> Done {
    let running = call.server().scripts.long().into_iter().find(|run| run.function.is_some());
    // A long function keeps the interpreter of its worker, but others can still answer.
    let loaded = loaded(&call);
    let (now, reply) = (call.worker.server.clock.now().monotonic, call.reply);
    reply.map(2);
    reply.text("running_script");
    match &running {
        None => reply.null(),
        Some(run) => {
            reply.map(3);
            reply.text("name");
            reply.text(run.function.as_deref().unwrap_or_default());
            reply.text("command");
            reply.array(run.request.len());
            run.request.iter().for_each(|word| reply.bulk(word));
            reply.text("duration_ms");
            reply.integer(now.saturating_sub(run.since).as_millis() as i64);
        }
    }
    reply.text("engines");
    reply.map(1);
    reply.text("LUA");
    reply.map(2);
    reply.text("libraries_count");
    reply.count(loaded.libraries.len());
    reply.text("functions_count");
    reply.count(loaded.count());
    Ok(())
}

/// `FUNCTION DUMP`
pub(in crate::serving::command) fn dump(call: Context<'_, '_, '_>) -> Done {
    let loaded = loaded(&call);
    call.reply.bulk(&rdb::payload::dump_libraries(loaded.libraries.values().map(|library| library.code())));
    Ok(())
}

/// `FUNCTION RESTORE dump [FLUSH | APPEND | REPLACE]`
pub(in crate::serving::command) fn restore(call: Context<'_, '_, '_>) -> Done {
    if call.args.len() > 4 {
        return Err(Failure::too_many_arguments(call.args));
    }
    let policy = match call.args.get(3) {
        None => Policy::Append,
        Some(policy) if is(policy, "append") => Policy::Append,
        Some(policy) if is(policy, "flush") => Policy::Flush,
        Some(policy) if is(policy, "replace") => Policy::Replace,
        Some(_) => {
            return Err(Failure::text(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
    };
    let texts = rdb::payload::restore_libraries(&call.args[2], 2 * LIBRARY_BYTES_MAX);
    let texts = texts.map_err(|_| Failure::text("ERR DUMP payload version or checksum are wrong"))?;
    let libraries: Vec<Library> = {
        let mut runtime = call.worker.scripts.borrow_mut();
        texts.iter().map(|code| runtime.register(code)).collect::<Result<_, _>>()?
    };
    add(&call, &libraries, policy)?;
    call.reply.ok();
    Ok(())
}

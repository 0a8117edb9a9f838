//! CONFIG: reads and changes the [parameters](crate::server::parameters).
//!
//! CONFIG SET checks all values before it changes the first, so it changes all parameters or none. CONFIG REWRITE is
//! refused: the file may be shared, generated or mounted, and its comments would be lost.

use node_protocol::{command_table::CommandId, glob, glob::Case};
use node_store::Counters;

use super::{Context, Done, Failure, words::utf8};
use crate::server::parameters::{Checked, PARAMETERS, Parameter, check, find};

/// `CONFIG GET parameter [parameter ...]`
pub(super) fn get(call: Context<'_, '_, '_>) -> Done {
    let patterns = call.args.from(2);
    let wanted = |parameter: &&Parameter| {
        patterns.iter().any(|pattern| glob::matches(pattern, parameter.name.as_bytes(), Case::Insensitive))
    };
    let found: Vec<_> = PARAMETERS.iter().filter(wanted).collect();
    call.reply.map(found.len());
    // Otherwise a user for monitoring could log in as `default`.
    let sees_password = call.session.login.user().is_some_and(|user| user.may_run(CommandId::ConfigSet));
    for parameter in found {
        let value = (parameter.read)(&call.worker.server);
        let is_hidden = parameter.name == "requirepass" && !sees_password && !value.is_empty();
        call.reply.text(parameter.name);
        call.reply.text(if is_hidden { "(redacted)" } else { &value });
    }
    Ok(())
}

/// `CONFIG SET parameter value [parameter value ...]`
pub(super) fn set(call: Context<'_, '_, '_>) -> Done {
    let pairs = call.args.from(2);
    if !pairs.len().is_multiple_of(2) {
        return Err(Failure::text("ERR wrong number of arguments for 'config|set' command"));
    }
    let words: Vec<_> = pairs.iter().collect();
    let mut changes: Vec<(&str, Checked<'_>)> = Vec::new();
    for pair in words.chunks_exact(2) {
        let (name, value) = (pair[0], pair[1]);
        let parameter = find(name).ok_or_else(|| {
            Failure::from(format!("ERR Unknown option or number of arguments for CONFIG SET - '{}'", utf8(name)))
        })?;
        let refused = |why: &str| {
            let name = utf8(name);
            Failure::from(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}"))
        };
        if changes.iter().any(|(name, _)| *name == parameter.name) {
            return Err(refused("duplicate parameter"));
        }
        changes.push((parameter.name, check(parameter, value).map_err(|why| refused(&why))?));
    }
    let server = call.server();
    let names: Vec<_> = changes.iter().map(|(name, _)| *name).collect();
    changes.into_iter().for_each(|(_, change)| change(server));
    tracing::info!(parameters = ?names, "configuration changed");
    call.reply.ok();
    Ok(())
}

/// `CONFIG RESETSTAT`
pub(super) fn resetstat(call: Context<'_, '_, '_>) -> Done {
    let mut counters = Counters::default();
    for index in 0..call.keyspace.store().stripes() {
        call.keyspace.on_stripe(index, |stripe| counters.add(&stripe.counters()));
    }
    call.worker.server.stats.reset(counters);
    call.worker.server.users.log().reset_counts();
    call.reply.ok();
    Ok(())
}

/// `CONFIG REWRITE`
pub(super) fn rewrite(call: Context<'_, '_, '_>) -> Done {
    let why = match &call.server().config_file {
        None => "ERR The server is running without a config file",
        Some(_) => "ERR the configuration file is not rewritten: change it by hand, it may be shared and has comments",
    };
    Err(Failure::text(why))
}

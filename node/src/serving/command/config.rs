//! CONFIG reads and changes the [parameters](crate::server::parameters). REGION SET, UNSET and SETTINGS do so for [the
//! whole region](crate::server::settings).
//!
//! CONFIG SET checks all values before it changes the first, so it changes all parameters or none. CONFIG REWRITE is
//! refused: the file may be shared, generated or mounted, and its comments would be lost.

use node_cluster::Topic;
use node_protocol::{command_table::CommandId, glob, glob::Case, resp::Args};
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

/// `CONFIG SET parameter value [parameter value ...]`. What a proxy forwards holds for the region.
pub(super) fn set(call: Context<'_, '_, '_>) -> Done {
    let (server, changes) = (&call.worker.server, parse(call.args, "config|set")?);
    let names: Vec<_> = changes.iter().map(|(parameter, ..)| parameter.name).collect();
    let (kept, own): (Vec<_>, _) =
        changes.into_iter().partition(|it| call.session.is_through_proxy() && it.0.is_setting());
    own.into_iter().for_each(|(.., change)| change(server));
    if !kept.is_empty() {
        let version = server.set_for_region(kept.iter().map(|(parameter, value, _)| (*parameter, Some(*value))));
        call.session.login.unsettled = Some((Topic::Settings, version));
    }
    tracing::info!(parameters = ?names, "configuration changed");
    call.reply.ok();
    Ok(())
}

/// `REGION SET parameter value [parameter value ...]`
pub(super) fn set_for_region(call: Context<'_, '_, '_>) -> Done {
    let changes = parse(call.args, "region|set")?;
    change_region(call, changes.iter().map(|(parameter, value, _)| (*parameter, Some(*value))).collect())
}

/// `REGION UNSET parameter [parameter ...]`
pub(super) fn unset(call: Context<'_, '_, '_>) -> Done {
    let names = call.args.from(2).iter().map(|name| Ok((known(name)?, None))).collect::<Result<_, Failure>>()?;
    change_region(call, names)
}

/// `REGION SETTINGS`
pub(super) fn settings(call: Context<'_, '_, '_>) -> Done {
    let values = call.server().settings.values();
    call.reply.map(values.len());
    values.iter().flat_map(|(name, value)| [name.as_bytes(), value]).for_each(|text| call.reply.bulk(text));
    Ok(())
}

fn change_region(call: Context<'_, '_, '_>, values: Vec<(&Parameter, Option<&[u8]>)>) -> Done {
    if let Some((parameter, _)) = values.iter().find(|(parameter, _)| !parameter.is_setting()) {
        return Err(format!("ERR '{}' cannot be set for a region", parameter.name).into());
    }
    let is_tiny =
        |value: &[u8]| node_protocol::number::parse_i64(value).is_some_and(|bytes| (1..1 << 20).contains(&bytes));
    let is_limit = |name| ["maxmemory", "tombstone-budget"].contains(&name);
    if let Some((parameter, _)) = values.iter().find(|(it, value)| is_limit(it.name) && value.is_some_and(is_tiny)) {
        return Err(format!("ERR '{}' needs a unit, as in 8gb: a number alone means bytes", parameter.name).into());
    }
    if call.server().config.node.dir.is_none() {
        return Err(Failure::text("ERR this node has no state directory to keep a setting in; see dir in its file"));
    }
    call.session.login.unsettled = Some((Topic::Settings, call.worker.server.set_for_region(values.into_iter())));
    call.reply.ok();
    Ok(())
}

/// A parameter, its new value, and the change that applies it.
type Assignment<'a> = (&'static Parameter, &'a [u8], Checked<'a>);

/// Checks the pairs of parameters and values of a `command`.
fn parse<'a>(args: Args<'a>, command: &str) -> Result<Vec<Assignment<'a>>, Failure> {
    let (words, mut changes) = (Vec::from_iter(args.from(2).iter()), Vec::<Assignment<'a>>::new());
    let (pairs, []) = words.as_chunks() else {
        return Err(format!("ERR wrong number of arguments for '{command}' command").into());
    };
    for [name, value] in pairs {
        let parameter = known(name)?;
        let refused = |why: &str| {
            let name = utf8(name);
            Failure::from(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}"))
        };
        if changes.iter().any(|(earlier, ..)| earlier.name == parameter.name) {
            return Err(refused("duplicate parameter"));
        }
        changes.push((parameter, value, check(parameter, value).map_err(|why| refused(&why))?));
    }
    Ok(changes)
}

fn known(name: &[u8]) -> Result<&'static Parameter, Failure> {
    let unknown = || format!("ERR Unknown option or number of arguments for CONFIG SET - '{}'", utf8(name)).into();
    find(name).ok_or_else(unknown)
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
        Some(_) => {
            "ERR the configuration file is not rewritten: it may be shared and has comments. REGION SET keeps a value"
        }
    };
    Err(Failure::text(why))
}

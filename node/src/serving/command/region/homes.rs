//! REGION HOMES lists the homes, and REGION HOME moves one. With REGION RELEASED, nodes ask each other how far a move is.

use std::{sync::Arc, time::Duration};

use clock::Time;
use node_cluster::homes::{Keys, Standing, Table, Unconfirmed};
use node_commands::rename::parse_database;
use node_protocol::resp::Args;

use super::{peers::want, refuse_replica};
use crate::{
    parts::{failure::Failure, homes::Way, regions::OperatorRequest},
    serving::command::{
        Context, Done,
        words::{self, utf8},
    },
};

/// Parses `prefix word [DB index] [FORCE]` after the subcommand. Returns the keys, and whether FORCE is given.
pub(crate) fn rule_of(args: Args<'_>) -> Result<(Keys, bool), Failure> {
    let (mut keys, mut is_forced) = (Keys { database: None, starts_with: utf8(&args[2]).into_owned() }, false);
    let mut options = args.iter().skip(4);
    while let Some(option) = options.next() {
        if words::is(option, "force") {
            is_forced = true;
        } else if words::is(option, "db") {
            keys.database = Some(parse_database(options.next().ok_or(Failure::SYNTAX)?)?.number() as u8);
        } else {
            return Err(Failure::SYNTAX);
        }
    }
    Ok((keys, is_forced))
}

/// `REGION HOMES`. Returns a map for each rule that names a home.
pub(in crate::serving::command) fn homes(call: Context<'_, '_, '_>) -> Done {
    let (all, reply) = (call.server().home_statuses(), call.reply);
    reply.array(all.len());
    for home in all {
        reply.map(6);
        let texts =
            [("starts_with", &*home.starts_with), ("home", &home.home), ("reads", home.reads), ("state", home.state)];
        for (name, text) in texts {
            reply.text(name);
            reply.text(text);
        }
        reply.text("database");
        match home.database {
            Some(number) => reply.integer(number.into()),
            None => reply.null(),
        }
        reply.text("problem");
        reply.bulk_or_null(home.problem.as_deref().map(str::as_bytes));
    }
    Ok(())
}

/// `REGION HOME prefix region [DB index] [FORCE]`. OK means that the move is under way; `REGION HOMES` shows when it is
/// done. Without FORCE the command is carried out at the present home, like a write.
pub(in crate::serving::command) fn home(call: Context<'_, '_, '_>) -> Done {
    let (server, (keys, is_forced), to) = (call.server(), rule_of(call.args)?, utf8(&call.args[3]));
    let (table, now) = (server.homes.table().clone(), call.keyspace.now().wall);
    let home = table.as_ref().and_then(|table| table.of_rule(&keys));
    let home = home.ok_or_else(|| format!("ERR no rule gives {keys} a home"))?;
    let change = match (is_forced, to == server.config.region.name.as_str(), server.homes.way_to(&to)) {
        (_, true, _) if home.standing == Standing::Here => {
            call.reply.ok();
            return Ok(());
        }
        (true, true, _) => server.homes.facts().force(home, now),
        (true, false, _) => return Err(format!("ERR to force the move, send this command to a node of {to}").into()),
        _ if home.standing != Standing::Here && !home.may_return_to(&to) => {
            return Err(Failure::text("ERR the home is moving, try again"));
        }
        _ if !server.homes.facts().is_filled => {
            return Err(Failure::text("ERR the home has not heard all regions since it started; only FORCE moves it"));
        }
        (false, _, Some(Way::Open(_))) => server.homes.facts().leave(home, &to, now),
        (false, _, Some(Way::Closed(_, why))) => return Err(format!("ERR there is no way to {to}: {why}").into()),
        (false, _, None) => return Err(format!("ERR no such region '{to}'").into()),
    };
    want(call, OperatorRequest::Homes(change))
}

/// `REGION RELEASED [prefix term [DB index]]`. Returns a token for the writes of this primary, once a replica has them.
///
/// With a move, that happens when all turns of this node follow it; in the new home, also when the writes of earlier
/// homes are here; in the former one, when it is filled. Without one, it happens when this node may be a home.
pub(in crate::serving::command) fn released(call: Context<'_, '_, '_>) -> Done {
    refuse_replica(&call)?;
    let (server, now) = (call.worker.server.clone(), call.keyspace.now());
    let is_filled = server.homes.facts().is_filled;
    if call.args.len() == 2 {
        is_filled.then_some(()).ok_or(Failure::text("ERR this node has not heard all regions"))?;
    } else {
        let term = call.args.get(3).and_then(|term| utf8(term).parse().ok()).ok_or(Failure::NOT_AN_INTEGER)?;
        let (keys, table) = (rule_of(call.args)?.0, server.homes.in_force.load_full());
        let links = server.links.status(now).r#in;
        let lag = |region: &str| {
            let lags = links.iter().filter(|link| link.from == region).map(|link| link.lag_seconds);
            lags.map(|lag| Duration::try_from_secs_f64(lag.max(0.0)).unwrap_or(Duration::MAX)).max()
        };
        let confirm = |table: Arc<Table>| table.confirm_move((&keys, Time::from_ntp64(term)), is_filled, now.wall, lag);
        table.map_or(Err(Unconfirmed::Unknown), confirm).map_err(|why| format!("TRYAGAIN {why}"))?;
    }
    call.session.cluster.awaits_copy = true;
    call.reply.text(&server.store.token_after(now.wall).to_string());
    Ok(())
}

//! ACL: shows and changes the [users](crate::parts::users) of the region.

use node_acl::{ChangeError, Fault, Request, RuleError, Selector};
use node_protocol::{
    command_table,
    command_table::{Categories, Rejection, TABLE},
    database::Database,
    number,
    resp::Reply,
};

use super::{
    Context, Done, Failure,
    words::{is, utf8},
};
use crate::parts::users::UsersError;

/// The most bits that ACL GENPASS draws, as in Redis.
const PASSWORD_BITS_MAX: i64 = 4_096;

impl From<UsersError> for Failure {
    fn from(error: UsersError) -> Self {
        format!("ERR {error}").into()
    }
}

/// `ACL SETUSER username [rule …]`
pub(super) fn setuser(mut call: Context<'_, '_, '_>) -> Done {
    let name = node_acl::name(&call.args[2]).map_err(|error| format!("ERR {error}"))?.to_owned();
    let (rules, now): (Vec<_>, _) = (call.args.from(3).iter().collect(), call.keyspace.now().wall);
    call.server().users.edit(|users| users.set(&name, &rules, now)).map_err(|error| match error {
        ChangeError::Rule(RuleError { rule, fault: fault @ Fault::Unmatched }) => {
            format!("ERR {fault} starting at '{}'.", utf8(&rule))
        }
        ChangeError::Rule(RuleError { rule, fault }) => {
            format!("ERR Error in ACL SETUSER modifier '{}': {fault}", utf8(&rule))
        }
        ChangeError::TooLarge(error) => format!("ERR {error}"),
    })?;
    note_change(&mut call, &name);
    call.reply.ok();
    Ok(())
}

/// `ACL DELUSER username [username …]`
pub(super) fn deluser(mut call: Context<'_, '_, '_>) -> Done {
    let mut names: Vec<_> = call.args.from(2).iter().filter_map(|name| node_acl::name(name).ok()).collect();
    if names.contains(&node_acl::DEFAULT) {
        return Err(Failure::text("ERR The 'default' user cannot be removed"));
    }
    let now = call.keyspace.now().wall;
    call.server().users.edit(|users| names.retain(|name| users.delete(name, now)));
    note_change(&mut call, &names.join(" "));
    call.reply.count(names.len());
    Ok(())
}

/// `ACL LOAD`
pub(super) fn load(mut call: Context<'_, '_, '_>) -> Done {
    call.server().users.load(call.keyspace.now().wall)?;
    note_change(&mut call, "*");
    call.reply.ok();
    Ok(())
}

/// `ACL SAVE`
pub(super) fn save(call: Context<'_, '_, '_>) -> Done {
    call.server().users.save()?;
    call.reply.ok();
    Ok(())
}

/// Logs a change of users, applies it to the rest of the client's pipeline, and has the reply wait for it.
fn note_change(Context { worker, session, args, .. }: &mut Context<'_, '_, '_>, users: &str) {
    let (command, by) = (utf8(&args[1]).to_uppercase(), session.login.user().map(node_acl::User::name));
    tracing::info!(command, ?users, ?by, address = %session.client.address, "users changed");
    session.login.unsettled = Some((node_cluster::Topic::Users, worker.server.users.version()));
    worker.server.follow_users(session);
}

/// `ACL GETUSER username`
pub(super) fn getuser(call: Context<'_, '_, '_>) -> Done {
    let (user, reply) = (call.worker.server.users.get(&call.args[2]), call.reply);
    let Some(user) = user else {
        reply.null();
        return Ok(());
    };
    let (flags, hashes, (root, selectors)) = (user.flags(), user.hashes(), user.selectors());
    reply.map(6);
    reply.text("flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.text(flag));
    reply.text("passwords");
    reply.array(hashes.len());
    hashes.iter().for_each(|hash| reply.text(hash));
    write_selector(root, reply);
    reply.text("selectors");
    reply.array(selectors.len());
    for selector in selectors {
        reply.map(3);
        write_selector(selector, reply);
    }
    Ok(())
}

fn write_selector(selector: &Selector, reply: &mut Reply<'_>) {
    let rules = [selector.command_rules(), selector.key_rules(), selector.channel_rules()];
    for (field, rules) in ["commands", "keys", "channels"].into_iter().zip(rules) {
        reply.text(field);
        reply.bulk(&rules.join(&b' '));
    }
}

/// `ACL LIST` and `ACL USERS`
pub(super) fn list(call: Context<'_, '_, '_>, describe: fn(&node_acl::User) -> Vec<u8>) -> Done {
    let users = call.server().users.all();
    call.reply.array(users.len());
    users.iter().for_each(|user| call.reply.bulk(&describe(user)));
    Ok(())
}

/// `ACL WHOAMI`
pub(super) fn whoami(call: Context<'_, '_, '_>) -> Done {
    call.reply.bulk_or_null(call.session.login.user().map(|user| user.name().as_bytes()));
    Ok(())
}

/// `ACL CAT [category]`
pub(super) fn cat(call: Context<'_, '_, '_>) -> Done {
    let names: Vec<_> = match (call.args.get(2), call.args.len()) {
        (None, _) => Categories::ALL.words().collect(),
        (Some(word), 3) => {
            let category =
                Categories::from_word(word).ok_or_else(|| format!("ERR Unknown category '{}'", utf8(word)))?;
            TABLE.iter().filter(|row| row.categories().contains(category)).map(|row| row.name).collect()
        }
        _ => return Err(Failure::too_many_arguments(call.args)),
    };
    call.reply.array(names.len());
    names.iter().for_each(|name| call.reply.text(name));
    Ok(())
}

/// `ACL DRYRUN username command [arg …]`
pub(super) fn dryrun(call: Context<'_, '_, '_>) -> Done {
    let (name, args) = (&call.args[2], call.args.from(3));
    let user = call.server().users.get(name).ok_or_else(|| format!("ERR User '{}' not found", utf8(name)))?;
    let command = command_table::resolve(args).map_err(|rejection| match rejection {
        Rejection::WrongArity(command) => format!("ERR wrong number of arguments for '{}' command", command.name),
        _ => format!("ERR Command '{}' not found", utf8(&args[0])),
    })?;
    let request = Request { command, args, database: Database::FIRST };
    match user.check(&request) {
        Ok(()) => call.reply.ok(),
        Err(denial) => call.reply.text(&request.explain(denial, user.name(), true)),
    }
    Ok(())
}

/// `ACL GENPASS [bits]`
pub(super) fn genpass(call: Context<'_, '_, '_>) -> Done {
    if call.args.len() > 3 {
        return Err(Failure::too_many_arguments(call.args));
    }
    let bits = call.args.get(2).map_or(Some(256), number::parse_i64).ok_or(Failure::NOT_AN_INTEGER)?;
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        let what = "the number of bits for the output password";
        return Err(
            format!("ERR ACL GENPASS argument must be {what}, a positive number up to {PASSWORD_BITS_MAX}").into()
        );
    }
    let digits = rand::random_iter::<u8>().map(|byte| b"0123456789abcdef"[usize::from(byte % 16)]);
    call.reply.bulk(&digits.take((bits as usize).div_ceil(4)).collect::<Vec<_>>());
    Ok(())
}

/// `ACL LOG [count | RESET]`
pub(super) fn log(call: Context<'_, '_, '_>) -> Done {
    let (mut log, now, reply) = (call.worker.server.users.log(), call.keyspace.now().wall, call.reply);
    let count = match (call.args.get(2), call.args.len()) {
        (None, _) => 10,
        (Some(word), 3) if is(word, "reset") => {
            log.clear();
            reply.ok();
            return Ok(());
        }
        (Some(word), 3) => number::parse_i64(word).ok_or(Failure::NOT_AN_INTEGER)?.try_into().unwrap_or(0),
        _ => return Err(Failure::too_many_arguments(call.args)),
    };
    reply.array(log.entries().len().min(count));
    for entry in log.entries().take(count) {
        let event = &entry.event;
        reply.map(10);
        reply.text("count");
        reply.integer(entry.count.cast_signed());
        let (reason, context) = (event.reason.name().as_bytes(), event.context.as_bytes());
        for (field, text) in
            [("reason", reason), ("context", context), ("object", &event.object), ("username", &event.user)]
        {
            reply.text(field);
            reply.bulk(text);
        }
        reply.text("age-seconds");
        reply.double(now.since(entry.updated).as_millis() as f64 / 1_000.0);
        reply.text("client-info");
        reply.text(&entry.client);
        let (created, updated) = (entry.created.unix_ms(), entry.updated.unix_ms());
        for (field, number) in
            [("entry-id", entry.id), ("timestamp-created", created), ("timestamp-last-updated", updated)]
        {
            reply.text(field);
            reply.integer(number.cast_signed());
        }
    }
    Ok(())
}

//! XGROUP: creates, moves and removes groups and their consumers.

use node_protocol::resp::{Args, Reply};
use node_store::{
    Edit,
    types::stream::{Group, Position, Stream},
};

use super::{NEW_CONSUMER, change, no_group, now_ms, parse_bound, parse_id, unknown_options};
use crate::{Call, CommandError, Done, integer, members::is};

const NO_KEY: CommandError = CommandError::Other(
    "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to \
     create an empty stream automatically.",
);

/// `XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]`
pub(crate) fn create(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, group) = (call.args, Group(call.args.get(3).unwrap_or_default()));
    let (may_create, read) = parse_options(args, true)?;
    let is_created = change(call, 2, |edit, _, events| {
        let stream = Stream(edit.view());
        if !stream.exists() && !may_create {
            return Err(NO_KEY);
        }
        if args.len() > 8 {
            return Err(unknown_options(args));
        }
        let position =
            if &args[4] == b"$" { Position::at_end(edit, read) } else { Position::after(parse_id(&args[4])?, read) };
        let is_new = !group.exists(stream);
        if is_new {
            group.create(edit, &position);
            events.push("xgroup-create");
        }
        Ok(is_new)
    })?;
    if is_created {
        call.reply.ok()
    } else {
        call.reply.error("BUSYGROUP Consumer Group name already exists")
    }
    Ok(())
}

/// `XGROUP SETID key group id|$ [ENTRIESREAD count]`
pub(crate) fn setid(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, (_, read)) = (call.args, parse_options(call.args, false)?);
    change_group(call, "xgroup-setid", |edit, group, reply| {
        let position = match &args[4] {
            _ if args.len() > 7 => return Err(unknown_options(args)),
            b"$" => Position::at_end(edit, read),
            id => Position::after(parse_bound(id, 0)?, read),
        };
        group.reset(edit, &position);
        reply.ok();
        Ok(true)
    })
}

/// `XGROUP DESTROY key group`
pub(crate) fn destroy(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let is_destroyed = change(call, 2, |edit, _, events| {
        let (stream, group) = (Some(Stream(edit.view())).filter(|it| it.exists()).ok_or(NO_KEY)?, Group(&args[3]));
        let exists = group.exists(stream);
        if exists {
            group.destroy(edit);
            events.push("xgroup-destroy");
        }
        Ok(exists)
    })?;
    call.reply.integer(is_destroyed.into());
    Ok(())
}

/// `XGROUP CREATECONSUMER key group consumer`
pub(crate) fn createconsumer(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now_ms) = (call.args, now_ms(call));
    change_group(call, NEW_CONSUMER, |edit, group, reply| {
        let is_absent = !group.has_consumer(Stream(edit.view()), &args[4]);
        let is_new = is_absent && group.note_consumer(edit, &args[4], now_ms, false);
        reply.integer(is_new.into());
        Ok(is_new)
    })
}

/// `XGROUP DELCONSUMER key group consumer`
pub(crate) fn delconsumer(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    change_group(call, "xgroup-delconsumer", |edit, group, reply| {
        let pending = group.remove_consumer(edit, &args[4]);
        reply.count(pending.unwrap_or(0));
        Ok(pending.is_some())
    })
}

/// Changes a group that has to exist. `act` replies, and returns whether the event has happened.
fn change_group(
    call: &mut Call<'_, '_, '_>,
    event: &'static str,
    act: impl FnOnce(&mut Edit<'_>, Group<'_>, &mut Reply<'_>) -> Result<bool, CommandError>,
) -> Done {
    let args = call.args;
    change(call, 2, |edit, reply, events| match (Stream(edit.view()), Group(&args[3])) {
        (stream, _) if !stream.exists() => Err(NO_KEY),
        (stream, group) if group.exists(stream) => {
            act(edit, group, reply).map(|has_happened| events.extend(has_happened.then_some(event)))
        }
        (_, group) => {
            no_group(reply, &args[2], group);
            Ok(())
        }
    })
}

/// Returns whether MKSTREAM is given, and the count of ENTRIESREAD.
fn parse_options(args: Args<'_>, is_creation: bool) -> Result<(bool, Option<u64>), CommandError> {
    let (mut options, mut may_create, mut read) = (args.from(5).iter(), false, None);
    while let Some(option) = options.next() {
        if is_creation && is(option, "mkstream") {
            may_create = true;
            continue;
        }
        let count = options.next().filter(|_| is(option, "entriesread")).ok_or_else(|| unknown_options(args))?;
        read = match integer(count)? {
            ..-1 => return Err(CommandError::Other("value for ENTRIESREAD must be positive or -1")),
            count => count.try_into().ok(),
        };
    }
    Ok((may_create, read))
}

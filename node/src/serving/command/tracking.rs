//! CLIENT TRACKING, CACHING, TRACKINGINFO and GETREDIR: how a client learns that its copies are out of date.

use std::collections::BTreeSet;

use node_protocol::{number, resp::Args};

use super::{
    Context, Done, Failure,
    words::{is, is_yes, utf8},
};
use crate::parts::tracking::Mode;

/// The options of CLIENT TRACKING.
#[derive(Default)]
struct Options {
    redirect: Option<u64>,
    prefixes: Vec<Vec<u8>>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
}

impl Options {
    fn parse(call: &Context<'_, '_, '_>, args: Args<'_>) -> Result<Self, Failure> {
        let (mut options, mut words) = (Self::default(), args.iter());
        while let Some(word) = words.next() {
            match word.to_ascii_lowercase().as_slice() {
                b"bcast" => options.broadcast = true,
                b"optin" => options.opt_in = true,
                b"optout" => options.opt_out = true,
                b"noloop" => options.no_loop = true,
                b"prefix" => options.prefixes.push(words.next().ok_or(Failure::SYNTAX)?.to_vec()),
                b"redirect" => {
                    let client = words.next().ok_or(Failure::SYNTAX)?;
                    if options.redirect.is_some() {
                        return Err(Failure::text("ERR A client can only redirect to a single other client"));
                    }
                    options.redirect = Some(receiver(call, client)?);
                }
                _ => return Err(Failure::SYNTAX),
            }
        }
        Ok(options)
    }
}

/// Returns the client that shall get the messages of this one.
fn receiver(call: &Context<'_, '_, '_>, text: &[u8]) -> Result<u64, Failure> {
    let id = number::parse_i64(text).ok_or(Failure::NOT_AN_INTEGER)?;
    let client = u64::try_from(id).ok().and_then(|id| call.server().clients.find(id));
    let client = client.ok_or(Failure::text("ERR The client ID you want redirect to does not exist"))?;

    Ok(client.id)
}

/// `CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`
pub(super) fn tracking(call: Context<'_, '_, '_>) -> Done {
    let options = Options::parse(&call, call.args.from(3))?;
    let mode = if is(&call.args[2], "on") {
        Some(Mode { is_relayed: call.session.proxied.is_some(), ..merge(call.session.tracking.as_deref(), options)? })
    } else if is(&call.args[2], "off") {
        None
    } else {
        return Err(Failure::SYNTAX);
    };
    call.server().tracking.set(call.session.client.id, mode.clone(), &call.server().store);
    call.session.tracking = mode.map(Box::new);
    call.session.caching = None;
    call.reply.ok();
    Ok(())
}

/// Combines the options with the present mode.
fn merge(present: Option<&Mode>, options: Options) -> Result<Mode, Failure> {
    let Options { redirect, prefixes, broadcast, opt_in, opt_out, no_loop } = options;
    if !broadcast && !prefixes.is_empty() {
        return Err(Failure::text("ERR PREFIX option requires BCAST mode to be enabled"));
    }
    if present.is_some_and(|mode| mode.prefixes.is_some() != broadcast) {
        return Err(Failure::text(
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it \
             with a different mode.",
        ));
    }
    if broadcast && (opt_in || opt_out) {
        return Err(Failure::text("ERR OPTIN and OPTOUT are not compatible with BCAST"));
    }
    if opt_in && opt_out {
        return Err(Failure::text("ERR You can't specify both OPTIN mode and OPTOUT mode"));
    }
    if present.is_some_and(|mode| opt_in && mode.opt_out || opt_out && mode.opt_in) {
        return Err(Failure::text(
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it \
             with a different mode.",
        ));
    }
    let before = present.and_then(|mode| mode.prefixes.clone());
    let prefixes = broadcast.then(|| add(before.unwrap_or_default(), prefixes)).transpose()?;
    Ok(Mode { redirect, prefixes, opt_in, opt_out, no_loop, is_relayed: false })
}

/// Adds prefixes, none of which may overlap with another one. Without any, the client follows all keys.
fn add(mut known: BTreeSet<Vec<u8>>, mut new: Vec<Vec<u8>>) -> Result<BTreeSet<Vec<u8>>, Failure> {
    if new.is_empty() {
        new.push(Vec::new());
    }
    let overlap = |one: &[u8], other: &[u8]| one.starts_with(other) || other.starts_with(one);
    let refused = |one: &[u8], what: &str, other: &[u8]| -> Failure {
        let (one, other) = (utf8(one), utf8(other));
        format!("ERR Prefix '{one}' overlaps with {what} '{other}'. Prefixes for a single client must not overlap.")
            .into()
    };
    for (index, prefix) in new.iter().enumerate() {
        if let Some(other) = known.iter().find(|other| overlap(prefix, other) && *other != prefix) {
            return Err(refused(prefix, "an existing prefix", other));
        }
        if let Some(other) = new[index + 1..].iter().find(|other| overlap(prefix, other)) {
            return Err(refused(prefix, "another provided prefix", other));
        }
    }
    known.extend(new);
    Ok(known)
}

/// `CLIENT CACHING YES|NO`
pub(super) fn caching(call: Context<'_, '_, '_>) -> Done {
    let mode = call.session.tracking.as_deref().ok_or(Failure::text(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    ))?;
    let (opt_in, opt_out) = (mode.opt_in, mode.opt_out);
    let yes = is_yes(&call.args[2]).ok_or(Failure::SYNTAX)?;
    match yes {
        true if !opt_in => {
            Err(Failure::text("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."))
        }
        false if !opt_out => {
            Err(Failure::text("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."))
        }
        _ => {
            call.session.caching = Some(yes);
            call.reply.ok();
            Ok(())
        }
    }
}

/// `CLIENT TRACKINGINFO`
pub(super) fn trackinginfo(call: Context<'_, '_, '_>) -> Done {
    let (mode, reply) = (call.session.tracking.as_deref(), call.reply);
    let mut flags = vec![if mode.is_some() { "on" } else { "off" }];
    if let Some(mode) = mode {
        let broken = mode.redirect.is_some_and(|client| call.worker.server.clients.find(client).is_none());
        let caching = call.session.caching;
        for (is_set, flag) in [
            (mode.prefixes.is_some(), "bcast"),
            (mode.opt_in, "optin"),
            (mode.opt_in && caching == Some(true), "caching-yes"),
            (mode.opt_out, "optout"),
            (mode.opt_out && caching == Some(false), "caching-no"),
            (mode.no_loop, "noloop"),
            (broken, "broken_redirect"),
        ] {
            if is_set {
                flags.push(flag);
            }
        }
    }
    reply.map(3);
    reply.text("flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.text(flag));
    reply.text("redirect");
    reply.integer(redirect(mode));
    reply.text("prefixes");
    let prefixes: Vec<_> = mode.iter().flat_map(|mode| &mode.prefixes).flatten().collect();
    reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| reply.bulk(prefix));
    Ok(())
}

/// `CLIENT GETREDIR`
pub(super) fn getredir(call: Context<'_, '_, '_>) -> Done {
    call.reply.integer(redirect(call.session.tracking.as_deref()));
    Ok(())
}

/// Returns the client that gets the messages: 0 for the client itself, -1 if it does not track.
fn redirect(mode: Option<&Mode>) -> i64 {
    mode.map_or(-1, |mode| mode.redirect.map_or(0, u64::cast_signed))
}

//! REGION ADD, REMOVE, PAUSE, RESUME and LIMIT: change the other regions and the links with them at run time.

use clock::RegionId;
use config::{PeerAddress, RegionName, Size};
use node_cluster::{LinkOrders, Paused, Peer, RegionChange};
use node_protocol::{number, resp::Args};

use crate::{
    limits::LINK_RATE_MIN,
    parts::{failure::Failure, regions::OperatorRequest},
    server::{Server, links::Links},
    serving::command::{Context, Done, words::utf8},
};

/// `REGION ADD name id [host:port …]`. Adds a region whose gateways have these addresses, or changes the addresses of a
/// known region. OK means that the change is under way; `REGION STATUS` shows when it is done.
pub(in crate::serving::command) fn add(call: Context<'_, '_, '_>) -> Done {
    let server = call.server();
    can_change(server)?;
    let mut peer = peer(call.args)?;
    if peer.id == server.config.region.id || peer.name == server.config.region.name.as_str() {
        return Err(Failure::text("ERR that is this region"));
    }
    let others = server.regions.all();
    if let Some(other) = others.iter().find(|other| (other.id == peer.id) != (other.name == peer.name)) {
        return Err(format!("ERR region {} is already named '{}'", other.id, other.name).into());
    }
    if let Some(known) = others.iter().find(|other| other.id == peer.id) {
        peer.orders.clone_from(&known.orders);
    }
    want(call, OperatorRequest::Change(RegionChange::Add(peer)))
}

/// `REGION PAUSE name [by]`. Stops sending to and receiving from a region until RESUME. The region stays one of the
/// other regions: the writes that it misses are kept for it.
pub(in crate::serving::command) fn pause(call: Context<'_, '_, '_>) -> Done {
    let by = match call.args.get(3) {
        Some(by) if call.args.len() == 4 => utf8(by).to_string(),
        None => format!("REGION PAUSE from {}", call.session.client.address),
        _ => return Err(Failure::SYNTAX),
    };
    let since = call.keyspace.now().wall;
    order(call, |orders| orders.paused = Some(Paused { since, by }))
}

/// `REGION RESUME name`. Ends a pause.
pub(in crate::serving::command) fn resume(call: Context<'_, '_, '_>) -> Done {
    order(call, |orders| orders.paused = None)
}

/// `REGION LIMIT name bytes-per-second`. Limits the rate at which this region sends to another; 0 removes the limit.
pub(in crate::serving::command) fn limit(call: Context<'_, '_, '_>) -> Done {
    let text = utf8(&call.args[3]);
    let rate = text.parse::<Size>().map_err(|error| Failure::from(format!("ERR {error}")))?.as_u64();
    if (1..LINK_RATE_MIN).contains(&rate) {
        return Err(format!("ERR the lowest limit is {LINK_RATE_MIN} bytes per second; 0 removes the limit").into());
    }
    order(call, |orders| orders.bytes_per_second = (rate > 0).then_some(rate))
}

/// Changes the orders for the links with the region that the command names.
fn order(call: Context<'_, '_, '_>, change: impl FnOnce(&mut LinkOrders)) -> Done {
    let server = call.server();
    can_change(server)?;
    let (name, others) = (utf8(&call.args[2]), server.regions.all());
    let peer = others.iter().find(|peer| peer.name == name);
    let peer = peer.ok_or_else(|| Failure::from(format!("ERR no such region '{name}'")))?;
    let wish = server.regions.order(peer, change);
    want(call, wish)
}

/// `REGION REMOVE name`. Removes a region. Its links end, and this region no longer keeps tombstones for it. If it
/// returns, it counts as a new region.
pub(in crate::serving::command) fn remove(call: Context<'_, '_, '_>) -> Done {
    let server = call.server();
    can_change(server)?;
    if server.cluster.is_replica() {
        return Err(Failure::text("ERR ask a primary: a replica does not know the incarnations of other regions"));
    }
    let (name, others) = (utf8(&call.args[2]), server.regions.all());
    let Some(peer) = others.iter().find(|peer| peer.name == name) else {
        return Err(format!("ERR no such region '{name}'").into());
    };
    let (region, last) = (peer.id, server.store.matrix().youngest(peer.id));
    want(call, OperatorRequest::Change(RegionChange::Remove { region, last }))
}

/// Requests a change, and replies that it is under way.
pub(super) fn want(call: Context<'_, '_, '_>, wish: OperatorRequest) -> Done {
    call.server().regions.want(wish).map_err(|busy| Failure::from(format!("ERR {busy}")))?;
    call.reply.ok();
    Ok(())
}

/// Checks that this node can have links, and a directory in which to persist the change.
pub(super) fn can_change(server: &Server) -> Result<(), Failure> {
    if !Links::are_possible(server) {
        return Err(Failure::text("ERR this node has no gateway, add [gateway] to its file and reload it"));
    }
    if server.config.node.dir.is_none() {
        return Err(Failure::text(
            "ERR this node has no state directory in which to save other regions, see dir in its file",
        ));
    }
    Ok(())
}

fn peer(args: Args<'_>) -> Result<Peer, Failure> {
    let name: RegionName = utf8(&args[2]).parse().map_err(|error| Failure::from(format!("ERR {error}")))?;
    let id = number::parse_i64(&args[3]).and_then(|id| RegionId::new(u8::try_from(id).ok()?).ok());
    let id = id.ok_or(Failure::text("ERR the id of a region is a number from 1 to 63"))?;
    let addr = |text: &[u8]| {
        let addr: Result<PeerAddress, _> = utf8(text).parse();
        addr.map(|addr| addr.to_string()).map_err(|error| Failure::from(format!("ERR {error}")))
    };
    let addrs = (4..args.len()).map(|at| addr(&args[at])).collect::<Result<_, _>>()?;
    Ok(Peer::new(name.as_str(), id, addrs))
}

//! Runs the clients of the shared load ([`scenario::load`]) against real processes.

use std::{cell::RefCell, time::Duration};

use futures_util::future::join_all;
use node_protocol::{
    resp::Value,
    slot::{SlotRange, SlotSet},
};
use scenario::{
    History,
    history::RegionIndex,
    limits::OPERATIONS_MAX,
    load::{
        Door, Failure, Node, Reply, Request, Route, {self},
    },
};
use tokio::time;

use super::{
    client::{Client, text},
    limits,
    run::Run,
    subscriber::Subscriber,
    tracking::Tracking,
};

/// Runs all clients until the load is over.
pub(super) async fn drive(run: &Run<'_>) {
    let load = &run.scenario.load;
    let has_clients = |place: &RegionIndex| load.has_clients(&run.plan.regions[usize::from(place.0)].name);
    let regions = u8::try_from(run.plan.regions.len()).expect("limits::REGIONS fits");
    let seats = load.seats::<Sockets<'_>>(run.places().into_iter().filter(has_clients));
    let client = |seat| load::Client::new(Sockets::new(run), load, run.seed, seat, regions).run();
    join_all(seats.into_iter().map(client)).await;
}

/// Returns the hash tag of the keys with this number.
pub(super) fn tag(number: u32) -> String {
    number.to_string()
}

/// The connections of one client.
struct Sockets<'a> {
    run: &'a Run<'a>,
    regions: Vec<Ways>,
    tracking: Option<Tracking>,
    subscriber: Subscriber,
}

/// The ways into a region.
struct Ways {
    primaries: Client,
    copies: Client,
    proxies: Option<Client>,
}

impl<'a> Sockets<'a> {
    fn new(run: &'a Run<'a>) -> Self {
        let regions = run.plan.regions.iter().map(|region| {
            let nodes: Vec<_> = region.nodes.iter().map(|node| node.redis).collect();
            let proxies = region.nodes.iter().map(|node| node.proxy).collect::<Option<_>>().map(Client::new);
            Ways { primaries: Client::new(nodes.clone()), copies: Client::of_replicas(nodes), proxies }
        });
        Self { run, regions: regions.collect(), tracking: None, subscriber: Subscriber::default() }
    }
}

impl Door for Sockets<'_> {
    const HAS_SERVERS: bool = true;

    fn now(&self) -> Duration {
        self.run.now()
    }

    fn is_over(&self) -> bool {
        if self.run.history.borrow().operations.len() >= OPERATIONS_MAX && !self.run.is_over.replace(true) {
            self.run.say(operator::terminal::Style::Warn, "the load ends early: there is no room for more operations");
        }
        self.run.is_over.get()
    }

    fn tag(&self, number: u32) -> String {
        tag(number)
    }

    fn history(&self) -> &RefCell<History> {
        &self.run.history
    }

    async fn pause(&mut self, time: Duration) {
        time::sleep(time).await;
    }

    async fn send(&mut self, request: Request) -> Result<Reply, Failure> {
        let (region, Request { key, commands, .. }) = (usize::from(request.region.0), &request);
        let (nodes, ways) = (&self.run.plan.regions[region].nodes, &mut self.regions[region]);
        let client = match (request.route, &mut ways.proxies) {
            (Route::Node(node), _) => {
                let (client, address) = (&mut ways.primaries, nodes[node.0 as usize].redis);
                let before = if request.is_flush() { owned(client, address).await } else { None };
                let value = client.run_at(address, key.database, commands).await?;
                let after = if before.is_some() { owned(client, address).await } else { None };
                return Ok(Reply { value, node, flushed: before.filter(|before| Some(before) == after.as_ref()) });
            }
            (Route::Tracking(node), _) => {
                let (tracking, value) =
                    Tracking::read(nodes[node.0 as usize].redis, key.database, &commands[0]).await?;
                self.tracking = Some(tracking);
                return Ok(Reply { value, node, flushed: None });
            }
            (Route::Proxy, Some(proxies)) => proxies,
            (Route::AnyCopy, _) => &mut ways.copies,
            (Route::Primary | Route::Proxy, _) => &mut ways.primaries,
        };
        let reply = client.run(*key, commands).await?;
        let node = nodes.iter().position(|node| node.redis == reply.node || node.proxy == Some(reply.node));
        let node = node.ok_or_else(|| Failure::Unknown(format!("{} is no node of the region", reply.node)))?;
        Ok(Reply { value: reply.value, node: Node(node as u64), flushed: None })
    }

    async fn is_told(&mut self, name: &str) -> Option<bool> {
        self.tracking.take()?.wait_until_told(name).await
    }

    async fn hear(&mut self, region: RegionIndex, channel: &str) -> Option<String> {
        let run = self.run;
        let nodes: Vec<_> = run.plan.regions[usize::from(region.0)].nodes.iter().map(|node| node.redis).collect();
        let ended = async {
            while !run.is_over.get() {
                time::sleep(limits::WATCH_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            () = ended => None,
            message = self.subscriber.next(&nodes, channel) => message,
        }
    }
}

/// Returns the slots that a node owns; `None` while any of them moves, or if the node does not say.
async fn owned(client: &mut Client, node: std::net::SocketAddr) -> Option<SlotSet> {
    match client.ask_at(node, 0, &["CLUSTER", "NODES"]).await {
        Ok(reply) => own_slots(&reply),
        Err(Failure::Refused(error)) if error.contains("cluster support disabled") => Some(SlotSet::all()),
        Err(_) => None,
    }
}

fn own_slots(nodes: &Value) -> Option<SlotSet> {
    let nodes = text(nodes)?;
    let own = nodes.lines().find(|line| line.contains("myself"))?;
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        SlotRange::new(first.parse().ok()?..last.parse::<u16>().ok()? + 1)
    };
    // The mark of a moving slot is no range.
    own.split(' ').skip(8).map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::{Value, own_slots};

    #[test]
    fn the_slots_of_a_node_are_known_unless_one_moves() {
        let count = |slots: &str| {
            let nodes =
                format!("b :2@2 master - 0 0 1 connected 11-20\na :1@1 myself,master - 0 0 1 connected {slots}\n");
            own_slots(&Value::Bulk(nodes.into())).map(|slots| slots.len())
        };
        assert_eq!(count("0-9 30"), Some(11));
        assert_eq!(count("0-9 [7->-b]"), None);
    }
}

//! What happens to three regions between two deeds.

use node_store::{Claim, Feed, Intake, Sabotage, Store};

use crate::support::{
    at_ms,
    nodes::{Link, WATCHED, forget_early, node, replica_of, send_all, settle, settle_and_ask, tend},
    origin, region,
};

/// Regions are named by their index. The first two have clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Nothing,
    /// One region sends everything to another.
    Send(usize, usize),
    /// All regions exchange everything, and forget what all have seen.
    Settle,
    ForgetEarly(usize),
    /// Brief values expire, and are dropped.
    Wait,
    /// The first region sends everything to the second, while that has no room and may evict nothing.
    Full,
    /// The replica of the second region takes over, with all that its primary has.
    Failover,
    /// The second region starts again from a snapshot.
    Restart,
    /// The third region starts empty, and copies the second.
    Join,
}

impl Event {
    pub(super) const ALL: [Self; 12] = [
        Self::Nothing,
        Self::Send(0, 1),
        Self::Send(1, 0),
        Self::Send(1, 2),
        Self::Settle,
        Self::ForgetEarly(0),
        Self::ForgetEarly(1),
        Self::Wait,
        Self::Full,
        Self::Failover,
        Self::Restart,
        Self::Join,
    ];
}

/// Enough for the first writes of all keys. The log drops those later, so feeds also have to scan.
const LOG_RECORDS: usize = 8_192;

pub(super) struct Regions {
    pub(super) stores: [Store; 3],
    pub(super) ms: u64,
    broken: Option<Sabotage>,
    incarnations: u16,
}

impl Regions {
    /// Returns regions that all have what `fill` writes to the first.
    pub(super) fn new(broken: Option<Sabotage>, fill: impl FnOnce(&Store, u64)) -> Self {
        let stores = [1, 2, 3].map(|id| node(id, 3, LOG_RECORDS));
        stores.iter().for_each(|store| broken.into_iter().for_each(|rule| store.settings().sabotage(rule)));
        fill(&stores[0], 1);
        settle(&stores.each_ref(), 2);
        Self { stores, ms: 100, broken, incarnations: 0 }
    }

    pub(super) fn undergo(&mut self, event: Event) {
        let (stores, ms) = (&self.stores, self.ms + 20);
        match event {
            Event::Nothing => {}
            Event::Send(from, to) => Link::new(&stores[from], &stores[to], ms).flow(ms),
            Event::Settle => settle(&stores.each_ref(), ms),
            Event::ForgetEarly(index) => forget_early(&stores[index], ms),
            Event::Wait => {
                self.ms += 20_000;
                stores.iter().for_each(|store| tend(store, self.ms));
            }
            Event::Full => {
                stores[1].settings().set_limits(1 << 40, 1);
                Link::new(&stores[0], &stores[1], ms).flow(ms);
                stores[1].settings().set_max_memory(0);
            }
            Event::Failover | Event::Restart => {
                let copy = replica_of(&stores[1]);
                let mut link = Link::new(&stores[1], &copy, ms);
                if event == Event::Restart {
                    let all = node_protocol::slot::SlotSet::all;
                    (link.feed, link.intake) = (Feed::of_snapshot(&stores[1], all()), Intake::of_slots(all()));
                }
                link.flow(ms);
                drop(link);
                if event == Event::Failover {
                    copy.settings().set_frontier(stores[1].settings().frontier());
                }
                self.succeed(1, copy, ms + 1);
            }
            Event::Join => {
                self.succeed(2, node(3, 3, LOG_RECORDS), ms);
                send_all(&self.stores[1], &self.stores[2], ms + 1);
            }
        }
        self.ms += 100;
    }

    /// Makes a store the primary of a region.
    fn succeed(&mut self, index: usize, store: Store, ms: u64) {
        self.incarnations += 1;
        let (id, birth) = (index as u8 + 1, at_ms(ms).wall);
        for peer in (1..=3).filter(|peer| *peer != id) {
            store.update_matrix(|matrix| matrix.set_member(region(peer), true));
        }
        store.begin_incarnation(origin(id, self.incarnations), birth, birth);
        self.broken.inspect(|rule| store.settings().sabotage(*rule));
        for other in self.stores.iter().filter(|other| other.origin().region() != region(id)) {
            other.update_matrix(|matrix| matrix.announce(store.origin(), birth, &Claim::all()));
        }
        self.stores[index] = store;
    }

    /// Lets all links work until brief values have expired.
    pub(super) fn come_to_rest(&mut self) {
        self.ms = settle_and_ask(&self.stores.each_ref(), self.ms);
        // A copy of each region shows what it holds of the watched key.
        for store in self.stores.iter().filter(|_| WATCHED.is_some()) {
            Link::new(store, &replica_of(store), self.ms).flow(self.ms);
        }
    }
}

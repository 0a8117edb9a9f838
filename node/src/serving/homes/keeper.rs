//! The worker for homes. It has no connections. It dials the lines of this node, serves those of other regions, and
//! takes the steps that the [table](node_cluster::homes::Table) calls for.

use std::{cell::RefCell, collections::BTreeMap, io, pin::pin, rc::Rc, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use geo_link::line::OPENING;
use node_cluster::{
    Peer,
    homes::{Charter, Errand, ErrandFrame, Home, HomeChange, Keys, Outcome, Standing, Table, Title},
};
use node_protocol::{
    resp::{ArgsBuf, Value, value::Decoder},
    slot::{SlotRange, SlotSet},
};
use tokio::{
    io::AsyncWriteExt,
    sync::watch,
    task::{AbortHandle, JoinSet, yield_now},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    limits::{
        ARRIVAL_MAX, ARRIVALS_MAX, HOME_TEND_INTERVAL, LINE_ERRANDS_MAX, LINE_PATIENCE, LINE_REDIAL, LINE_REDIAL_OLDER,
        LINE_SILENCE_MAX, LINES_MAX,
    },
    parts::{
        homes::{
            Caller, Way,
            line::{Ended, Line, Outbox},
        },
        regions::OperatorRequest,
    },
    server::links::Links,
    serving::{proxy::encode, worker::Worker},
};

impl Worker {
    /// Does the work for homes until the node stops.
    pub(in crate::serving) async fn keep_homes(self: Rc<Self>) -> io::Result<()> {
        let mut callers = self.server.homes.take_callers().ok_or(io::ErrorKind::AlreadyExists)?;
        let (mut served, mut dialled, mut dialling) = (JoinSet::new(), JoinSet::new(), Vec::new());
        let (changed, mut steps) = (watch::Sender::new(()), JoinSet::new());
        // Each may wait for long, and none for another.
        steps.spawn_local(self.clone().after_each(changed.subscribe(), Self::fill));
        steps.spawn_local(self.clone().after_each(changed.subscribe(), Self::agree));
        steps.spawn_local(self.clone().after_each(changed.subscribe(), Self::catch_up));
        loop {
            tokio::select! {
                () = self.server.stopping.cancelled() => break,
                () = self.server.homes.changed.notified() => {
                    self.follow_table(&mut dialled, &mut dialling).await;
                    changed.send_replace(());
                }
                Some(caller) = callers.recv() => if served.len() < LINES_MAX {
                    served.spawn_local(self.clone().serve_line(caller));
                },
                Some(Err(panic)) = steps.join_next() => return Err(panic.into()),
                Some(_) = served.join_next() => {}
                Some(_) = dialled.join_next() => {}
            }
        }
        _ = timeout(LINE_SILENCE_MAX, async { while served.join_next().await.is_some() {} }).await;
        Ok(())
    }

    async fn after_each(self: Rc<Self>, mut changes: watch::Receiver<()>, step: impl AsyncFn(&Self)) {
        while changes.changed().await.is_ok() {
            step(&self).await;
        }
    }

    /// Puts the present table in force, and dials the regions that it needs.
    async fn follow_table(self: &Rc<Self>, tasks: &mut JoinSet<!>, dialling: &mut Vec<(Peer, AbortHandle)>) {
        let (server, homes) = (&self.server, &self.server.homes);
        let (table, former) = (homes.table().clone(), homes.in_force.load_full());
        let peers = if table.is_some() { server.regions.all() } else { Arc::default() };
        for (peer, task) in dialling.extract_if(.., |(peer, _)| !peers.contains(peer)) {
            task.abort();
            homes.set_way(&peer.name, None);
        }
        for peer in peers.iter() {
            if !dialling.iter().any(|(known, _)| known == peer) {
                dialling.push((peer.clone(), tasks.spawn_local(self.clone().dial_line(peer.clone()))));
            }
        }
        if table.as_ref().map(Arc::as_ptr) == former.as_ref().map(Arc::as_ptr) {
            return;
        }
        if !deposing(table.as_deref()).eq(deposing(former.as_deref())) {
            server.apply_prefixes(None);
        }
        server.until_turns_passed().await;
        homes.in_force.store(table);
    }

    /// Keeps a line to a region.
    async fn dial_line(self: Rc<Self>, peer: Peer) -> ! {
        let (homes, now) = (&self.server.homes, || self.server.clock.now().monotonic);
        let close = |since, why: &str| homes.set_way(&peer.name, Some(Way::Closed(since, why.to_owned())));
        if peer.orders.paused.is_some() {
            close(Duration::ZERO, "the links with it are paused");
            std::future::pending::<!>().await;
        }
        let (mut since, mut pause) = (now(), LINE_REDIAL[0]);
        close(since, "the connection is being made");
        loop {
            let ended = self.use_line(&peer).await;
            if matches!(homes.way_to(&peer.name), Some(Way::Open(_))) {
                // After silence, clients have waited for long enough.
                let spent = if matches!(ended, Ok(Ended::Silent)) { LINE_PATIENCE } else { Duration::ZERO };
                (since, pause) = (now().saturating_sub(spent), LINE_REDIAL[0]);
                tracing::warn!(
                    to = peer.name,
                    reason = ended.as_ref().ok().map(tracing::field::display),
                    "line is down"
                );
            }
            close(since, &ended.as_ref().map_or_else(Clone::clone, ToString::to_string));
            if matches!(ended, Ok(Ended::Older)) {
                self.hear(&peer, Charter::default());
                sleep(LINE_REDIAL_OLDER).await;
            }
            sleep(pause).await;
            pause = LINE_REDIAL[1].min(pause * 2);
        }
    }

    /// Dials a line, and offers it to clients until it ends.
    async fn use_line(&self, peer: &Peer) -> Result<Ended, String> {
        let mut stream = Links::dial(&self.server, peer).await?;
        stream.write_all(&OPENING).await.map_err(|error| error.to_string())?;
        let (line, leaving) = (Ending(Line::new()), CancellationToken::new());
        let receive = |frame| match frame {
            ErrandFrame::Charter(charter) => {
                self.hear(peer, charter);
                self.server.homes.set_way(&peer.name, Some(Way::Open(line.0.clone())));
            }
            ErrandFrame::Outcome(number, outcome) => line.0.finish(number, outcome),
            ErrandFrame::Leaving => leaving.cancel(),
            _ => {}
        };
        let drained = async {
            leaving.cancelled().await;
            line.0.drain().await;
        };
        tokio::select! {
            ended = line.0.outbox.pump(stream, receive) => Ok(ended),
            () = drained => Ok(Ended::Closed),
        }
    }

    fn hear(&self, peer: &Peer, charter: Charter) {
        let (homes, charter) = (&self.server.homes, Some(Arc::new(charter)));
        if homes.facts().peers.get(&peer.name).is_some_and(|heard| *heard != charter) {
            homes.change(|facts| _ = facts.peers.entry(peer.name.clone()).and_modify(|heard| *heard = charter));
        }
    }

    /// Carries out the errands of a line until it ends. Those that have begun go on, except for their waits.
    async fn serve_line(self: Rc<Self>, (from, stream): Caller) {
        let is_welcome =
            || self.server.regions.all().iter().any(|peer| peer.name == from && peer.orders.paused.is_none());
        if !is_welcome() || !self.server.cluster.map().is_founded() || self.server.ending.is_cancelled() {
            return;
        }
        let (outbox, ended) = (Rc::new(Outbox::default()), CancellationToken::new());
        let (open, mut visits) = (Rc::new(RefCell::new(BTreeMap::new())), JoinSet::new());
        let receive = |frame| match frame {
            ErrandFrame::Errand(number, _) if outbox.is_full() || visits.len() >= LINE_ERRANDS_MAX => {
                while visits.try_join_next().is_some() {}
                outbox.push(&ErrandFrame::Outcome(number, Outcome::Refused("it has too many requests".to_owned())));
            }
            ErrandFrame::Errand(number, _) if !is_welcome() => {
                outbox.push(&ErrandFrame::Outcome(number, Outcome::Refused("it has paused the links".to_owned())));
            }
            ErrandFrame::Errand(number, errand) => {
                while visits.try_join_next().is_some() {}
                let (worker, unblocked) = (self.clone(), ended.child_token());
                open.borrow_mut().insert(number, unblocked.clone());
                let mut answer = Answer { number, outcome: None, outbox: outbox.clone(), open: open.clone() };
                visits.spawn_local(async move { answer.set(worker.visit(errand, unblocked.cancelled()).await) });
            }
            ErrandFrame::Unblock(number) => open.borrow().get(&number).into_iter().for_each(CancellationToken::cancel),
            _ => {}
        };
        let mut charters = self.server.homes.charter.subscribe();
        let tell = async {
            loop {
                outbox.push(&ErrandFrame::Charter(Charter::clone(&charters.borrow_and_update())));
                _ = charters.changed().await;
            }
        };
        let leave = async {
            tokio::select! {
                () = self.server.ending.cancelled() => {}
                () = self.server.stopping.cancelled() => {}
            }
            outbox.push(&ErrandFrame::Leaving);
            ended.cancel();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = tell => {}
            () = leave => {}
            reason = outbox.pump(stream, receive) => tracing::debug!(from, %reason, "a line has ended"),
        }
        ended.cancel();
        while visits.join_next().await.is_some() {}
    }

    /// Finds out when this node may begin as a home.
    async fn fill(&self) {
        let (server, homes) = (&self.server, &self.server.homes);
        while homes.table().is_some() && !homes.facts().is_filled {
            let (map, cluster) = (server.cluster.map(), &server.cluster);
            let slots = cluster.shard().map(|shard| map.slots(shard));
            let is_filled = match slots.map(|slots| slots.iter().next()) {
                None => false,
                Some(Some(_)) if !cluster.is_replica() => {
                    homes.facts().unheard().next().is_none() && server.links.has_heard_all(server, server.clock.now())
                }
                // Its data comes from a primary of this region.
                Some(slot) => cluster.has_copy() && self.is_filled_at(slot.unwrap_or(SlotRange::ALL.first)).await,
            };
            if is_filled {
                homes.change(|facts| facts.is_filled = true);
            } else {
                sleep(HOME_TEND_INTERVAL).await;
            }
        }
    }

    /// Makes the region agree on the titles that it has heard, and ends the moves that lead here. One node does that.
    async fn agree(&self) {
        let server = &self.server;
        while let Some(table) = server.homes.table().clone() {
            let arriving: Vec<_> = table.all().iter().filter(|home| home.standing == Standing::Arriving).collect();
            if table.news().is_none() && arriving.is_empty() {
                return;
            }
            let map = server.cluster.map();
            let first = map.owner(SlotRange::ALL.first).and_then(|shard| map.shard(shard));
            match table.news() {
                _ if first.is_none_or(|shard| shard.primary != server.cluster.me) => {}
                Some(news) => _ = server.regions.want(OperatorRequest::Homes(news)),
                None => {
                    let outdated = async {
                        while server.homes.table().as_ref().is_some_and(|now| Arc::ptr_eq(now, &table)) {
                            sleep(HOME_TEND_INTERVAL).await;
                        }
                    };
                    tokio::select! {
                        () = self.arrive_all(arriving) => {}
                        () = outdated => continue,
                    }
                }
            }
            sleep(HOME_TEND_INTERVAL).await;
        }
    }

    async fn arrive_all(&self, arriving: Vec<&Home>) {
        let arrivals = stream::iter(arriving).map(|home| self.arrive(home)).buffer_unordered(ARRIVALS_MAX);
        let mut settled = pin!(arrivals.filter_map(std::future::ready).ready_chunks(ARRIVALS_MAX));
        while let Some(titles) = settled.next().await {
            _ = self.server.regions.want(OperatorRequest::Homes(HomeChange::Adopt(titles.into())));
        }
    }

    /// Waits until the last writes of a former home are here, and at the replicas. Returns the title that ends the move.
    async fn arrive(&self, home: &Home) -> Option<(Keys, Title)> {
        let title = home.title.as_ref()?;
        let Way::Open(line) = self.server.homes.way_to(title.from.as_ref()?)? else { return None };
        let (term, database) = (title.term.ntp64().to_string(), home.keys.database.map(|number| number.to_string()));
        let words = ["REGION", "RELEASED", &home.keys.starts_with, &term].into_iter();
        let mut errand = Errand::default();
        encode(
            words.chain(database.iter().flat_map(|it| ["DB", it])).collect::<ArgsBuf>().as_args(),
            &mut errand.requests,
        );
        let token = token_in(line.send(errand.clone()).ok()?.outcome(std::future::pending()).await)?;
        let (all, token, released) = (SlotSet::all(), token.parse().ok()?, self.server.clock.now().wall);
        self.until_reached(&token, &all, ARRIVAL_MAX).await.then_some(())?;
        token_in(self.visit(errand, std::future::pending()).await)?;
        Some((home.keys.clone(), title.settled(released)))
    }

    /// Lets reads stay here again in the slots that have caught up with their homes.
    async fn catch_up(&self) {
        let behind = &self.server.homes.behind;
        while behind.is_any() {
            for (token, slots) in behind.all() {
                if self.until_reached(&token, &slots, Duration::ZERO).await {
                    behind.clear(&token, &slots);
                }
                yield_now().await;
            }
            sleep(HOME_TEND_INTERVAL).await;
        }
    }
}

/// Returns the homes here that undo the writes of other regions.
fn deposing(table: Option<&Table>) -> impl Iterator<Item = &Home> {
    let deposes = |home: &&Home| home.title.as_ref().is_some_and(|title| !title.deposed.is_empty());
    table.into_iter().flat_map(Table::all).filter(|home| home.standing == Standing::Here).filter(deposes)
}

fn token_in(outcome: Outcome) -> Option<String> {
    let Outcome::Done { replies, .. } = outcome else { return None };
    let Value::Bulk(token) = Decoder::default().decode(&replies).ok()?.value? else { return None };
    String::from_utf8(token).ok()
}

/// Ends a line when its task does.
struct Ending(Arc<Line>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// Answers an errand when its task ends, even by a panic.
struct Answer {
    number: u64,
    outcome: Option<Outcome>,
    outbox: Rc<Outbox>,
    open: Rc<RefCell<BTreeMap<u64, CancellationToken>>>,
}

impl Answer {
    fn set(&mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.open.borrow_mut().remove(&self.number);
        let send = |outcome| self.outbox.push(&ErrandFrame::Outcome(self.number, outcome));
        if !self.outcome.take().is_some_and(send) {
            send(Outcome::Uncertain("the node there could not send its reply".to_owned()));
        }
    }
}

//! Takes the run of a client home, and returns the replies once this region has the writes.

use std::{future::pending, time::Duration};

use metrics::{counter, histogram};
use node_cluster::homes::{Errand, Home, Outcome, Standing};
use node_protocol::{
    resp::{Protocol, Reply, Value, value::Decoder},
    slot::SlotSet,
};
use node_store::Token;
use tokio::time::{Instant, sleep};

use super::{
    ASK_HOME,
    run::{Kind, Order},
};
use crate::{
    limits::{FORWARD_PAUSE, HOME_ECHO_MAX, HOME_PATIENCE, LINE_PATIENCE},
    parts::{
        homes::{Way, line::Unsent},
        names,
    },
    serving::{
        command::{Question, UNBLOCKED, stamp},
        session::Session,
        transaction,
        worker::Worker,
    },
};

/// Why orders have no reply.
enum Failed {
    /// Nothing was carried out, and a later attempt may succeed.
    Again(String),
    /// Nothing was carried out.
    Refused(String),
    Uncertain(String),
}

impl Worker {
    /// Carries out the run of a client, and appends the replies in order.
    pub(in crate::serving) async fn forward_home(&self, session: &mut Session, output: &mut Vec<u8>) {
        let Some(mut run) = session.homebound.take() else { return };
        let mut refused_since = None;
        loop {
            let table = self.server.homes.table().clone();
            let home_of = |order: &Order| table.as_ref().and_then(|table| table.of_rule(&order.rule));
            let mut open = run.orders.iter_mut().filter(|order| order.reply.is_none()).peekable();
            let Some(home) = open.peek().map(|first| home_of(first)) else { break };
            // A move may have parted them.
            let way = |home: &'_ Home| (home.region.clone(), home.standing.clone());
            let first = home.map(way);
            let is_alike = |other: Option<&Home>| {
                other.map(std::ptr::from_ref) == home.map(std::ptr::from_ref) || other.map(way) == first
            };
            let mut orders: Vec<_> = open.take_while(|order| is_alike(home_of(order))).collect();
            let began = Instant::now();
            let done = match home {
                Some(home) => self.attempt(session, home, &mut orders).await,
                None => Err(Failed::Refused("the rule for these keys was removed".to_owned())),
            };
            let Err(failed) = done else { continue };
            // A client that has waited for members has all of its patience left.
            refused_since = refused_since.filter(|_| began.elapsed() < HOME_PATIENCE);
            if matches!(failed, Failed::Again(_))
                && refused_since.get_or_insert_with(Instant::now).elapsed() < HOME_PATIENCE
            {
                sleep(FORWARD_PAUSE).await;
                continue;
            }
            for order in orders.into_iter().filter(|order| order.reply.is_none()) {
                order.reply = Some(failed.reply(order, home));
            }
        }
        for order in run.orders.into_iter().filter(|order| order.answers) {
            output.extend(order.reply.unwrap_or_default());
        }
    }

    /// Sends orders once, and gives those a reply that the home has carried out.
    async fn attempt(&self, session: &mut Session, home: &Home, orders: &mut [&mut Order]) -> Result<(), Failed> {
        let (errand, began) = (self.errand(session, orders), Instant::now());
        let (slots, is_away) = (errand.slots.clone(), home.standing == Standing::Away);
        let signal = if let Kind::Blocking(.., signal) = &orders[0].kind { Some(signal.clone()) } else { None };
        let unblocked = async {
            match &signal {
                Some(signal) => signal.until_unblocked().await,
                None => pending().await,
            }
        };
        let outcome = if is_away {
            self.send(home, errand, unblocked).await?
        } else {
            self.visit(Errand { slots: SlotSet::new(), ..errand }, unblocked).await
        };
        let (replies, token) = match outcome {
            Outcome::Done { replies, token } => (replies, token),
            Outcome::Refused(why) => return Err(Failed::Refused(format!("{} refuses: {why}", home.region))),
            Outcome::Uncertain(why) => return Err(Failed::Uncertain(why)),
        };
        if let Ok(token) = token.parse()
            && !self.until_reached(&token, &slots, HOME_ECHO_MAX).await
        {
            self.server.homes.behind.note(&slots, token);
            self.server.homes.changed.notify_one();
        }
        let settled = settle(session, orders, &replies);
        if is_away {
            let done = orders.iter().filter(|order| order.reply.is_some()).count();
            counter!(names::HOME_REQUESTS_TOTAL, "home" => home.region.clone(), "outcome" => "done")
                .increment(done as u64);
        }
        if is_away && signal.is_none() {
            histogram!(names::HOME_ERRAND_SECONDS, "home" => home.region.clone()).record(began.elapsed());
        }
        settled
    }

    async fn send(&self, home: &Home, errand: Errand, unblocked: impl Future<Output = ()>) -> Result<Outcome, Failed> {
        let why = || self.server.state_of(home).1.unwrap_or_default();
        match self.server.homes.way_to(&home.region) {
            Some(Way::Open(line)) => match line.send(errand) {
                Ok(sent) => Ok(sent.outcome(unblocked).await),
                Err(why @ Unsent::Closed) => Err(Failed::Again(why.to_string())),
                Err(why) => Err(Failed::Refused(format!("the request was not sent to {}: {why}", home.region))),
            },
            Some(Way::Closed(since, _)) if self.server.clock.now().monotonic < since + LINE_PATIENCE => {
                Err(Failed::Again(why()))
            }
            _ => Err(Failed::Refused(why())),
        }
    }

    /// Waits until this region has what a token stands for in these slots. Returns `false` if that takes too long.
    pub(super) async fn until_reached(&self, token: &Token, slots: &SlotSet, patience: Duration) -> bool {
        let (server, began) = (&self.server, self.server.clock.now().monotonic);
        let is_own = || !server.cluster.is_replica() && server.store.owned().is_none_or(|owned| owned.has_all(slots));
        while is_own() {
            // A script that runs for long would stop this worker at its stripes.
            if !server.scripts.is_any_long() && token.is_reached_in(&server.store, slots) && is_own() {
                return true;
            }
            let waited = server.clock.now().monotonic.saturating_sub(began);
            if waited >= patience {
                return false;
            }
            server.links.until_next_look(waited, patience - waited).await;
        }
        self.confirm(&Question::Token(token.clone()), slots, Some(began + patience)).await.count() > 0
    }
}

/// Gives each order its reply, unless it has to be sent again.
fn settle(session: &mut Session, orders: &mut [&mut Order], mut bytes: &[u8]) -> Result<(), Failed> {
    let mut replies = std::iter::from_fn(|| {
        let reply = Decoder::new(usize::MAX).decode(bytes).ok()?;
        Some((bytes.split_off(..reply.consumed)?, reply.value?))
    })
    .skip(1);
    let mut refusal = None;
    for order in orders {
        let own: Vec<_> = replies.by_ref().take(order.replies()).collect();
        let Some((bytes, last)) = own.last().filter(|_| own.len() == order.replies()) else {
            return Err(Failed::Uncertain("its replies cannot be read".to_owned()));
        };
        if let Some(why) = asks_again(&order.kind, last) {
            refusal.get_or_insert(why);
        } else if refusal.is_none() || order.writes {
            // A read follows the write before it.
            order.reply = Some(match &order.kind {
                Kind::Watch(keys) => watch(session, keys, &own),
                Kind::Blocking(.., signal) if signal.unblocked() == Some(true) && *last == Value::Null => {
                    error(UNBLOCKED)
                }
                _ => bytes.to_vec(),
            });
            if let (Kind::Exec(Some(database)), Value::Array(_)) = (&order.kind, last) {
                session.select(*database);
            }
        }
    }
    refusal.map_or(Ok(()), |why| Err(Failed::Again(why)))
}

/// Returns the reason, if a reply says that its request was not carried out and should be sent again.
fn asks_again(kind: &Kind, reply: &Value) -> Option<String> {
    if let (Kind::Blocking(_, until, signal), Value::Null) = (kind, reply) {
        let goes_on = signal.unblocked().is_none() && until.is_none_or(|until| Instant::now() < until);
        return goes_on.then(|| "the home has ended the wait early".to_owned());
    }
    // The proxy repeats the refusal of a transaction for each of its commands.
    let first = if let (Kind::Exec(_), Value::Array(replies)) = (kind, reply) { replies.first()? } else { reply };
    let Value::Error(error) = first else { return None };
    Some(String::from_utf8_lossy(error.strip_prefix(ASK_HOME.as_bytes())?.trim_ascii_start()).into_owned())
}

/// Watches keys as of their versions at the home. Returns the reply to WATCH.
fn watch(session: &mut Session, keys: &[Vec<u8>], versions: &[(&[u8], Value)]) -> Vec<u8> {
    for (key, (bytes, version)) in keys.iter().zip(versions) {
        match version {
            Value::Null => transaction::watch_as_of(session, key, None),
            Value::Bulk(version) if let Ok(version) = stamp(version) => {
                transaction::watch_as_of(session, key, Some(version));
            }
            _ => return bytes.to_vec(),
        }
    }
    b"+OK\r\n".to_vec()
}

impl Failed {
    /// Returns the error for an order, and counts it.
    fn reply(&self, order: &Order, home: Option<&Home>) -> Vec<u8> {
        let region = home.map_or("", |home| &home.region);
        let (outcome, text) = match self {
            Self::Uncertain(why) if order.writes => (
                "uncertain",
                format!("UNCERTAIN the write was sent to {region}, but {why}: it may have been carried out or not"),
            ),
            Self::Uncertain(why) => ("refused", format!("NOHOME the request was sent to {region}, but {why}")),
            Self::Again(why) | Self::Refused(why) => ("refused", format!("NOHOME {why}")),
        };
        counter!(names::HOME_REQUESTS_TOTAL, "home" => region.to_owned(), "outcome" => outcome).increment(1);
        error(&text)
    }
}

fn error(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    Reply::new(&mut bytes, Protocol::Resp2).error(text);
    bytes
}

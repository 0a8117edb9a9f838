//! The clients that publish and subscribe. All regions share one channel.

use std::time::Duration;

use rand::RngExt;

use super::{
    client::Client,
    door::{Door, Route},
    roles::SLOWER,
};
use crate::{
    history::{Action, Found, Key, Kind},
    key::Prefix,
    messages::{Sent, Subscription},
};

const CHANNEL: &str = "news";
/// How many messages follow one another without a pause, so that they can get out of order.
const BURST: usize = 3;
/// The pause before a subscriber connects again.
const RECONNECT: Duration = Duration::from_millis(100);

impl<D: Door> Client<D> {
    /// Writes bystanders, and announces each at its primary or at a proxy port.
    pub(super) async fn publish(&mut self) {
        while self.rest(self.load.interval() * SLOWER).await {
            let (home, is_proxied) = (self.seat.region, self.random.random_ratio(1, 2));
            let (mut route, mut announces) = (if is_proxied { Route::Proxy } else { Route::Primary }, None);
            if let Some(key @ Key { kind: Kind::Bystander(value), .. }) = self.new_bystander(Prefix::Plain)
                && let Some(writer) = self.act_at((home, route), key, Action::Set(value, None)).await.1
            {
                announces = Some(key);
                route = if is_proxied { route } else { Route::Node(writer) };
            }
            for _ in 0..BURST {
                let (value, key) = (self.value(), announces.unwrap_or(Key::new(Kind::Shared, 0)));
                // A subscriber may hear it before the reply arrives.
                let sent = Sent { value, node: None, announces: announces.take() };
                let index = self.note_sent(sent);
                let reply = self.send((home, route), key, &["PUBLISH", CHANNEL, &value.text(0)]).await;
                let node = reply.as_ref().ok().map(|reply| reply.node);
                self.door.history().borrow_mut().messages.sent[index].node = node;
                if reply.is_err() {
                    break;
                }
            }
        }
    }

    /// Records the messages of all regions, and reads each key that one announces.
    pub(super) async fn subscribe(&mut self) {
        while !self.door.is_over() {
            let mut heard = Vec::new();
            while let Some(payload) = self.door.hear(self.seat.region, CHANNEL).await {
                let value = if let Found::Value(value) = Found::parse(&payload) { Some(value) } else { None };
                heard.push((value, self.door.now()));
                let is_it = |sent: &&Sent| Some(sent.value) == value;
                let sent = self.door.history().borrow().messages.sent.iter().rfind(is_it).copied();
                if let Some(key) = sent.and_then(|sent| sent.announces).filter(|_| !self.door.is_over()) {
                    self.act(key, Action::Get).await;
                }
            }
            let subscription = Subscription { region: self.seat.region, heard };
            self.door.history().borrow_mut().messages.subscriptions.push(subscription);
            self.rest(RECONNECT).await;
        }
    }

    /// Records a message, and returns its index.
    fn note_sent(&self, sent: Sent) -> usize {
        let all = &mut self.door.history().borrow_mut().messages.sent;
        all.push(sent);
        all.len() - 1
    }
}

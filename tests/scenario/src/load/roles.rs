//! The features that take time: sessions, waits for other regions, and tracking.

use std::time::Duration;

use node_protocol::resp::Value;
use rand::RngExt;

use super::{
    client::Client,
    door::{Door, Node, Reply, Route},
};
use crate::{
    history::{Action, Found, Key, Kind, Outcome, RegionIndex, ValueId},
    key::Prefix,
    limits,
};

/// How many sessions each region keeps alive.
const SESSIONS: u32 = 2;
/// How many times a session is extended within its time to live.
const TOUCHES: u32 = 6;
/// How much longer than others the clients that wait, track, publish or take ids pause.
pub(super) const SLOWER: u32 = 5;
/// The timeout of one waiting command. A client repeats it while it has patience, and the load goes on.
const WAIT_STEP: Duration = Duration::from_millis(200);
/// The time to live of a tracked value that is to expire.
const BRIEF: Duration = Duration::from_millis(5);

impl<D: Door> Client<D> {
    /// Extends some sessions all the time, and at the end for long, so that they can be compared.
    pub(super) async fn keep_sessions(&mut self) {
        let ttl = self.load.session;
        let session = |index: u32| {
            let number = (u32::from(self.seat.region.0) * SESSIONS + index) % self.load.mortal();
            let is_typed = self.load.typed > 0 && (index + u32::from(self.seat.region.0)).is_multiple_of(2);
            Key { database: (index * 2) as u8, is_typed, ..Key::new(Kind::Session(self.seat.region), number) }
        };
        let sessions: Vec<_> = (0..SESSIONS).map(session).collect();
        loop {
            let is_last = self.door.is_over();
            for key in &sessions {
                let ttl = if is_last { limits::SESSION_AT_END } else { ttl };
                // A restart leaves a dead connection. The session would then expire while its copies are compared.
                if matches!(self.touch(*key, ttl).await, Outcome::Unknown(_)) && is_last {
                    self.touch(*key, ttl).await;
                }
            }
            if is_last {
                return;
            }
            self.rest(ttl / TOUCHES).await;
        }
    }

    /// Extends a session, or begins a new one if it has ended.
    async fn touch(&mut self, key: Key, ttl: Duration) -> Outcome {
        match self.act(key, Action::Expire(ttl)).await {
            Outcome::Was(false) => {
                let value = self.value();
                self.act(key, Action::Set(value, Some(ttl))).await
            }
            outcome => outcome,
        }
    }

    /// Writes bystanders, and reads each in other regions as soon as a wait says that it is there.
    pub(super) async fn wait_for_regions(&mut self) {
        while self.rest(self.load.interval() * SLOWER).await {
            let Some(key @ Key { kind: Kind::Bystander(value), .. }) = self.new_bystander(Prefix::Plain) else {
                return;
            };
            if self.random.random_ratio(1, 2) {
                self.follow(key, value, self.load.wait).await;
            } else {
                self.confirm(key, value).await;
            }
        }
    }

    /// Writes a value, and reads it in another region once that region has reached the token of the write.
    pub(super) async fn follow(&mut self, key: Key, value: ValueId, patience: Duration) -> Option<()> {
        let (home, until) = (self.seat.region, self.door.now() + patience);
        let writer = self.act_at((home, Route::Primary), key, Action::Set(value, None)).await.1?;
        let to = self.elsewhere()?;
        let token = self.send((home, Route::Node(writer)), key, &["REGION", "TOKEN"]).await.ok()?;
        let (Value::Bulk(token) | Value::Simple(token)) = token.value else { return None };
        let token = String::from_utf8(token).ok()?;
        let words = ["REGION", "AWAIT", &token, &WAIT_STEP.as_millis().to_string()];
        let mut has_missed = false;
        while self.door.now() < until && !self.door.is_over() {
            // This read also shows which node owns the key there.
            let reader = (to, Route::Node(self.act_at((to, Route::Primary), key, Action::Get).await.1?));
            if self.send(reader, key, &words).await.ok()?.value != Value::Integer(1) {
                has_missed = false;
                continue;
            }
            let (action, called) = (Action::Follow(value), self.door.now());
            let found = self.perform(reader, key, action).await.0;
            // A node answers for the slots that it owns. The slot may have left and returned during a long wait, but
            // not again during the short one that follows.
            if has_missed || found == Outcome::Found(Some(Found::Value(value))) {
                self.note(to, key, called, action, found);
                break;
            }
            has_missed = true;
        }
        Some(())
    }

    /// Writes a value, and reads it in all other regions once `REGION WAIT` has counted all of them.
    async fn confirm(&mut self, key: Key, value: ValueId) -> Option<()> {
        let (home, until) = (self.seat.region, self.door.now() + self.load.wait);
        let writer = self.act_at((home, Route::Primary), key, Action::Set(value, None)).await.1?;
        let others = self.regions - 1;
        let words = ["REGION", "WAIT", &others.to_string(), &WAIT_STEP.as_millis().to_string()];
        while self.send((home, Route::Node(writer)), key, &words).await.ok()?.value != Value::Integer(others.into()) {
            if self.door.now() > until || self.door.is_over() {
                return None;
            }
        }
        for to in (0..self.regions).map(RegionIndex).filter(|to| *to != home) {
            self.act_at((to, Route::Primary), key, Action::Confirm(value)).await;
        }
        Some(())
    }

    /// Reads keys with tracking, and lets other connections change them.
    pub(super) async fn track(&mut self) {
        while self.rest(self.load.interval() * SLOWER).await {
            let key = Key { database: self.random.random_range(0..2), ..self.key(Kind::Tracked(self.seat.region)) };
            self.track_once(key).await;
        }
    }

    async fn track_once(&mut self, key: Key) -> Option<()> {
        let (home, name) = (self.seat.region, self.name(key));
        let first = Action::Set(self.value(), self.random.random_ratio(1, 3).then_some(BRIEF));
        let node = self.act_at((home, Route::Primary), key, first).await.1?;
        self.door.pause(BRIEF * 2).await;
        let called = self.door.now();
        self.send((home, Route::Tracking(node)), key, &["GET", &name]).await.ok()?;
        let (value, from) = (self.value(), self.elsewhere().filter(|_| self.random.random_ratio(1, 2)));
        self.act_at((from.unwrap_or(home), Route::Primary), key, Action::Set(value, None)).await.1?;
        self.until_shown(node, key, value).await?;
        let is_told = self.door.is_told(&name).await?;
        self.note(home, key, called, Action::Track, Outcome::Was(is_told));
        Some(())
    }

    /// Waits a while until a node of the client's region shows a value.
    async fn until_shown(&mut self, node: Node, key: Key, value: ValueId) -> Option<()> {
        let (name, until) = (self.name(key), self.door.now() + self.load.patience);
        while self.door.now() < until && !self.door.is_over() {
            let Reply { value: shown, .. } =
                self.send((self.seat.region, Route::Node(node)), key, &["GET", &name]).await.ok()?;
            if Found::of(&shown) == Some(Found::Value(value)) {
                return Some(());
            }
            self.door.pause(WAIT_STEP / 4).await;
        }
        None
    }
}

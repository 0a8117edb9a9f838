//! What a client does with the collections that all regions change.

use rand::{RngExt, seq::IndexedRandom};

use super::{
    client::Client,
    door::{Door, Route},
};
use crate::{
    history::{Action, Key, Kind, Outcome, View},
    key::Fate,
    limits,
    members::Type,
};

/// A collection with this many batches is as likely to lose one as to gain one.
const BATCHES: usize = 3;

impl<D: Door> Client<D> {
    /// Reads or changes one of the collections.
    pub(super) async fn on_members(&mut self) {
        let fate = [Fate::Lasts, Fate::Changes, Fate::Fades][self.random.random_range(0..3)];
        let number = self.random.random_range(0..self.load.fewer().min(Type::ALL.len() as u32));
        let key = Key { database: (number % 2) as u8, ..Key::new(Kind::Members(fate), number) };
        let usual = Type::ALL[(number as usize + fate as usize) % Type::ALL.len()];
        let action = match (self.random.random_range(0..20), fate) {
            (0..5, _) => Action::Get,
            (5, _) => return self.view_members(key).await,
            _ if self.changes == limits::CHANGES_MAX => Action::Get,
            (6, Fate::Changes) => Action::Delete,
            (7, Fate::Changes) => Action::Set(self.value(), None),
            (8..10, Fate::Changes) => {
                let of = *Type::ALL.choose(&mut self.random).unwrap_or(&usual);
                Action::Add(self.value(), of)
            }
            (6..9, Fate::Fades) => Action::Expire(self.load.ttl),
            _ => self.removal(key).unwrap_or_else(|| Action::Add(self.value(), usual)),
        };
        self.changes += u32::from(action != Action::Get);
        if let Action::Add(value, of) = action {
            self.door.history().borrow_mut().batches.push((key, value, of));
        }
        if self.act(key, action).await == Outcome::WrongType && matches!(action, Action::Add(..)) {
            self.act(key, Action::Delete).await;
        }
    }

    /// Perhaps chooses a batch of any client to remove. It may not have arrived yet.
    fn removal(&mut self, key: Key) -> Option<Action> {
        let batches = &mut self.door.history().borrow_mut().batches;
        let of_key: Vec<_> = (0..batches.len()).filter(|index| batches[*index].0 == key).collect();
        let (_, value, of) = batches.remove(*of_key.get(self.random.random_range(0..of_key.len() + BATCHES))?);
        Some(Action::Remove(value, of))
    }

    /// Reads a collection, perhaps at a replica.
    async fn view_members(&mut self, key: Key) {
        let region = self.seat.region;
        if let (Outcome::Found(found), _) = self.perform((region, Route::AnyCopy), key, Action::Get).await {
            let view = View { region, key, at: self.door.now(), found: vec![found] };
            self.door.history().borrow_mut().views.push(view);
        }
    }
}

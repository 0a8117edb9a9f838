//! The set of other regions, which changes at runtime, with the state that one end of its links keeps for each.
//!
//! Tasks that serve a region hold its entry, and release it when the entry is [gone](Entry::gone): when the region was
//! removed or has a new address. A region that returns, even immediately, gets a new entry.

use std::{
    future::pending,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use clock::RegionId;
use tokio::sync::{Notify, futures::Notified};
use tokio_util::sync::CancellationToken;

use crate::options::Peer;

/// The state that is kept for a region.
pub(crate) trait Entry {
    /// Returns the region's name, id and addresses.
    fn peer(&self) -> &Peer;

    /// Returns the token that is cancelled when the region is removed or changed. It ends all work for the region.
    fn gone(&self) -> &CancellationToken;
}

/// The set of other regions; see the module documentation.
#[derive(Debug)]
pub(crate) struct Peers<T> {
    entries: Mutex<Arc<[Arc<T>]>>,
    changed: Notify,
}

impl<T: Entry> Peers<T> {
    /// Creates the set of these peers, with the state that `make` returns for each.
    pub(crate) fn new(peers: &[Peer], make: impl Fn(&Peer) -> T) -> Self {
        let entries = peers.iter().map(|peer| Arc::new(make(peer))).collect();
        Self { entries: Mutex::new(entries), changed: Notify::new() }
    }

    /// Returns all entries.
    pub(crate) fn all(&self) -> Arc<[Arc<T>]> {
        self.lock().clone()
    }

    /// Returns the entry whose peer satisfies `is_it`.
    pub(crate) fn find(&self, is_it: impl Fn(&Peer) -> bool) -> Option<Arc<T>> {
        self.lock().iter().find(|entry| is_it(entry.peer())).cloned()
    }

    /// Returns the entry of a region.
    pub(crate) fn of(&self, region: RegionId) -> Option<Arc<T>> {
        self.find(|peer| peer.id == region)
    }

    /// Replaces the set of peers. Entries of unchanged peers are kept; the others are cancelled and returned.
    pub(crate) fn set(&self, peers: &[Peer], make: impl Fn(&Peer) -> T) -> Vec<Arc<T>> {
        let gone = {
            let mut entries = self.lock();
            let (kept, gone): (Vec<_>, Vec<_>) =
                entries.iter().cloned().partition(|entry| peers.contains(entry.peer()));
            if gone.is_empty() && kept.len() == peers.len() {
                return gone;
            }
            let entry = |peer: &Peer| {
                let kept = kept.iter().find(|entry| entry.peer() == peer);
                kept.cloned().unwrap_or_else(|| Arc::new(make(peer)))
            };
            *entries = peers.iter().map(entry).collect();
            gone
        };
        gone.iter().for_each(|entry| entry.gone().cancel());
        self.changed.notify_waiters();
        gone
    }

    /// Returns a future that completes at the next change after this call.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Locks the entries. No code that runs under the lock can leave them half changed by a panic.
    fn lock(&self) -> MutexGuard<'_, Arc<[Arc<T>]>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Cancels `ending` when a region is `gone`; never returns.
pub(crate) async fn end_with(gone: &CancellationToken, ending: &CancellationToken) -> ! {
    gone.cancelled().await;
    ending.cancel();
    pending().await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use clock::RegionId;
    use tokio_util::sync::CancellationToken;

    use super::{Entry, Peers};
    use crate::options::Peer;

    struct Kept(Peer, CancellationToken);

    impl Entry for Kept {
        fn peer(&self) -> &Peer {
            &self.0
        }

        fn gone(&self) -> &CancellationToken {
            &self.1
        }
    }

    fn keep(peer: &Peer) -> Kept {
        Kept(peer.clone(), CancellationToken::new())
    }

    fn peer(id: u8, addr: &str) -> Peer {
        Peer::new(&format!("region-{id}"), RegionId::new(id).unwrap(), vec![addr.to_owned()])
    }

    #[test]
    fn unchanged_peers_are_kept_and_the_others_are_cancelled() {
        let peers = Peers::new(&[peer(1, "a"), peer(2, "b"), peer(3, "c")], keep);
        let [one, two, three] = [1, 2, 3].map(|id| peers.of(RegionId::new(id).unwrap()).unwrap());
        let gone = peers.set(&[peer(1, "a"), peer(2, "elsewhere"), peer(4, "d")], keep);
        assert_eq!(gone.iter().map(|entry| entry.peer().clone()).collect::<Vec<_>>(), [peer(2, "b"), peer(3, "c")]);
        assert!(Arc::ptr_eq(&one, &peers.of(one.peer().id).unwrap()) && !one.gone().is_cancelled());
        assert!(two.gone().is_cancelled() && three.gone().is_cancelled());
        assert_eq!(peers.of(two.peer().id).unwrap().peer(), &peer(2, "elsewhere"));
        let all = peers.all();
        assert_eq!(all.iter().map(|entry| entry.peer().id.number()).collect::<Vec<_>>(), [1, 2, 4]);
        assert!(peers.set(&[peer(1, "a"), peer(2, "elsewhere"), peer(4, "d")], keep).is_empty());
        assert!(Arc::ptr_eq(&all, &peers.all()), "nothing has changed");
    }

    #[tokio::test]
    async fn waiting_tasks_are_notified_of_a_change() {
        let peers = Peers::new(&[], keep);
        let changed = peers.changed();
        peers.set(&[peer(1, "a")], keep);
        changed.await;
    }
}

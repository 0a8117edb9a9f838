//! Libraries of functions: the texts that the region has agreed on, and what they register.
//!
//! The libraries are [`Texts`]. Other nodes may change them at any time, so the functions are derived from them when a
//! client next needs one, by the interpreter of its worker.
//!
//! Clients of a cluster send FUNCTION LOAD and FUNCTION DELETE to every primary, but here the first node tells the
//! others. So a request that repeats what another node was told is not an error: see [`Functions::is_news`].

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use clock::Time;
use node_cluster::{Texts, TooLarge, Topic};
use script::{Library, ScriptError};
use tokio::sync::Notify;

use crate::parts::scripts::Reached;

/// The functions of a node. See the module documentation.
#[derive(Debug, Default)]
pub struct Functions {
    texts: Mutex<State>,
    /// Rises with every change of the texts.
    version: AtomicU64,
    /// Whether the texts have changed since they were persisted.
    is_unsaved: AtomicBool,
    /// Notified when a client of this node has changed the texts.
    pub changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    agreed: Texts,
    /// For each library when it was changed, as of the last answer to a client of this node.
    answered: BTreeMap<String, Time>,
    loaded: Arc<Loaded>,
}

/// What the libraries register.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    version: u64,
    pub(crate) libraries: BTreeMap<String, Arc<Library>>,
    /// The functions by name in lower case, since calls may spell it in any case.
    functions: BTreeMap<String, Arc<Known>>,
}

/// A function that the node knows.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) library: Arc<Library>,
    /// Its place in the library.
    pub(crate) index: usize,
    pub(crate) reached: Reached,
}

impl Loaded {
    /// Returns a function by its name.
    pub(crate) fn find(&self, name: &[u8]) -> Option<&Arc<Known>> {
        self.functions.get(&*std::str::from_utf8(name).ok()?.to_ascii_lowercase())
    }

    /// Returns how many functions there are.
    pub(crate) fn count(&self) -> usize {
        self.functions.len()
    }

    /// Adds a library. A function whose name is taken is left out.
    fn add(&mut self, library: Arc<Library>) {
        for (index, function) in library.functions().iter().enumerate() {
            let known = Known { library: library.clone(), index, reached: Reached::default() };
            let taken = self.functions.entry(function.name.to_ascii_lowercase()).or_insert_with(|| Arc::new(known));
            if !Arc::ptr_eq(&taken.library, &library) {
                tracing::warn!(
                    function = function.name,
                    kept = taken.library.name(),
                    left_out = library.name(),
                    "two libraries register the same function"
                );
            }
        }
        self.libraries.insert(library.name().to_owned(), library);
    }
}

impl Functions {
    fn texts(&self) -> MutexGuard<'_, State> {
        self.texts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether there is a library of this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.texts().agreed.get(name).is_some_and(|text| text.code.is_some())
    }

    /// Returns the present version of the texts.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Relaxed)
    }

    /// Returns what the present libraries register. `register` runs a text that is new to this node.
    pub(crate) fn loaded(&self, mut register: impl FnMut(&[u8]) -> Result<Library, ScriptError>) -> Arc<Loaded> {
        let (mut texts, version) = (self.texts(), self.version());
        if texts.loaded.version != version {
            let mut loaded = Loaded { version, ..Loaded::default() };
            for (name, code) in texts.agreed.present() {
                let known = texts.loaded.libraries.get(name).filter(|known| known.code() == code).cloned();
                match known.map_or_else(|| register(code).map(Arc::new), Ok) {
                    Ok(library) => loaded.add(library),
                    Err(error) => tracing::error!(library = name, %error, "a library of this region cannot be loaded"),
                }
            }
            texts.loaded = Arc::new(loaded);
        }
        texts.loaded.clone()
    }

    /// Returns whether a library was loaded or deleted through another node, and no client of this node knows. From
    /// this call on one does.
    pub(crate) fn is_news(&self, name: &str) -> bool {
        let mut texts = self.texts();
        let Some(at) = texts.agreed.get(name).map(|text| text.at) else { return false };
        texts.answered.insert(name.to_owned(), at) != Some(at)
    }

    /// Changes libraries as a client wishes, in this order. A library without code is deleted.
    ///
    /// # Errors
    /// [`TooLarge`]; nothing changed.
    pub(crate) fn set(&self, changes: &[(&str, Option<&[u8]>)], now: Time) -> Result<(), TooLarge> {
        let mut texts = self.texts();
        let mut agreed = texts.agreed.clone();
        changes.iter().for_each(|(name, code)| agreed.set(name, code.map(<[u8]>::to_vec), now));
        if changes.iter().any(|(_, code)| code.is_some()) {
            agreed.fit(Topic::Libraries)?;
        }
        for (name, _) in changes {
            texts.answered.insert((*name).to_owned(), agreed.get(name).map_or(now, |text| text.at));
        }
        texts.agreed = agreed;
        self.note_change();
        self.changed.notify_one();
        Ok(())
    }

    /// Takes over the later texts of another set. Returns this node's own set if the other one lacks something.
    pub fn merge(&self, other: &Texts) -> Option<Texts> {
        let mut texts = self.texts();
        if texts.agreed.merge(other) {
            self.note_change();
        }
        (texts.agreed != *other).then(|| texts.agreed.clone())
    }

    /// Returns the texts.
    pub fn texts_now(&self) -> Texts {
        self.texts().agreed.clone()
    }

    /// Returns a number that two nodes with the same texts share.
    pub fn digest(&self) -> u64 {
        self.texts().agreed.digest()
    }

    /// Takes the texts that were persisted.
    pub fn restore(&self, texts: Texts) {
        self.texts().agreed = texts;
        self.version.fetch_add(1, Relaxed);
    }

    /// Returns the texts if they have to be persisted.
    pub fn take_unsaved(&self) -> Option<Texts> {
        (self.is_unsaved.load(Relaxed) && self.is_unsaved.swap(false, Relaxed)).then(|| self.texts_now())
    }

    /// Requests that the texts be persisted again, since it has failed.
    pub fn note_unsaved(&self) {
        self.is_unsaved.store(true, Relaxed);
    }

    fn note_change(&self) {
        self.version.fetch_add(1, Relaxed);
        self.is_unsaved.store(true, Relaxed);
    }
}

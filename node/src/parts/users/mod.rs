//! The users of a node, as its threads share them. [`node_acl`] has the rules.
//!
//! A connection keeps its own `Login`, and looks here only when the version has changed. A change closes the
//! connections that it makes illegal, as in Redis. Its reply waits until it is on disk and at the other nodes.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    fs,
    io::{
        Write as _, {self},
    },
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};

use clock::Time;
use config::{Auth, NodeConfig, PubsubDefault, Secret};
pub use node_acl::User;
use node_acl::{Dialect, Hash, Log, Request, Saved, file};
use node_cluster::Texts;
use node_protocol::{command_table::Command, database::Database};
use ring::digest::{SHA256, digest};

use crate::parts::{
    channels::Channels,
    clients::{Client, Clients},
    settling::Settling,
};

/// The users of a node. See the module documentation.
#[derive(Debug)]
pub struct Users {
    state: Mutex<State>,
    /// How far the latest change has come.
    pub settling: Settling,
    log: Mutex<Log>,
    clients: Arc<Clients>,
    channels: Arc<Channels>,
}

#[derive(Debug)]
struct State {
    users: node_acl::Users,
    /// The file of users.
    path: Option<PathBuf>,
    /// `requirepass` as it was configured, and as it is.
    configured: Option<Secret>,
    password: Option<Secret>,
}

/// Why the configured users cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// `auth.aclfile` is not set.
    #[error("This instance is not configured to use an ACL file. Set aclfile under [auth] in its configuration file.")]
    NoFile,
    /// The file with the password cannot be read.
    #[error("cannot read the password file: {0}")]
    Password(io::Error),
    /// The file of users cannot be read or written.
    #[error("cannot use {0}: {1}")]
    Io(PathBuf, io::Error),
    /// The file has an error.
    #[error("{0}, {1}")]
    File(PathBuf, file::FileError),
    /// The users are too large.
    #[error(transparent)]
    TooLarge(#[from] node_cluster::TooLarge),
    /// A line for this user would be read as something else.
    #[error("the user '{0}' cannot be written to a file: a pattern in a selector ends with a parenthesis")]
    Unprintable(String),
}

impl Users {
    /// Creates the users of a node before it has read any: `default` may do everything.
    pub(crate) fn new(config: &NodeConfig, clients: Arc<Clients>, channels: Arc<Channels>) -> Self {
        let users = node_acl::Users::new(Saved::default(), dialect(&config.auth));
        Self {
            state: Mutex::new(State { users, path: None, configured: None, password: None }),
            settling: Settling::new(config),
            log: Mutex::default(),
            clients,
            channels,
        }
    }

    /// Takes what was persisted. The node has to be [configured](Self::configure) afterwards.
    pub fn restore(&self, saved: Saved) {
        let users = &mut self.state().users;
        *users = node_acl::Users::new(saved, users.dialect);
    }

    /// Reads the password and the file of users, at the start and at a reload.
    ///
    /// # Errors
    /// [`UsersError`]; nothing changed.
    pub fn configure(&self, auth: &Auth, now: Time) -> Result<(), UsersError> {
        let (password, file) = (auth.password().map_err(UsersError::Password)?, configured(auth)?);
        let written = auth.aclfile.as_deref().map_or(now, |path| written_at(path, now));
        self.change(|state| {
            let hash = password.as_ref().map(hash_of);
            state.users.configure(file, written, hash, now);
            if state.configured != password {
                state.users.require(hash);
                (state.configured, state.password) = (password.clone(), password);
            }
            state.path.clone_from(&auth.aclfile);
        });
        Ok(())
    }

    /// Returns the user with this name and password, if it may log in. With the rule `nopass`, any password does.
    pub fn verify(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        let hash = sha256(password);
        self.get(name).filter(|user| user.accepts(&hash))
    }

    /// Returns a user.
    pub fn get(&self, name: &[u8]) -> Option<Arc<User>> {
        self.state().users.get(name).cloned()
    }

    /// Returns the user `default`.
    pub fn default_user(&self) -> Arc<User> {
        self.state().users.default_user().clone()
    }

    /// Returns all users, ordered by name.
    pub(crate) fn all(&self) -> Vec<Arc<User>> {
        self.state().users.all().cloned().collect()
    }

    /// Returns `requirepass`, if it is set.
    pub fn password(&self) -> Option<Secret> {
        let state = self.state();
        state.password.clone().filter(|_| state.users.has_password())
    }

    /// Sets or removes the password of `default`.
    pub fn set_password(&self, password: Option<Secret>, now: Time) {
        self.change(|state| {
            state.users.set_password(password.as_ref().map(hash_of), now);
            state.password = password;
        });
    }

    /// Returns whether new users may use all channels.
    pub(crate) fn has_all_channels(&self) -> bool {
        self.state().users.dialect.all_channels
    }

    pub(crate) fn set_all_channels(&self, all_channels: bool) {
        self.state().users.dialect.all_channels = all_channels;
    }

    /// Returns the file of users, if there is one.
    pub(crate) fn path(&self) -> Option<PathBuf> {
        self.state().path.clone()
    }

    /// Changes users for a client.
    pub(crate) fn edit<T>(&self, edit: impl FnOnce(&mut node_acl::Users) -> T) -> T {
        self.change(|state| edit(&mut state.users))
    }

    /// Makes the users of the file those of the region.
    pub(crate) fn load(&self, now: Time) -> Result<(), UsersError> {
        let dialect = self.state().users.dialect;
        let file = read(&self.path().ok_or(UsersError::NoFile)?, dialect)?;
        Ok(self.edit(|users| users.load(file, now))?)
    }

    /// Writes the users to the file.
    pub(crate) fn save(&self) -> Result<(), UsersError> {
        let path = self.path().ok_or(UsersError::NoFile)?;
        self.edit(|users| {
            let text = file::print(users.all().map(|user| &**user), users.dialect);
            let text = text.map_err(|user| UsersError::Unprintable(user.name().to_owned()))?;
            replace(&path, &text).map_err(|error| UsersError::Io(path, error))?;
            users.note_written();
            Ok(())
        })
    }

    /// Returns the latest denials.
    pub fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a number that rises with every change.
    #[inline]
    pub fn version(&self) -> u64 {
        self.settling.version()
    }

    /// Returns the changes that commands have made in the region.
    pub fn texts_now(&self) -> Texts {
        self.state().users.changes().clone()
    }

    /// Returns a number that two nodes with the same changes share.
    pub fn digest(&self) -> u64 {
        self.state().users.changes().digest()
    }

    /// Takes over the later changes of another node. Returns this node's own if the other one lacks something.
    pub fn merge(&self, other: &Texts) -> Option<Texts> {
        let mut state = self.state();
        let is_news = state.users.merge(other);
        let ours = (state.users.changes() != other).then(|| state.users.changes().clone());
        if is_news {
            // Clients may have logged in by rules that the region had changed before this node started.
            self.publish(state, !self.settling.is_informed());
        }
        ours
    }

    /// Persists the users with `write`, if they have changed.
    ///
    /// # Errors
    /// That of `write`; the next call tries again.
    pub fn keep<E>(&self, write: impl FnOnce(&Saved) -> Result<(), E>) -> Result<(), E> {
        self.settling.keep(|| {
            let saved = self.state().users.saved().cloned();
            saved.as_ref().map_or(Ok(()), write)
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state();
        let result = change(&mut state);
        self.publish(state, false);
        self.settling.changed.notify_one();
        result
    }

    /// Puts a change into effect. If it `ends_logins`, all clients of the changed users are closed.
    fn publish(&self, mut state: MutexGuard<'_, State>, ends_logins: bool) {
        let names = state.users.poll_changed();
        self.settling.note_change();
        drop(state);
        if !names.is_empty() {
            self.close_clients(&names, ends_logins);
        }
    }

    /// Closes the clients of these users that are deleted, or that wait for something they may no longer have.
    fn close_clients(&self, names: &BTreeSet<String>, closes_all: bool) {
        let user_of = |client: &Client| {
            let name = client.user().filter(|name| names.contains(&**name))?;
            Some(self.get(name.as_bytes()).filter(|_| !closes_all))
        };
        for client in self.clients.all() {
            if user_of(&client).is_some_and(|user| user.is_none_or(|user| !may_go_on_waiting(&user, &client))) {
                client.close();
            }
        }
        self.channels.for_each_subscription(|client, name, is_pattern| {
            if user_of(client).flatten().is_some_and(|user| !user.has_channel(name, is_pattern)) {
                client.close();
            }
        });
    }
}

/// Returns whether a user may still send the blocking command that the proxy has forwarded for a client, if there is
/// one. The node that waits does not know the user. A command that waits here is checked again by itself.
fn may_go_on_waiting(user: &User, client: &Client) -> bool {
    let database = Database::new(client.database.load(Relaxed).into()).unwrap_or_default();
    let signal = client.signal();
    signal.as_ref().and_then(|signal| signal.forwarded.as_ref()).is_none_or(|(id, args)| {
        user.check(&Request { command: Command::of(*id), args: args.as_args(), database }).is_ok()
    })
}

/// Returns the users in the file that a configuration names.
///
/// # Errors
/// [`UsersError`]
pub fn configured(auth: &Auth) -> Result<Vec<User>, UsersError> {
    auth.aclfile.as_deref().map_or(Ok(Vec::new()), |path| read(path, dialect(auth)))
}

fn read(path: &Path, dialect: Dialect) -> Result<Vec<User>, UsersError> {
    let text = config::text::read(path).map_err(|error| UsersError::Io(path.to_owned(), error))?;
    file::parse(&text, dialect).map_err(|error| UsersError::File(path.to_owned(), error))
}

/// Returns the latest time at which a file may have been written, by the clock of this node.
fn written_at(path: &Path, now: Time) -> Time {
    // The kernel stamps files with a coarse clock.
    const SLACK_MS: u64 = 100;
    // Reproducible images and packages give all files a time in 1970 or 1980.
    const MADE_UP_BEFORE: Duration = Duration::from_secs(1_000_000_000);
    let modified = fs::metadata(path).and_then(|it| it.modified()).ok();
    let age = modified.filter(|at| *at > UNIX_EPOCH + MADE_UP_BEFORE).and_then(|at| at.elapsed().ok());
    let age_ms = age.map_or(0, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    Time::from_unix_ms((now.unix_ms() + SLACK_MS).saturating_sub(age_ms))
}

/// Replaces a file, so that a reader finds either the old or the new content. Only its owner may read it.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(content)?;
    file.sync_data()?;
    fs::rename(new, path)?;
    fs::File::open(path.with_file_name("."))?.sync_all()
}

/// Returns a user of another region, given its stored rules.
pub(crate) fn guest(name: &str, rules: &[u8]) -> Result<Arc<User>, node_acl::Fault> {
    User::restore(name, rules, Dialect { hash: sha256, all_channels: false }).map(Arc::new)
}

fn dialect(auth: &Auth) -> Dialect {
    Dialect { hash: sha256, all_channels: auth.acl_pubsub_default == PubsubDefault::Allchannels }
}

fn hash_of(password: &Secret) -> Hash {
    sha256(password.expose().as_bytes())
}

/// Returns the hash of a password, as rules have it after `#`.
pub fn sha256(password: &[u8]) -> Hash {
    digest(&SHA256, password).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

//! Who a connection is, and whether that user may send a request.
//!
//! # The proxy
//! A proxy checks a request itself, and forwards it as a node, which may do everything. Only the commands of a script
//! are not known beforehand. So the script of a restricted user is sent as `MERIDIAN-AS user EVAL …`, and the node
//! that runs it checks them. A node without users refuses that as an unknown command, and runs nothing. No
//! node knows a user of another region, so its rules follow its name, after a line break.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use node_acl::{Denial, Event, Reason, Request, Shortcut, User};
use node_cluster::Topic;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::Args,
};

use crate::{
    parts::{clients::Client, failure::Failure, parameters::is_secret, users::guest},
    server::Server,
    serving::{
        command::{self},
        session::Session,
        transaction,
    },
};

/// The word before the name of the user for whom a proxy forwards a script.
pub(crate) const ON_BEHALF: &str = "MERIDIAN-AS";

/// Returns the word after [`ON_BEHALF`] for a user. Only the name of a guest has a space.
pub(crate) fn word_for(user: &User) -> Vec<u8> {
    if user.name().contains(' ') {
        [user.name().as_bytes(), b"\n", &user.stored()].concat()
    } else {
        user.name().into()
    }
}

/// The error for clients on other machines while `default` needs no password.
const PROTECTED: Failure = Failure::text(
    "DENIED This node is in protected mode: it has no password, so it only accepts clients on its own machine. Set \
     requirepass_file under [auth] in its configuration file, or protected_mode = false if only trusted clients can \
     reach this port.",
);

/// The user of a connection.
#[derive(Debug, Default)]
pub(crate) struct Login {
    /// `None` until the client has logged in.
    user: Option<Arc<User>>,
    /// Whether the user may send any request, so that nothing has to be checked.
    pub(crate) is_free: bool,
    pub(crate) shortcut: Shortcut,
    /// The version of the node's users that `user` is from; 0 if that is unknown.
    version: u64,
    /// The user whose script a proxy has forwarded, while it runs.
    pub(crate) on_behalf: Option<Arc<User>>,
    /// The user of another region for whom an errand runs.
    guest: Option<Arc<User>>,
    /// The version of the users or the settings that this client has made, until its reply is sent.
    pub(crate) unsettled: Option<(Topic, u64)>,
}

impl Login {
    /// Creates the login of an errand.
    pub(crate) fn of_visitor(guest: Option<Arc<User>>) -> Self {
        Self { user: Some(Arc::new(User::unrestricted(node_acl::NODE))), is_free: true, guest, ..Self::default() }
    }

    /// Returns the user, if the client has logged in.
    #[inline]
    pub(crate) fn user(&self) -> Option<&User> {
        self.user.as_deref()
    }

    /// Returns the user whose permissions limit the commands of a script, unless they have no limits.
    pub(crate) fn of_script(&self) -> Option<&User> {
        self.on_behalf.as_deref().or(self.guest.as_deref()).or(self.user().filter(|_| !self.is_free))
    }
}

impl Session {
    /// Returns whether the client has logged in, or did not have to.
    pub(crate) const fn is_authenticated(&self) -> bool {
        self.login.user.is_some()
    }

    fn set_user(&mut self, user: Option<Arc<User>>) {
        self.client.set_user(user.as_ref().map(|user| user.name()));
        self.client.is_node.store(user.as_ref().is_some_and(|user| user.name() == node_acl::NODE), Relaxed);
        self.login.is_free = user.as_ref().is_some_and(|user| user.is_unrestricted());
        self.login.shortcut = user.as_ref().filter(|_| !self.login.is_free).map(|it| it.shortcut()).unwrap_or_default();
        (self.login.user, self.login.version) = (user, 0);
    }
}

impl Server {
    /// Returns the user for whom a proxy has forwarded a script; see [`word_for`].
    pub(crate) fn user_of(&self, word: &[u8]) -> Option<Arc<User>> {
        match word.iter().position(|byte| *byte == b'\n') {
            Some(end) => guest(&command::utf8(&word[..end]), &word[end + 1..]).ok(),
            None => self.users.get(word),
        }
    }

    /// Logs a new or reset connection in as `default` if that needs no password, and otherwise out.
    pub(crate) fn welcome(&self, session: &mut Session) {
        let user = self.users.default_user();
        let is_open = user.is_open() && !self.keeps_out(&session.client);
        session.set_user(is_open.then_some(user));
    }

    /// Logs the connection of another node in. The bus has vouched for it.
    pub(crate) fn log_in_as_node(session: &mut Session) {
        session.set_user(Some(Arc::new(User::unrestricted(node_acl::NODE))));
    }

    /// Logs a connection in as the user that its certificate names. Without such a user it stays as it is.
    pub(crate) fn log_in_by_certificate(&self, session: &mut Session, names: &[String]) {
        let enabled = |name: &String| self.users.get(name.as_bytes()).filter(|user| user.is_enabled());
        if let Some(user) = names.iter().find_map(enabled) {
            session.set_user(Some(user));
        } else {
            let name = names.first().map_or(&b""[..], String::as_bytes);
            self.note(&session.client, Event::new(Reason::Certificate, "toplevel", b"", name));
        }
    }

    /// Logs a connection in. After a failure it stays as it is.
    pub(crate) fn log_in(&self, session: &mut Session, name: &[u8], password: &[u8]) -> Result<(), Failure> {
        let user = match name {
            _ if name == node_acl::DEFAULT.as_bytes() && self.keeps_out(&session.client) => return Err(PROTECTED),
            _ if name == node_acl::NODE.as_bytes() => {
                is_secret(&self.admission, password).then(|| Arc::new(User::unrestricted(node_acl::NODE)))
            }
            _ => self.users.verify(name, password),
        };
        if user.is_none() {
            self.note(&session.client, Event::new(Reason::Auth, context(session), b"AUTH", name));
            return Err(Failure::text("WRONGPASS invalid username-password pair or user is disabled."));
        }
        session.set_user(user);
        Ok(())
    }

    /// Returns the error for a client that has not logged in: that of protected mode, or else `usual`.
    pub(crate) fn refuse_stranger(&self, client: &Client, usual: &'static str) -> Failure {
        if self.keeps_out(client) { PROTECTED } else { Failure::text(usual) }
    }

    /// Returns whether protected mode keeps a client from being `default`, because that needs no password.
    fn keeps_out(&self, client: &Client) -> bool {
        let is_local = client.address.ip().to_canonical().is_loopback();
        self.parameters.protected_mode.load(Relaxed) && !is_local && self.users.default_user().is_open()
    }

    /// Gives a connection the present permissions of its user.
    #[inline]
    pub(crate) fn follow_users(&self, session: &mut Session) {
        if session.login.version != self.users.version() {
            self.renew(session);
        }
    }

    #[cold]
    fn renew(&self, session: &mut Session) {
        let version = self.users.version();
        if let Some(before) = session.login.user().filter(|_| !session.is_node() && !session.is_visitor) {
            let keeps = |user: &Arc<User>| session.subscriptions.as_ref().is_none_or(|it| it.are_allowed(user));
            let user = self.users.get(before.name().as_bytes()).filter(keeps);
            session.closing |= user.is_none();
            session.set_user(user);
        }
        session.login.version = version;
    }

    /// Checks the request of a client that is not [free](Login::is_free). Its keys are as they are stored.
    #[inline(never)]
    pub(crate) fn check(&self, session: &Session, command: &Command, args: Args<'_>) -> Result<(), Failure> {
        if session.login.shortcut.allows_in(transaction::database(session), command, args) {
            return Ok(());
        }
        let Some(user) = session.login.user() else {
            let refusal = || self.refuse_stranger(&session.client, "NOAUTH Authentication required.");
            return if command.is(Flags::NO_AUTH) { Ok(()) } else { Err(refusal()) };
        };
        let check = |request: Request<'_>| {
            user.check(&request).map_err(|denial| {
                session.client.note_command(command.id);
                let code = if matches!(denial, Denial::Pattern(_)) { "ERR" } else { "NOPERM" };
                Failure::from(format!("{code} {}", self.deny(session, user, &request, denial, context(session))))
            })
        };
        check(Request { command, args, database: transaction::database(session) })?;
        if command.id == CommandId::Exec {
            // The permissions may have changed since the commands were queued.
            let mut database = session.database;
            for (command, args) in transaction::queued(session) {
                check(Request { command, args, database })?;
                if command.id == CommandId::Select {
                    database = Database::parse(&args[1]).unwrap_or(database);
                }
            }
        }
        Ok(())
    }

    /// Checks a command of a script. Its keys are as they are stored.
    pub(crate) fn check_in_script(&self, session: &Session, command: &Command, args: Args<'_>) -> Result<(), Failure> {
        let Some(user) = session.login.of_script() else { return Ok(()) };
        let request = Request { command, args, database: session.database };
        let deny = |denial| self.deny(session, user, &request, denial, "lua");
        user.check(&request).map_err(|denial| format!("ERR ACL failure in script: {}", deny(denial)).into())
    }

    /// Records a denial, and returns its text.
    #[cold]
    fn deny(&self, session: &Session, user: &User, request: &Request<'_>, denial: Denial, at: &'static str) -> String {
        self.note(&session.client, Event::new(denial.into(), at, request.object(denial), user.name().as_bytes()));
        request.explain(denial, user.name(), false)
    }

    fn note(&self, client: &Client, event: Event) {
        let (now, entries_max) = (self.clock.now(), self.parameters.acl_log_max.load(Relaxed) as usize);
        let client = command::describe_client(self, client, now.monotonic).trim_end().to_owned();
        self.users.log().note(event, client, now.wall, entries_max);
    }
}

/// Returns where a client is, as ACL LOG says it.
fn context(session: &Session) -> &'static str {
    if transaction::is_open(session) { "multi" } else { "toplevel" }
}

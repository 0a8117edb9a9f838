//! The data of the functions that scripts call: what belongs to one run, and buffers that all runs use.

use std::cell::{Cell, RefCell};

use node_protocol::resp::{ArgsBuf, Protocol};

use crate::{
    libraries::cjson::Configurations, limits::BUFFER_BYTES_KEPT, lua::Position, random::Random, registration::Loading,
};

#[derive(Default)]
pub(crate) struct Session {
    /// The arguments of the command that the script calls.
    pub(crate) arguments: RefCell<ArgsBuf>,
    /// The reply to that command.
    pub(crate) reply: RefCell<Vec<u8>>,
    /// What `redis.setresp` has chosen.
    pub(crate) protocol: Cell<Protocol>,
    pub(crate) random: Random,
    pub(crate) json: RefCell<Configurations>,
    /// The library that is being loaded.
    pub(crate) loading: RefCell<Option<Loading>>,
    /// Where an error happened that passes through a function of ours on its way to the script's end.
    pub(crate) raised_at: RefCell<Option<Position>>,
}

impl Session {
    /// Removes what the last run has left, so that the next one does not see it.
    pub(crate) fn reset(&self) {
        self.protocol.set(Protocol::Resp2);
        self.random.reset();
        self.json.borrow_mut().reset();
        self.raised_at.take();
    }

    /// Frees the buffers that a run has made large.
    pub(crate) fn shrink(&self) {
        if self.arguments.borrow().memory() > BUFFER_BYTES_KEPT {
            self.arguments.take();
        }
        if self.reply.borrow().capacity() > BUFFER_BYTES_KEPT {
            self.reply.take();
        }
    }

    /// Returns whether a library takes too long to load.
    pub(crate) fn is_late(&self) -> bool {
        self.loading.borrow().as_ref().is_some_and(Loading::is_late)
    }

    /// Returns Redis's text for the end of a script by force.
    pub(crate) fn end_reason(&self) -> &'static str {
        if self.is_late() { "ERR FUNCTION LOAD timeout" } else { "ERR Script killed by user with SCRIPT KILL..." }
    }
}

//! Scripts at the proxy.
//!
//! One server knows a script once any client has sent it. So the proxy remembers the scripts that pass it, and sends
//! their text in place of their digest.

use node_protocol::{
    command_table::{Command, CommandId},
    database::Database,
    resp::{Args, ArgsBuf},
};

use super::plan::Join;
use crate::serving::worker::Worker;

impl Worker {
    /// Returns a request as another node takes it within `database`: with the names of its keys, and the text of its
    /// script. `args` has the keys as they are stored.
    pub(in crate::serving) fn script_request(&self, command: &Command, args: Args<'_>, database: Database) -> ArgsBuf {
        let (mut runtime, scripts) = (self.scripts.borrow_mut(), &self.server.scripts);
        let mut words: Vec<&[u8]> = args.iter().collect();
        for index in command.key_indexes(args) {
            words[index] = database.name_of(words[index]).unwrap_or(words[index]);
        }
        let known = match command.id {
            CommandId::Evalsha | CommandId::EvalshaRo => runtime.with_digest(scripts, &args[1]),
            CommandId::Eval | CommandId::EvalRo => {
                // The other node reports any error.
                drop(runtime.with_text(scripts, &args[1]));
                None
            }
            _ => None,
        };
        if let Some(known) = &known {
            words[0] = if command.id == CommandId::Evalsha { b"EVAL" } else { b"EVAL_RO" };
            words[1] = known.script.body();
        }
        words.into_iter().collect()
    }

    /// Does this node's share of a SCRIPT command that all primaries get. Returns how their replies are joined.
    pub(super) fn manage_scripts(&self, command: &Command, args: Args<'_>, is_replica: bool) -> Join {
        let (mut runtime, scripts) = (self.scripts.borrow_mut(), &self.server.scripts);
        match command.id {
            CommandId::ScriptExists => {
                return Join::All(args.from(2).iter().map(|sha| runtime.with_digest(scripts, sha).is_some()).collect());
            }
            CommandId::ScriptKill => return Join::AnyDone,
            CommandId::ScriptFlush if is_replica => scripts.flush(),
            CommandId::ScriptLoad if is_replica => drop(runtime.with_text(scripts, &args[2])),
            _ => {}
        }
        Join::Same
    }
}

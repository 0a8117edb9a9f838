//! What a worker keeps for scripts: its interpreter, and the scripts that it has run lately, so that a call needs
//! neither a lock nor a digest.

use std::{collections::HashMap, sync::Arc};

use node_protocol::{
    command_table::{Command, CommandId},
    resp::{Args, Reply},
};
use script::{Interpreter, Library, Limits, ScriptError, ScriptFlags};

use super::host::{Host, Loading};
use crate::{
    limits::{SCRIPT_MEMORY_MAX, SCRIPTS_PER_WORKER},
    parts::{
        functions::{
            Functions, Loaded, {self},
        },
        scripts::{Known, Reach, Reached, Scripts},
    },
    server::Server,
};

/// The scripts of one worker. See the module documentation.
#[derive(Default)]
pub(crate) struct Runtime {
    /// Created for the first script, since it takes over a megabyte.
    interpreter: Option<Interpreter>,
    /// The generation of [`Scripts`] that these maps belong to.
    generation: u64,
    by_text: HashMap<Box<[u8]>, Arc<Known>, foldhash::fast::RandomState>,
    by_digest: HashMap<Box<[u8]>, Arc<Known>, foldhash::fast::RandomState>,
    /// The functions, and the version of the libraries that they belong to.
    functions: (u64, Arc<Loaded>),
}

/// Returns the interpreter of a worker.
fn interpreter(present: &mut Option<Interpreter>) -> &mut Interpreter {
    present.get_or_insert_with(|| Interpreter::new(Limits { memory_bytes: SCRIPT_MEMORY_MAX }, rand::random()))
}

/// What an interpreter runs.
pub(super) enum Program {
    /// A script.
    Script(Arc<Known>),
    /// A function of a library.
    Function(Arc<functions::Known>),
}

impl Program {
    pub(super) fn flags(&self) -> ScriptFlags {
        match self {
            Self::Script(known) => known.script.flags(),
            Self::Function(known) => known.library.functions()[known.index].flags,
        }
    }

    /// Returns whether the next run may take long.
    pub(super) fn may_be_long(&self) -> bool {
        self.reached().was_long() || matches!(self, Self::Script(known) if known.reached.get() == Reach::Unknown)
    }

    pub(super) fn reached(&self) -> &Reached {
        match self {
            Self::Script(known) => &known.reached,
            Self::Function(known) => &known.reached,
        }
    }
}

impl Runtime {
    /// Returns the script with this text, which compiles.
    pub(crate) fn with_text(&mut self, scripts: &Scripts, text: &[u8]) -> Result<Arc<Known>, ScriptError> {
        self.follow(scripts);
        if let Some(known) = self.by_text.get(text) {
            return Ok(known.clone());
        }
        let known = scripts.with_text(text, |script| interpreter(&mut self.interpreter).check(script))?;
        self.by_text.insert(text.into(), known.clone());
        Ok(known)
    }

    /// Returns the script with this digest, if the node knows it.
    pub(crate) fn with_digest(&mut self, scripts: &Scripts, text: &[u8]) -> Option<Arc<Known>> {
        self.follow(scripts);
        if let Some(known) = self.by_digest.get(text) {
            return Some(known.clone());
        }
        let known = scripts.find(&digest(text)?)?;
        self.by_digest.insert(text.into(), known.clone());
        Some(known)
    }

    /// Returns what a request runs; `None` if it is no script or function, or none that exists.
    pub(super) fn program(&mut self, server: &Server, command: &Command, args: Args<'_>) -> Option<Program> {
        use CommandId as C;
        match command.id {
            C::Eval | C::EvalRo => self.with_text(&server.scripts, &args[1]).ok().map(Program::Script),
            C::Evalsha | C::EvalshaRo => self.with_digest(&server.scripts, &args[1]).map(Program::Script),
            C::Fcall | C::FcallRo => self.functions(&server.functions).find(&args[1]).cloned().map(Program::Function),
            _ => None,
        }
    }

    /// Frees the scripts and libraries that the node no longer has.
    pub(crate) fn tend(&mut self, server: &Server) {
        if self.interpreter.is_some() {
            self.follow(&server.scripts);
            self.functions(&server.functions);
        }
    }

    /// Returns the functions of the region.
    pub(super) fn functions(&mut self, functions: &Functions) -> Arc<Loaded> {
        if self.functions.0 != functions.version() {
            self.functions = (
                functions.version(),
                functions.loaded(|code| interpreter(&mut self.interpreter).register(code, &mut Loading)),
            );
            if let Some(interpreter) = &mut self.interpreter {
                interpreter.keep_libraries(self.functions.1.libraries.values().map(|library| &**library));
            }
        }
        self.functions.1.clone()
    }

    /// Runs the text of a library, and returns what it registers.
    pub(super) fn register(&mut self, code: &[u8]) -> Result<Library, ScriptError> {
        interpreter(&mut self.interpreter).register(code, &mut Loading)
    }

    /// Forgets everything if the node has forgotten scripts, or if there are too many.
    fn follow(&mut self, scripts: &Scripts) {
        let generation = scripts.generation();
        if self.generation != generation || self.by_text.len().max(self.by_digest.len()) >= SCRIPTS_PER_WORKER {
            self.generation = generation;
            self.by_text.clear();
            self.by_digest.clear();
            if let Some(interpreter) = &mut self.interpreter {
                interpreter.forget_scripts();
            }
        }
    }

    pub(super) fn run(
        &mut self,
        program: &Program,
        (keys, arguments): (Args<'_>, Args<'_>),
        host: &mut Host<'_, '_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), ScriptError> {
        match program {
            Program::Script(known) => {
                interpreter(&mut self.interpreter).run(&known.script, keys, arguments, host, reply)
            }
            Program::Function(known) => {
                let name = &known.library.functions()[known.index].name;
                interpreter(&mut self.interpreter).call(&known.library, name, keys, arguments, host, reply)
            }
        }
    }
}

/// Returns a digest in lower case; `None` if the text cannot be one.
pub(super) fn digest(text: &[u8]) -> Option<String> {
    let is_digest = text.len() == 40 && text.iter().all(u8::is_ascii_hexdigit);
    is_digest.then(|| String::from_utf8_lossy(text).to_ascii_lowercase())
}

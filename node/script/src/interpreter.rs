//! The interpreter of one thread: compiles scripts and libraries once, and runs them.
//!
//! Some values stay on the stack of the main thread for good: the handler of errors, the globals, the names of the
//! fields that replies are made of, and the compiled code. So a run finds them without a search.

use std::collections::HashSet;

use node_protocol::resp::{Args, Reply};

use crate::{
    analysis, base,
    compiled::Compiled,
    error::ScriptError,
    failure,
    host::{Host, LogLevel},
    library::{Library, Source},
    limits::{GARBAGE_BYTES_KEPT, KEPT_SHARE, Limits, MEMORY_BYTES_MAX},
    lua::{Stack, State},
    random::Random,
    registration::Loading,
    reply,
    sandbox::{self, Globals},
    script::{Script, ScriptId},
    session::Session,
};

/// Runs scripts and functions, for one thread.
pub struct Interpreter {
    state: State,
    slots: Slots,
    limits: Limits,
    scripts: Compiled<ScriptId, CompiledScript>,
    /// The position of the callbacks of each loaded library in the table of libraries, by the id of the library.
    libraries: Compiled<u64, i32>,
    /// Whose globals new code gets.
    mode: Mode,
}

/// The values that stay on the stack.
#[derive(Clone, Copy)]
struct Slots {
    on_error: i32,
    /// The first of the names that `reply::FIELDS` lists.
    fields: i32,
    /// The names of the tables of arguments.
    keys_name: i32,
    argv_name: i32,
    /// The tables of arguments for scripts that only read them.
    keys: i32,
    argv: i32,
    scripts: i32,
    libraries: i32,
    globals: Globals,
    /// The number of all of them.
    count: i32,
}

/// A script that was compiled.
#[derive(Clone, Copy)]
struct CompiledScript {
    /// Its position in the table of scripts.
    position: i32,
    /// Whether it only reads the tables that scripts share, and KEYS and ARGV.
    only_reads: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Script,
    Function,
}

impl Interpreter {
    /// Creates an interpreter with nothing compiled. `entropy` determines the results of `math.random`.
    pub fn new(limits: Limits, entropy: u64) -> Self {
        let limits = Limits { memory_bytes: limits.memory_bytes.min(MEMORY_BYTES_MAX) };
        let mut state = State::new(limits.memory_bytes, Session { random: Random::new(entropy), ..Session::default() });
        let mut stack = state.stack();
        // Lua makes this text after it has caught an error. Since it exists already, that cannot fail.
        stack.push_text(b"error in error handling");
        stack.push_function(base::on_error, 0);
        let on_error = stack.top();
        let fields = on_error + 1;
        reply::FIELDS.iter().for_each(|name| stack.push_text(name.as_bytes()));
        stack.push_text(b"KEYS");
        let keys_name = stack.top();
        stack.push_text(b"ARGV");
        let argv_name = stack.top();
        stack.push_table(0);
        let keys = stack.top();
        stack.push_table(0);
        let argv = stack.top();
        stack.push_table(0);
        let scripts = stack.top();
        stack.push_table(0);
        let libraries = stack.top();
        let globals = sandbox::open(&mut stack, on_error);
        stack.push_copy(globals.scripts);
        stack.set_globals();
        let count = stack.top();
        let slots = Slots { on_error, fields, keys_name, argv_name, keys, argv, scripts, libraries, globals, count };
        for (name, table) in [(keys_name, keys), (argv_name, argv)] {
            stack.push_copy(name);
            stack.push_copy(table);
            stack.set(globals.scripts_direct).expect("a name is a key");
        }
        Self { state, slots, limits, scripts: Compiled::new(), libraries: Compiled::new(), mode: Mode::Script }
    }

    /// Compiles a script, for EVAL and SCRIPT LOAD.
    ///
    /// # Errors
    /// [`ScriptError`] if the text is not Lua.
    pub fn check(&mut self, script: &Script) -> Result<(), ScriptError> {
        self.compiled(script).map(drop)
    }

    fn compiled(&mut self, script: &Script) -> Result<CompiledScript, ScriptError> {
        match self.scripts.get(script.id()) {
            Some(compiled) => Ok(compiled),
            None => self.compile(script),
        }
    }

    fn compile(&mut self, script: &Script) -> Result<CompiledScript, ScriptError> {
        if self.scripts.is_full() || self.keeps_too_much() {
            self.forget_scripts();
        }
        self.select(Mode::Script);
        let slots = self.slots;
        let mut stack = self.state.stack();
        let result = stack.load(script.code(), c"@user_script");
        let result = match result {
            Ok(()) => {
                let only_reads = analysis::only_reads(&stack.compiled());
                if only_reads {
                    stack.push_copy(slots.globals.scripts_direct);
                    stack.set_environment();
                }
                let compiled = CompiledScript { position: self.scripts.next_position(), only_reads };
                stack.set_item(slots.scripts, compiled.position);
                self.scripts.insert(*script.id(), script.body().len(), compiled);
                Ok(compiled)
            }
            Err(_) => Err(failure::of_compiler("ERR Error compiling script (new function): ", &stack)),
        };
        stack.truncate(slots.count);
        result
    }

    /// Compiles a script if that has not happened yet, runs it and writes its result.
    ///
    /// # Errors
    /// [`ScriptError`] if the script is not Lua or fails. Nothing is written then.
    pub fn run(
        &mut self,
        script: &Script,
        keys: Args<'_>,
        arguments: Args<'_>,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
    ) -> Result<(), ScriptError> {
        let compiled = self.compiled(script)?;
        self.select(Mode::Script);
        let slots = self.slots;
        self.execute(script.digest(), host, reply, |stack| {
            if compiled.only_reads {
                set_arguments(stack, slots.keys, keys);
                set_arguments(stack, slots.argv, arguments);
            } else {
                for (name, texts) in [(slots.keys_name, keys), (slots.argv_name, arguments)] {
                    stack.push_copy(name);
                    stack.push_texts(texts);
                    stack.set(slots.globals.scripts_real).expect("a name is a key");
                }
            }
            stack.push_item(slots.scripts, compiled.position);
            0
        })
    }

    /// Drops all compiled scripts: SCRIPT FLUSH.
    pub fn forget_scripts(&mut self) {
        self.scripts.clear();
        self.replace_table(self.slots.scripts);
    }

    /// Drops all libraries except these, with their local variables.
    pub fn keep_libraries<'l>(&mut self, kept: impl IntoIterator<Item = &'l Library>) {
        let kept: HashSet<_> = kept.into_iter().map(Library::id).collect();
        let (mut stack, dropped) = (self.state.stack(), self.libraries.extract(|id| !kept.contains(id)));
        for position in &dropped {
            stack.push_nil();
            stack.set_item(self.slots.libraries, *position);
        }
        stack.push_nil();
        stack.set_item(self.slots.globals.callbacks, 1);
        if !dropped.is_empty() {
            stack.collect_garbage();
        }
    }

    /// Returns the bytes that Lua uses.
    pub fn memory_used(&mut self) -> usize {
        self.state.stack().context().memory_used()
    }

    /// Runs the text of a library and returns what it registers: FUNCTION LOAD.
    ///
    /// # Errors
    /// [`ScriptError`] if the text is not a library or fails.
    pub fn register(&mut self, code: &[u8], host: &mut dyn Host) -> Result<Library, ScriptError> {
        let source = Source::parse(code)?;
        let loading = self.load(&source, Loading::first(), host)?;
        if loading.functions.is_empty() {
            return Err(ScriptError::new("ERR No functions registered"));
        }
        let library = Library::new(&source.name, code, loading.functions);
        self.keep_callbacks(&library);
        self.bound_kept(host);
        Ok(library)
    }

    /// Runs a function of a library: FCALL. Loads the library if that has not happened yet.
    ///
    /// Local variables of a library keep their values from call to call. Each interpreter has its own, and they start
    /// again when the library is loaded again.
    ///
    /// # Errors
    /// [`ScriptError`] if the library has no such function, or if it fails. Nothing is written then.
    pub fn call(
        &mut self,
        library: &Library,
        function: &str,
        keys: Args<'_>,
        arguments: Args<'_>,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
    ) -> Result<(), ScriptError> {
        let callback = library.function(function).ok_or_else(|| ScriptError::new("ERR Function not found"))?;
        let position = match self.libraries.get(&library.id()) {
            Some(position) => position,
            None => {
                self.load(&Source::parse(library.code())?, Loading::again(), host)?;
                self.keep_callbacks(library)
            }
        };
        self.select(Mode::Function);
        let slots = self.slots;
        self.execute(&callback.name, host, reply, |stack| {
            stack.push_item(slots.libraries, position);
            stack.push_field(stack.top(), &callback.name);
            stack.push_texts(keys);
            stack.push_texts(arguments);
            2
        })
    }

    /// Calls what `push` has put on the stack, a function and this number of arguments, and writes its result.
    fn execute(
        &mut self,
        name: &str,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
        push: impl FnOnce(&mut Stack<'_>) -> i32,
    ) -> Result<(), ScriptError> {
        let slots = self.slots;
        let (result, memory_added) = self.state.run(host, |stack| {
            stack.truncate(slots.count);
            let context = stack.context();
            context.session.reset();
            let memory = context.memory_used();
            let arguments = push(stack);
            let result = match stack.call(arguments, Some(1), Some(slots.on_error)) {
                Ok(()) => reply::write(stack, slots.fields, reply).map_err(|raise| {
                    stack.push_error(raise);
                    failure::of_script(stack, name)
                }),
                Err(_) => Err(failure::of_script(stack, name)),
            };
            stack.truncate(slots.count);
            context.session.shrink();
            (result, context.memory_used().saturating_sub(memory))
        });
        if memory_added > GARBAGE_BYTES_KEPT {
            self.forget_arguments();
        }
        self.bound_kept(host);
        result
    }

    /// Drops all code if too much memory stays in use between runs.
    fn bound_kept(&mut self, host: &mut dyn Host) {
        if self.keeps_too_much() {
            self.forget_scripts();
        }
        if self.keeps_too_much() {
            host.log(LogLevel::Warning, b"functions keep too much memory, so their local variables start anew");
            self.keep_libraries([]);
        }
    }

    /// Returns whether what stays between runs exceeds its share. Looks only when half as much again is in use, so
    /// that collections are rare.
    fn keeps_too_much(&mut self) -> bool {
        let (stack, most) = (self.state.stack(), self.limits.memory_bytes / KEPT_SHARE);
        stack.context().memory_used() > most + most / 2 && {
            stack.collect_garbage();
            stack.context().memory_used() > most
        }
    }

    /// Drops the arguments of the last script, which would otherwise stay until the next one, and all garbage.
    fn forget_arguments(&mut self) {
        let slots = self.slots;
        let mut stack = self.state.stack();
        for (name, table) in [(slots.keys_name, slots.keys), (slots.argv_name, slots.argv)] {
            stack.push_table(0);
            stack.replace(table);
            for globals in [slots.globals.scripts_direct, slots.globals.scripts_real] {
                stack.push_copy(name);
                stack.push_copy(table);
                stack.set(globals).expect("a name is a key");
            }
        }
        stack.collect_garbage();
    }

    /// Runs the text of a library. Its callbacks are in the table for them afterwards.
    fn load(&mut self, source: &Source<'_>, loading: Loading, host: &mut dyn Host) -> Result<Loading, ScriptError> {
        self.select(Mode::Function);
        let slots = self.slots;
        self.state.run(host, |stack| {
            stack.truncate(slots.count);
            let session = &stack.context().session;
            session.reset();
            if stack.load(source.code, c"@user_function").is_err() {
                return Err(failure::of_compiler("ERR Error compiling function: ", stack));
            }
            stack.push_table(0);
            stack.set_item(slots.globals.callbacks, 1);
            stack.push_copy(slots.globals.loading);
            stack.set_field(slots.globals.functions_link, "__index");
            session.loading.replace(Some(loading));
            let result = stack.call(0, Some(0), None);
            let result = result.map_err(|_| failure::of_library(stack));
            let loading = session.loading.take();
            stack.truncate(slots.count);
            stack.push_copy(slots.globals.functions_real);
            stack.set_field(slots.globals.functions_link, "__index");
            result.map(|()| loading.expect("nothing else takes it"))
        })
    }

    /// Keeps the callbacks of the library that was just loaded. Returns their position.
    fn keep_callbacks(&mut self, library: &Library) -> i32 {
        if self.libraries.is_full() {
            self.libraries.clear();
            self.replace_table(self.slots.libraries);
        }
        let position = self.libraries.next_position();
        let mut stack = self.state.stack();
        stack.push_item(self.slots.globals.callbacks, 1);
        stack.set_item(self.slots.libraries, position);
        self.libraries.insert(library.id(), library.code().len(), position);
        position
    }

    /// Exchanges a table that stays on the stack for an empty one.
    fn replace_table(&mut self, slot: i32) {
        let mut stack = self.state.stack();
        stack.push_table(0);
        stack.replace(slot);
        stack.collect_garbage();
    }

    /// Selects the globals for code that is loaded from now on, and for coroutines.
    fn select(&mut self, mode: Mode) {
        if self.mode != mode {
            let globals = self.slots.globals;
            let mut stack = self.state.stack();
            stack.push_copy(if mode == Mode::Script { globals.scripts } else { globals.functions });
            stack.set_globals();
            self.mode = mode;
        }
    }
}

/// Replaces the arguments of the last run in a table.
fn set_arguments(stack: &mut Stack<'_>, table: i32, arguments: Args<'_>) {
    let count = stack.length(table);
    for position in arguments.len()..count {
        stack.push_nil();
        stack.set_item(table, position as i32 + 1);
    }
    stack.set_texts(table, arguments);
}

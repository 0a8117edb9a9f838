//! A host for tests: the commands of a node, and the script commands in their simplest form.

use std::{collections::HashMap, sync::Arc, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_commands::{Call, execute};
use node_protocol::{
    command_table::{Flags, Rejection, resolve},
    limits::VALUE_BYTES_MAX,
    resp::{Args, Protocol, Reply},
};
use node_store::{Store, StoreOptions, keyspace::Keyspace};
use script::{Host, Interpreter, Library, Limits, LogLevel, Script, ScriptError};

/// The time of all commands, in milliseconds since the Unix epoch.
const NOW_MS: u64 = 1_700_000_000_000;

/// A server with one connection.
pub(crate) struct Server {
    interpreter: Interpreter,
    commands: Commands,
    scripts: HashMap<String, Arc<Script>>,
    libraries: Vec<Library>,
    protocol: Protocol,
}

/// The commands that scripts may call.
pub(crate) struct Commands {
    store: Store,
    read_only: bool,
}

impl Server {
    pub(crate) fn new(protocol: Protocol) -> Self {
        let store = Store::new(&StoreOptions {
            origin: Origin::new(RegionId::MIN, Incarnation::FIRST),
            start: Time::ZERO,
            peers: vec![],
            stripes: 16,
            log_records: 1024,
            hash_seed: 1,
        });
        Self {
            interpreter: Interpreter::new(Limits::default(), 0),
            commands: Commands { store, read_only: false },
            scripts: HashMap::new(),
            libraries: Vec::new(),
            protocol,
        }
    }

    /// Executes a request. `None` if it is one that these tests do not know.
    pub(crate) fn execute(&mut self, args: Args<'_>) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, self.protocol);
        let name = String::from_utf8_lossy(&args[0]).to_ascii_uppercase();
        if (name.starts_with("EVAL") || name.starts_with("FCALL")) && split(args).is_none() {
            return None;
        }
        let result = match name.as_str() {
            "EVAL" | "EVAL_RO" => self.eval(&args[1], args, &mut reply),
            "EVALSHA" | "EVALSHA_RO" => {
                let digest = String::from_utf8_lossy(&args[1]).to_ascii_lowercase();
                match self.scripts.get(&digest).cloned() {
                    Some(script) => self.run(&script, args, &mut reply),
                    None => {
                        reply.error("NOSCRIPT No matching script. Please use EVAL.");
                        Ok(())
                    }
                }
            }
            "FCALL" | "FCALL_RO" => self.fcall(args, &mut reply),
            "SCRIPT" | "FUNCTION" => return self.manage(args),
            _ => {
                self.commands.call(args, self.protocol, &mut out);
                return Some(out);
            }
        };
        if let Err(error) = result {
            Reply::new(&mut out, self.protocol).error_bytes(error.as_bytes());
        }
        Some(out)
    }

    fn load(&mut self, body: &[u8]) -> Result<Arc<Script>, ScriptError> {
        let script = Script::new(body)?;
        self.interpreter.check(&script)?;
        Ok(self.scripts.entry(script.digest().to_owned()).or_insert_with(|| Arc::new(script)).clone())
    }

    fn eval(&mut self, body: &[u8], args: Args<'_>, reply: &mut Reply<'_>) -> Result<(), ScriptError> {
        let script = self.load(body)?;
        self.run(&script, args, reply)
    }

    fn run(&mut self, script: &Script, args: Args<'_>, reply: &mut Reply<'_>) -> Result<(), ScriptError> {
        let (keys, arguments) = split(args).expect("the request was checked");
        let is_read_only = args[0].to_ascii_uppercase().ends_with(b"_RO");
        if is_read_only && script.flags().has_header && !script.flags().no_writes {
            reply.error("ERR Can not execute a script with write flag using *_ro command.");
            return Ok(());
        }
        self.commands.read_only = is_read_only || script.flags().no_writes;
        self.interpreter.run(script, keys, arguments, &mut self.commands, reply)
    }

    fn fcall(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> Result<(), ScriptError> {
        let name = str::from_utf8(&args[1]).expect("the name of a function is ASCII");
        let found = self.libraries.iter().find_map(|library| Some((library, library.function(name)?)));
        let Some((library, function)) = found else {
            reply.error("ERR Function not found");
            return Ok(());
        };
        if args[0].to_ascii_uppercase().ends_with(b"_RO") && !function.flags.no_writes {
            reply.error("ERR Can not execute a script with write flag using *_ro command.");
            return Ok(());
        }
        self.commands.read_only = function.flags.no_writes;
        let (keys, arguments) = split(args).expect("the request was checked");
        self.interpreter.call(library, name, keys, arguments, &mut self.commands, reply)
    }

    fn add(&mut self, library: Library, replace: bool, reply: &mut Reply<'_>) {
        let same = self.libraries.iter().position(|other| other.name() == library.name());
        if same.is_some() && !replace {
            return reply.error(format_args!("ERR Library '{}' already exists", library.name()));
        }
        let others = self.libraries.iter().filter(|other| other.name() != library.name());
        let mut names = others.flat_map(|other| other.functions()).map(|function| &function.name);
        if let Some(name) = names.find(|name| library.function(name).is_some()) {
            return reply.error(format_args!("ERR Function {name} already exists"));
        }
        same.map(|position| self.libraries.remove(position));
        reply.text(library.name());
        self.libraries.push(library);
    }

    fn manage(&mut self, args: Args<'_>) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, self.protocol);
        let name = |index| String::from_utf8_lossy(args.get(index).unwrap_or_default()).to_ascii_uppercase();
        let [name, subcommand] = [name(0), name(1)];
        let result = match (name.as_str(), subcommand.as_str()) {
            ("SCRIPT", "LOAD") if args.len() == 3 => self.load(&args[2]).map(|script| reply.text(script.digest())),
            ("SCRIPT", "FLUSH") if args.get(2).is_none_or(|mode| mode == b"SYNC") => {
                self.scripts.clear();
                self.interpreter.forget_scripts();
                reply.ok();
                Ok(())
            }
            ("FUNCTION", "LOAD") if args.len() == 3 || args.get(2) == Some(b"REPLACE") => {
                let replace = args.len() > 3;
                let result = self.interpreter.register(&args[args.len() - 1], &mut self.commands);
                result.map(|library| self.add(library, replace, &mut reply))
            }
            ("FUNCTION", "FLUSH") if args.len() == 2 => {
                self.libraries.clear();
                reply.ok();
                Ok(())
            }
            ("FUNCTION", "DELETE") => {
                let before = self.libraries.len();
                self.libraries.retain(|library| library.name().as_bytes() != &args[2]);
                if self.libraries.len() < before {
                    reply.ok()
                } else {
                    reply.error("ERR Library not found")
                }
                Ok(())
            }
            _ => return None,
        };
        if let Err(error) = result {
            Reply::new(&mut out, self.protocol).error_bytes(error.as_bytes());
        }
        Some(out)
    }
}

/// Splits the arguments of EVAL and its relatives into keys and others. `None` if their number is wrong.
fn split(args: Args<'_>) -> Option<(Args<'_>, Args<'_>)> {
    let count: usize = str::from_utf8(args.get(2)?).ok()?.parse().ok()?;
    (count <= args.len() - 3).then(|| (args.from(3).until(count), args.from(3 + count)))
}

impl Host for Commands {
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) {
        let mut reply = Reply::new(reply, protocol);
        let now = Now { wall: Time::from_unix_ms(NOW_MS), monotonic: Duration::from_millis(NOW_MS) };
        let mut keyspace = Keyspace::new(&self.store, now);
        match resolve(args) {
            _ if args[0].eq_ignore_ascii_case(b"EVAL") => {
                reply.error("ERR This Redis command is not allowed from script");
            }
            Err(Rejection::WrongArity(_)) => {
                reply.error("ERR Wrong number of args calling Redis command from script");
            }
            Err(_) => reply.error("ERR Unknown Redis command called from script"),
            Ok(command) if command.is(Flags::NOSCRIPT) => {
                reply.error("ERR This Redis command is not allowed from script");
            }
            Ok(command) if self.read_only && command.is(Flags::WRITE) => {
                reply.error("ERR Write commands are not allowed from read-only scripts.");
            }
            Ok(command) => {
                let mut call = Call {
                    args,
                    keyspace: &mut keyspace,
                    reply: &mut reply,
                    value_bytes_max: VALUE_BYTES_MAX,
                    random: NOW_MS,
                    database: node_protocol::database::Database::FIRST,
                };
                match execute(command.id, &mut call) {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => reply.error(error),
                    Err(_) => reply.error("ERR this command is not one of the store"),
                }
            }
        }
    }

    fn log(&mut self, _level: LogLevel, _message: &[u8]) {}

    fn is_killed(&mut self) -> bool {
        false
    }

    fn may_call(&mut self, args: Args<'_>) -> Option<bool> {
        let exists = !matches!(resolve(args), Err(Rejection::UnknownCommand | Rejection::UnknownSubcommand(_)));
        exists.then_some(true)
    }
}

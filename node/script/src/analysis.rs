//! Finds scripts that cannot change or keep the tables that all scripts share.
//!
//! A script sees its globals, the table `redis` and the libraries through fronts that refuse changes
//! ([`sandbox`](crate::sandbox)). That costs a short script a quarter of its time. Most scripts use such a table only
//! to take something out of it at once: `redis.call(…)`, `KEYS[1]`, `#ARGV`. They never hold the table itself, so they
//! can get the real one, and KEYS and ARGV need not be new tables in each run.
//!
//! This module reads the instructions that Lua 5.1 has compiled, in the form that `string.dump` gives them. It answers
//! yes only if it recognizes every use of such a table, and if no global is assigned.

/// The tables that a script must not hold.
const TABLES: [&[u8]; 13] = [
    b"ARGV",
    b"KEYS",
    b"bit",
    b"cjson",
    b"cmsgpack",
    b"coroutine",
    b"math",
    b"os",
    b"redis",
    b"server",
    b"string",
    b"struct",
    b"table",
];
/// What leads to the globals that other scripts see, with their KEYS and ARGV.
const OTHER_GLOBALS: [&[u8]; 3] = [b"_G", b"load", b"loadstring"];
/// The bytes before the first function: signature, version and the sizes of types.
const HEADER_BYTES: usize = 12;
/// How deep functions may be nested. Lua's compiler allows less.
const DEPTH_MAX: usize = 250;

/// The instructions that matter here, by their numbers.
mod operation {
    pub(super) const MOVE: u32 = 0;
    pub(super) const LOAD_CONSTANT: u32 = 1;
    pub(super) const GET_GLOBAL: u32 = 5;
    pub(super) const GET_TABLE: u32 = 6;
    pub(super) const SET_GLOBAL: u32 = 7;
    pub(super) const ADD: u32 = 12;
    pub(super) const MINUS: u32 = 18;
    pub(super) const LENGTH: u32 = 20;
}

/// Returns whether the compiled code of a script only takes values out of the shared tables.
pub(crate) fn only_reads(code: &[u8]) -> bool {
    let mut reader = Reader { rest: code.get(HEADER_BYTES..).unwrap_or_default() };
    reader.function(0) == Some(true)
}

/// Reads compiled code. Numbers are those of the machine.
struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    fn count(&mut self) -> Option<usize> {
        let bytes = self.take(4)?.try_into().ok()?;
        usize::try_from(i32::from_ne_bytes(bytes)).ok()
    }

    /// Reads a string, which has a zero byte at its end.
    fn string(&mut self) -> Option<&'a [u8]> {
        let length = usize::from_ne_bytes(self.take(size_of::<usize>())?.try_into().ok()?);
        let text = self.take(length)?;
        Some(text.strip_suffix(b"\0").unwrap_or(text))
    }

    /// Reads a function and those in it. Returns whether all of them only read; `None` if the code is not as expected.
    fn function(&mut self, depth: usize) -> Option<bool> {
        if depth > DEPTH_MAX {
            return None;
        }
        self.string()?;
        // Two lines, and four numbers of a byte.
        self.take(4 + 4 + 4)?;
        let instructions = self.count()?;
        let instructions = self.take(4 * instructions)?;
        let mut uses = Vec::new();
        for _ in 0..self.count()? {
            let constant = match self.take(1)?[0] {
                0 => None,
                1 => self.take(1).map(|_| None)?,
                3 => self.take(8).map(|_| None)?,
                4 => Some(self.string()?),
                _ => return None,
            };
            uses.push(match constant {
                Some(name) if TABLES.contains(&name) => Use::Consumed,
                Some(name) if OTHER_GLOBALS.contains(&name) => Use::None,
                _ => Use::Any,
            });
        }
        let mut only_reads = reads(instructions, &uses);
        for _ in 0..self.count()? {
            only_reads &= self.function(depth + 1)?;
        }
        // Lines, local variables and upvalues.
        let lines = self.count()?;
        self.take(4 * lines)?;
        for _ in 0..self.count()? {
            self.string()?;
            self.take(4 + 4)?;
        }
        for _ in 0..self.count()? {
            self.string()?;
        }
        Some(only_reads)
    }
}

/// One instruction. `b` and `c` are registers, or constants from 256 on.
struct Instruction {
    operation: u32,
    a: u32,
    b: u32,
    c: u32,
}

impl Instruction {
    fn new(bytes: &[u8; 4]) -> Self {
        let word = u32::from_ne_bytes(*bytes);
        Self { operation: word & 0x3f, a: word >> 6 & 0xff, b: word >> 23, c: word >> 14 & 0x1ff }
    }

    /// Returns the constant of an instruction that has only one operand besides its register.
    fn constant(&self) -> usize {
        (self.b << 9 | self.c) as usize
    }
}

/// What a script may do with the global of a name.
#[derive(Clone, Copy)]
enum Use {
    Any,
    /// Only take something out of it at once.
    Consumed,
    None,
}

/// Returns whether the instructions of one function only read. `uses` belongs to its constants.
fn reads(instructions: &[u8], uses: &[Use]) -> bool {
    let at = |start: usize| instructions[start..].as_chunks().0.iter().map(Instruction::new);
    at(0).enumerate().all(|(index, instruction)| match instruction.operation {
        operation::SET_GLOBAL => false,
        operation::GET_GLOBAL => match uses.get(instruction.constant()) {
            Some(Use::Any) => true,
            Some(Use::Consumed) => is_consumed(instruction.a, at(4 * (index + 1))),
            Some(Use::None) | None => false,
        },
        _ => true,
    })
}

/// Returns whether a table in a register is used for one look into it, whose result takes its place. Before that, the
/// script may compute the index in higher registers.
fn is_consumed(table: u32, instructions: impl Iterator<Item = Instruction>) -> bool {
    for Instruction { operation, a, b, c } in instructions {
        let reads_table = match operation {
            operation::LOAD_CONSTANT | operation::GET_GLOBAL => false,
            operation::MOVE | operation::LENGTH => b == table,
            operation::GET_TABLE | operation::ADD..=operation::MINUS => b == table || c == table,
            _ => return false,
        };
        if reads_table {
            let looks = operation == operation::GET_TABLE && c != table || operation == operation::LENGTH;
            return looks && a == table;
        }
        if a <= table {
            return false;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::only_reads;
    use crate::{lua::State, session::Session};

    #[track_caller]
    fn check(script: &str, expected: bool) {
        let mut state = State::new(1 << 20, Session::default());
        let mut stack = state.stack();
        stack.load(script.as_bytes(), c"@user_script").expect("the script is Lua");
        assert_eq!(only_reads(&stack.compiled()), expected, "{script}");
    }

    #[test]
    fn taking_a_value_out_of_a_table_is_reading() {
        check("local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end", true);
        check("for i = 1, #KEYS do redis.call('SET', KEYS[i], ARGV[i + 1]) end", true);
        check("local function f(x) return cjson.encode(x) end local t = {} t.x = KEYS[#KEYS] return f(t)", true);
        check("local call = redis.call return call('GET', KEYS[1])", true);
        check("return tonumber(ARGV[1]) + unpack({1})", true);
    }

    #[test]
    fn holding_a_table_or_setting_a_global_is_not() {
        for script in [
            "x = 1",
            "redis = nil",
            "local r = redis r.call = nil",
            "local r = redis return r.call",
            "redis.x = 1",
            "KEYS[1] = 'x'",
            "return {unpack(KEYS)}",
            "return KEYS",
            "string:x()",
            "return KEYS[KEYS]",
            "local function f() math.x = 1 end",
            "local t = {redis}",
            "return redis == nil",
            "local k = (KEYS or 1) k[1] = 2",
            "return function() return redis end",
            "return ARGV .. ''",
            "return _G.KEYS[1]",
            "return loadstring('return KEYS[1]')()",
        ] {
            check(script, false);
        }
    }
}

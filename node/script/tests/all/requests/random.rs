//! Random requests from a seed: values for `cjson`, `cmsgpack` and `struct`, patterns, and numbers.
//!
//! Each value goes into the library and comes back, or its error does. Most values are valid, with a change now and
//! then.

use node_protocol::resp::ArgsBuf;
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// How deep values are nested, at most.
const DEPTH_MAX: u32 = 4;

const JSON: &str = "local ok, v = pcall(cjson.decode, ARGV[1]) if not ok then return v end \
                    return select(2, pcall(cjson.encode, v))";
/// The order of keys that are tables depends on their addresses.
const MESSAGE_PACK: &str = "local function ordered(v) if type(v) ~= 'table' then return true end \
                            for k, x in pairs(v) do if type(k) == 'table' or not ordered(x) then return false end end \
                            return true end \
                            local r = {pcall(cmsgpack.unpack, ARGV[1])} \
                            return {#r, ordered(r) and select(2, pcall(cmsgpack.pack, r))}";
const UNPACK: &str = "local r = {pcall(struct.unpack, ARGV[1], ARGV[2], tonumber(ARGV[3]))} \
                      for i = 1, #r do r[i] = tostring(r[i]) end return r";
const PACK: &str = "local a = {} for i = 2, #ARGV do a[i - 1] = tonumber(ARGV[i]) or ARGV[i] end \
                    return {select(2, pcall(struct.pack, ARGV[1], unpack(a)))}";
const FIND: &str = "return {select(2, pcall(string.find, ARGV[1], ARGV[2]))}";
const REPLACE: &str = "return {select(2, pcall(string.gsub, ARGV[1], ARGV[2], ARGV[3]))}";
const NUMBER: &str = "local n = tonumber(ARGV[1]) if not n then return false end redis.call('SET', 'n', n) \
                      return {n, tostring(n), redis.call('GET', 'n'), cjson.encode({n})}";
const RANDOM: &str = "math.randomseed(ARGV[1]) return {math.random(100), math.random(-5, 5), tostring(math.random())}";

/// An endless source of requests.
pub(crate) struct Requests(Pcg64Mcg);

impl Requests {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Pcg64Mcg::seed_from_u64(seed))
    }

    pub(crate) fn next(&mut self) -> ArgsBuf {
        let random = &mut self.0;
        let (script, arguments) = match random.random_range(0..9) {
            0 | 1 => (JSON, vec![changed(json(random, 0).into_bytes(), random)]),
            2 | 3 => (MESSAGE_PACK, vec![changed(message_pack(random, 0), random)]),
            4 => (UNPACK, vec![format(random), bytes(random, 40), random.random_range(1..4).to_string().into_bytes()]),
            5 => {
                let values = (0..6).map(|_| if random.random_bool(0.8) { number(random) } else { text(random) });
                let values: Vec<_> = values.map(String::into_bytes).collect();
                (PACK, std::iter::once(format(random)).chain(values).collect())
            }
            6 => (FIND, vec![letters(random, "aab1_ (", 12), pattern(random)]),
            7 => (REPLACE, vec![letters(random, "aab1_ (", 12), pattern(random), letters(random, "x%1%0%2", 4)]),
            _ if random.random_bool(0.2) => (RANDOM, vec![random.random::<i32>().to_string().into_bytes()]),
            _ => (NUMBER, vec![number(random).into_bytes()]),
        };
        let start = [b"EVAL".to_vec(), script.as_bytes().to_vec(), b"0".to_vec()];
        start.into_iter().chain(arguments).collect()
    }
}

/// Changes one byte, seldom.
fn changed(mut bytes: Vec<u8>, random: &mut impl Rng) -> Vec<u8> {
    if random.random_bool(0.2) && !bytes.is_empty() {
        let at = random.random_range(0..bytes.len());
        match random.random_range(0..3) {
            0 => bytes[at] = random.random(),
            1 => bytes.truncate(at),
            _ => bytes.insert(at, *b"[]{},:\"\\ 0a".get(random.random_range(0..11)).expect("there are 11")),
        }
    }
    bytes
}

fn bytes(random: &mut impl Rng, most: usize) -> Vec<u8> {
    (0..random.random_range(0..=most)).map(|_| if random.random_bool(0.3) { 0 } else { random.random() }).collect()
}

fn letters(random: &mut impl Rng, alphabet: &str, most: usize) -> Vec<u8> {
    let alphabet = alphabet.as_bytes();
    (0..random.random_range(0..=most)).map(|_| alphabet[random.random_range(0..alphabet.len())]).collect()
}

fn text(random: &mut impl Rng) -> String {
    let alphabet: Vec<char> = "abcdefgh é€😀\"\\/\n\t\u{1}\u{7f}".chars().collect();
    (0..random.random_range(0..40)).map(|_| alphabet[random.random_range(0..alphabet.len())]).collect()
}

fn number(random: &mut impl Rng) -> String {
    match random.random_range(0..8) {
        0 => random.random_range(-40..300).to_string(),
        1 => random.random::<i32>().to_string(),
        2 => random.random::<i64>().to_string(),
        3 => (random.random::<f64>() * 1000.0).to_string(),
        4 => format!("{:e}", f64::from_bits(random.random())),
        5 => (random.random_range(-9999..9999) as f64 / 100.0).to_string(),
        6 => format!("{}e{}", random.random_range(-99..99), random.random_range(-25..25)),
        _ => format!("0x{:x}", random.random::<u32>()),
    }
}

fn json(random: &mut impl Rng, depth: u32) -> String {
    let kind = random.random_range(0..if depth < DEPTH_MAX { 9 } else { 5 });
    let count = random.random_range(0..8);
    match kind {
        0 => ["true", "false", "null"][random.random_range(0..3)].to_owned(),
        1 | 2 => number(random),
        3 | 4 => format!("\"{}\"", text(random).replace('\\', "\\u00e9").replace('"', "\\\"")),
        5 | 6 => format!("[{}]", (0..count).map(|_| json(random, depth + 1)).collect::<Vec<_>>().join(" ,")),
        _ => {
            let field = |_| format!("\"k{}\": {}", random.random_range(0..1000), json(random, depth + 1));
            format!("{{{}}}", (0..count).map(field).collect::<Vec<_>>().join(","))
        }
    }
}

fn message_pack(random: &mut impl Rng, depth: u32) -> Vec<u8> {
    let count = random.random_range(0..8_u8);
    match random.random_range(0..if depth < DEPTH_MAX { 9 } else { 6 }) {
        0 => vec![[0xc0, 0xc2, 0xc3][random.random_range(0..3)]],
        1 => vec![random.random_range(0..=0x7f)],
        2 => {
            let format = random.random_range(0xca..=0xd3_u8);
            let size = [4, 8, 1, 2, 4, 8, 1, 2, 4, 8][usize::from(format - 0xca)];
            std::iter::once(format).chain((0..size).map(|_| random.random())).collect()
        }
        3 => vec![random.random_range(0xe0..=0xff)],
        4 | 5 => {
            let text = bytes(random, 31);
            std::iter::once(0xa0 | text.len() as u8).chain(text).collect()
        }
        6 | 7 => {
            std::iter::once(0x90 | count).chain((0..count).flat_map(|_| message_pack(random, depth + 1))).collect()
        }
        _ => {
            let pair = |_| {
                let key = [vec![0xa2, b'k'], vec![random.random_range(b'a'..=b'z')]].concat();
                [key, message_pack(random, depth + 1)].concat()
            };
            std::iter::once(0x80 | count).chain((0..count).flat_map(pair)).collect()
        }
    }
}

/// Returns a format for `struct`.
fn format(random: &mut impl Rng) -> Vec<u8> {
    const OPTIONS: [&str; 24] = [
        "b", "B", "h", "H", "l", "L", "i", "I", "i3", "I7", "i16", "f", "d", "s", "c", "c3", "c0", "x", " ", "<", ">",
        "!", "!4", "y",
    ];
    (0..random.random_range(0..8)).flat_map(|_| OPTIONS[random.random_range(0..24)].bytes()).collect()
}

/// Returns a pattern. It is short, since some need time that grows with the power of their repetitions.
fn pattern(random: &mut impl Rng) -> Vec<u8> {
    const ITEMS: [&str; 26] = [
        "a", "b", ".", "%a", "%d", "%s", "%W", "[ab]", "[^a]", "[a-c_]", "(", ")", "()", "(a", "b)", "%1", "%b()",
        "%f[%a]", "^", "$", "*", "+", "-", "?", "%", "[",
    ];
    (0..random.random_range(0..7)).flat_map(|_| ITEMS[random.random_range(0..26)].bytes()).collect()
}

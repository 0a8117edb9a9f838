//! Makes random requests from their [syntax](crate::syntax).

use proptest::{
    collection::vec,
    prelude::{BoxedStrategy, Just, Strategy, any, prop_oneof},
    sample::select,
    strategy::Union,
};

use crate::syntax::LISTS;

/// The words of a request.
pub(crate) type Words = Vec<Vec<u8>>;

pub(crate) fn words(text: &str) -> Words {
    text.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

/// One or more requests that are sent together.
#[derive(Clone)]
pub(crate) struct Step(pub(crate) Vec<Words>);

impl std::fmt::Debug for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for request in &self.0 {
            f.debug_list().entries(request.iter().map(|word| word.escape_ascii().to_string())).finish()?;
        }
        Ok(())
    }
}

/// All keys that the test uses.
pub(crate) const KEYS: [&[u8]; 10] =
    [b"a", b"b", b"c", b"d", b"{a}x", b"", b"\xff\r\n\0", b"float:1", b"float:2", b"odd"];

pub(crate) fn command(commands: &[&'static str]) -> BoxedStrategy<Step> {
    let commands = commands.iter().map(|syntax| {
        let parts: Vec<_> = syntax.split(' ').map(part).collect();
        parts.prop_map(|parts| parts.concat())
    });
    let commands = Union::new(commands.map(Strategy::boxed)).boxed();
    // One request in twenty has a word too few or too many.
    let mutated = (commands, 0..40_u8, any::<bool>()).prop_map(|(mut request, mutation, lower)| {
        match mutation {
            // SPOP without its count would remove a random member.
            0 if request.len() > 1 && request[0] != b"SPOP" => drop(request.pop()),
            1 => request.push(b"x".to_vec()),
            _ => {}
        }
        if lower {
            request[0].make_ascii_lowercase();
        }
        Step(vec![request])
    });
    let dbsize = || {
        let exists = [b"EXISTS".to_vec()].into_iter().chain(KEYS.iter().map(|key| key.to_vec())).collect();
        Step(vec![exists, words("DBSIZE")])
    };
    prop_oneof![
        120 => mutated,
        2 => Just(dbsize()),
        1 => Just(Step(vec![words("DEBUG SLEEP 0.005")])),
    ]
    .boxed()
}

/// Returns random words for one word of a syntax.
fn part(word: &'static str) -> BoxedStrategy<Words> {
    if let Some(repeated) = word.strip_suffix('*') {
        return vec(kind(repeated), 0..=3).prop_map(|parts| parts.concat()).boxed();
    }
    if word.chars().any(|letter| letter.is_ascii_lowercase()) { kind(word) } else { Just(words(word)).boxed() }
}

/// Returns a random value of the kind with this name.
fn kind(name: &str) -> BoxedStrategy<Words> {
    if let Some((_, texts)) = LISTS.iter().find(|(list, _)| *list == name) {
        return select(texts.split('|').collect::<Vec<_>>()).prop_map(words).boxed();
    }
    let key = |keys: &'static [&'static [u8]]| select(keys).prop_map(|key| vec![key.to_vec()]).boxed();
    let with = |option: &'static str, argument: &str| {
        kind(argument).prop_map(move |argument| [words(option), argument].concat()).boxed()
    };
    let bytes = vec(any::<u8>(), 0..100).prop_map(|value| vec![value]).boxed();
    let union = |kinds: Vec<BoxedStrategy<Words>>| Union::new(kinds).boxed();
    match name {
        // Most commands use few keys, so that these often exist.
        "key" => prop_oneof![key(&KEYS[..2]), key(&KEYS[..7])].boxed(),
        // More members than a small collection has.
        "many" => Just((0..150).flat_map(|number| words(&number.to_string())).collect()).boxed(),
        "many-pairs" => {
            Just((0..150).flat_map(|number| words(&format!("{number} {}", 149 - number))).collect()).boxed()
        }
        // Two of them outgrow a small collection.
        "long-field" => Just(vec![b"long".to_vec(), vec![b'x'; 1_000]]).boxed(),
        // Enough for a dense HyperLogLog.
        "thousands" => Just((0..3_000).flat_map(|number| words(&number.to_string())).collect()).boxed(),
        "field-action" => {
            let field = |action| (with(action, "field-type"), kind("field-offset")).prop_map(|(a, b)| [a, b].concat());
            let change = |action| (field(action), kind("amount")).prop_map(|(a, b)| [a, b].concat()).boxed();
            union(vec![field("GET").boxed(), change("SET"), change("incrby")])
        }
        "float-key" => key(&KEYS[7..9]),
        "odd-key" => key(&KEYS[9..]),
        "value" => union(vec![kind("text"), kind("integer"), bytes]),
        "pair" => (kind("key"), kind("value")).prop_map(|(key, value)| [key, value].concat()).boxed(),
        "small" => (-12..12_i32).prop_map(|number| vec![number.to_string().into_bytes()]).boxed(),
        "end" => union(vec![
            with("EX", "seconds"),
            with("px", "milliseconds"),
            with("EXAT", "second"),
            with("PXAT", "millisecond"),
        ]),
        "set-option" => union(vec![kind("set-flag"), kind("end"), kind("end")]),
        "getex-option" => union(vec![kind("getex-flag"), kind("end"), kind("end")]),
        "scan-option" => union(vec![with("MATCH", "pattern"), kind("scan-flag")]),
        other => panic!("there is no kind {other}"),
    }
}

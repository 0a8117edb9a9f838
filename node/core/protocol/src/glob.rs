//! Glob patterns as used by KEYS, SCAN, CONFIG GET and COMMAND LIST.
//!
//! The rules are those of Redis, and no crate implements them: `*`, `?`, `[a-z]`, `[^a-z]`, `\` before any of these.
//! Patterns match bytes, not characters. These corner cases are kept, since clients may rely on them:
//!
//! * a class that is not closed ends with the pattern, and an empty one matches nothing;
//! * a range may be reversed: `[z-a]` is `[a-z]`;
//! * a `\` in a class makes the next byte a literal member, which matches exactly, even if case is ignored;
//! * a `\` at the very end of the pattern is a literal byte;
//! * the empty text matches only the empty pattern, not even `*`. (For SCAN and KEYS the pattern `*` means "all" before
//!   they call this module, see [`matches_all`].)
//!
//! Redis matches by recursion, one level for each `*`, which takes exponential time on patterns such as `a*a*a*b` until
//! it gives up (CVE-2022-36021). Here a mismatch returns only to the last `*`: any text that an earlier `*` could still
//! match can be matched by the last one instead. So the time is at most the length of the pattern times that of the
//! text, and there is no recursion.

/// Whether upper and lower case are equivalent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// They are different: for keys.
    Sensitive,
    /// They are equivalent, for ASCII letters: for names of commands and parameters.
    Insensitive,
}

/// Returns whether callers may treat `pattern` as "everything", without matching.
pub fn matches_all(pattern: &[u8]) -> bool {
    pattern == b"*"
}

/// Returns whether `text` matches `pattern`.
pub fn matches(pattern: &[u8], text: &[u8], case: Case) -> bool {
    if text.is_empty() {
        return pattern.is_empty();
    }
    let (mut pattern, mut text) = (pattern, text);
    // The pattern after the last `*`, and the text that this `*` has not matched yet.
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            if rest.is_empty() {
                return true;
            }
            pattern = rest;
            retry = Some((rest, text));
            continue;
        }
        let Some((&byte, text_rest)) = text.split_first() else {
            // Any remaining `*` was handled above, and matching more text with the last `*` cannot help.
            return pattern.is_empty();
        };
        match one(pattern, byte, case) {
            Some(pattern_rest) => (pattern, text) = (pattern_rest, text_rest),
            None => {
                let Some((after_star, [_, unswallowed @ ..])) = retry else { return false };
                (pattern, text) = (after_star, unswallowed);
                retry = Some((after_star, unswallowed));
            }
        }
    }
}

/// Matches one byte against the element at the start of `pattern`, which is not `*`. Returns the pattern after it.
fn one(pattern: &[u8], byte: u8, case: Case) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', class @ ..] => {
            let (member, rest) = class_member(class, byte, case);
            (!member).then_some(rest)
        }
        [b'[', class @ ..] => {
            let (member, rest) = class_member(class, byte, case);
            member.then_some(rest)
        }
        [b'\\', plain, rest @ ..] | [plain, rest @ ..] => same(*plain, byte, case).then_some(rest),
    }
}

/// Returns whether `byte` is in the class whose members begin at `class`, and the pattern after the class.
fn class_member(mut class: &[u8], byte: u8, case: Case) -> (bool, &[u8]) {
    let mut member = false;
    loop {
        match class {
            [] => return (member, class),
            [b'\\', plain, rest @ ..] => {
                member |= *plain == byte;
                class = rest;
            }
            [b']', rest @ ..] => return (member, rest),
            [from, b'-', to, rest @ ..] => {
                let [from, to, byte] = [*from, *to, byte].map(|byte| fold(byte, case));
                member |= (from.min(to)..=from.max(to)).contains(&byte);
                class = rest;
            }
            [plain, rest @ ..] => {
                member |= same(*plain, byte, case);
                class = rest;
            }
        }
    }
}

fn same(a: u8, b: u8, case: Case) -> bool {
    fold(a, case) == fold(b, case)
}

fn fold(byte: u8, case: Case) -> u8 {
    match case {
        Case::Sensitive => byte,
        Case::Insensitive => byte.to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{Case, matches, one};

    #[track_caller]
    fn check(pattern: &str, yes: &[&str], no: &[&str]) {
        for (texts, expected) in [(yes, true), (no, false)] {
            for text in texts {
                let found = matches(pattern.as_bytes(), text.as_bytes(), Case::Sensitive);
                assert_eq!(found, expected, "{pattern:?} against {text:?}");
            }
        }
    }

    #[test]
    fn stars_and_question_marks() {
        check("h?llo", &["hello", "hallo"], &["hllo", "heello"]);
        check("h*llo", &["hllo", "heeeello", "hllollo"], &["hell", "xhllo"]);
        check("*", &["a", "abc"], &[""]);
        check("**", &["a"], &[""]);
        check("a*", &["a", "ab"], &["b", ""]);
        check("a**", &["a"], &[]);
        check("*a", &["a", "ba", "aa"], &["ab"]);
        check("*a*b*", &["ab", "xaxbx"], &["ba", "a"]);
        check("", &[""], &["a"]);
        check("?", &["a"], &["", "ab"]);
    }

    #[test]
    fn classes_and_their_corner_cases() {
        check("h[ae]llo", &["hello", "hallo"], &["hillo"]);
        check("h[^e]llo", &["hallo", "hbllo"], &["hello"]);
        check("h[a-b]llo", &["hallo", "hbllo"], &["hcllo"]);
        check("[z-a]", &["m"], &["M"]);
        check("[]", &[], &["a", "]"]);
        check("[^]", &["a"], &["", "ab"]);
        check("[abc", &["a", "c"], &["d", "ab"]);
        check("[", &[], &["["]);
        check("[^", &["x"], &[]);
        check("[a-", &["a", "-"], &["b"]);
        check("[a-]", &["^", "a", "]"], &["b", "-"]);
        check("[\\]]", &["]"], &["\\"]);
        check("[\\", &["\\"], &["["]);
    }

    #[test]
    fn backslash_makes_the_next_byte_literal() {
        check("a\\*", &["a*"], &["ab", "a\\*"]);
        check("a\\", &["a\\"], &["a"]);
        check("\\?\\[", &["?["], &["a["]);
    }

    #[test]
    fn case_is_ignored_on_request() {
        for (pattern, text, expected) in
            [("GeT*", "getRANGE", true), ("[A-c]", "B", true), ("[\\A]", "a", false), ("\\A", "a", true)]
        {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes(), Case::Insensitive), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn hostile_pattern_does_not_take_exponential_time() {
        let pattern = [b"a*".repeat(5_000), b"b".to_vec()].concat();
        assert!(!matches(&pattern, &b"a".repeat(10_000), Case::Sensitive));
    }

    /// The definition in its simplest form: a star matches any number of bytes, every other element matches one.
    fn by_definition(pattern: &[u8], text: &[u8], case: Case) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|taken| by_definition(rest, &text[taken..], case)),
            (_, [byte, text @ ..]) => one(pattern, *byte, case).is_some_and(|rest| by_definition(rest, text, case)),
            (_, []) => pattern.is_empty(),
        }
    }

    proptest! {
        #[test]
        fn matcher_agrees_with_the_definition(pattern in r"[ab*?\[\]^\\B-]{0,8}", text in r"[abB\]\\^-]{1,8}") {
            for case in [Case::Sensitive, Case::Insensitive] {
                let expected = by_definition(pattern.as_bytes(), text.as_bytes(), case);
                assert_eq!(matches(pattern.as_bytes(), text.as_bytes(), case), expected, "{pattern:?} {text:?}");
            }
        }
    }
}

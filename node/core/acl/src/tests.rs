//! Tests of rules, checks, files and the log.

use clock::Time;
use node_protocol::{
    command_table::{TABLE, resolve},
    database::Database,
    resp::{ArgsBuf, Limits, Parsed, Parser},
};
use proptest::{
    collection::vec,
    prelude::{Strategy, prop_assert_eq, prop_assume, proptest},
    sample::select,
};

use super::{Denial, Dialect, Event, Fault, Log, Reason, Request, User, file};
use crate::limits::USER_RULES_MAX;

pub(super) const DIALECT: Dialect = Dialect { hash, all_channels: false };

/// Stands in for SHA-256, which the tests of the node use. A password of one letter is easy to recognize.
fn hash(text: &[u8]) -> super::Hash {
    if let [letter] = text {
        return [*letter; _];
    }
    let bytes = xxhash_rust::xxh3::xxh3_128(text).to_be_bytes();
    std::array::from_fn(|index| bytes[index % bytes.len()])
}

fn changed(user: User, rules: &str) -> Result<User, Fault> {
    user.with(rules.split(' ').map(str::as_bytes), DIALECT).map_err(|error| error.fault)
}

fn user(rules: &str) -> User {
    changed(User::new("u", false), rules).unwrap()
}

fn check(user: &User, line: &str) -> Result<(), Denial> {
    let args: ArgsBuf = line.split(' ').collect();
    user.check(&Request { command: resolve(args.as_args()).unwrap(), args: args.as_args(), database: Database::FIRST })
}

fn any_user() -> impl Strategy<Value = User> {
    const RULES: &str = "on,off,nopass,resetpass,>a,>b,<a,reset,~*,~a*,%R~a*,%W~*,%R~*,~b),resetkeys,&*,&c,\
        resetchannels,+@all,-@all,+@read,-@slow,+@connection,-@connection,-@admin,+config,-config|set,+config|get,+get,\
        -get,+select|0,-select,+debug|x,-debug,-migrate,(+get ~b*),(~x) +set),(),clearselectors,skip-sanitize-payload";
    vec(select(RULES.split(',').collect::<Vec<_>>()), 0..12).prop_map(|rules| {
        let apply = |user: User, rule: &str| user.clone().with([rule.as_bytes()].into_iter(), DIALECT).unwrap_or(user);
        rules.into_iter().fold(User::new("u", false), apply)
    })
}

/// Returns the decisions about a request for each command.
fn decisions(user: &User) -> Vec<Result<(), Denial>> {
    let args: ArgsBuf = ["name", "0", "a", "b"].into_iter().collect();
    TABLE
        .iter()
        .map(|command| user.check(&Request { command, args: args.as_args(), database: Database::FIRST }))
        .collect()
}

proptest! {
    #[test]
    fn stored_or_printed_user_has_the_same_permissions(user in any_user()) {
        let mut copies = vec![User::restore("u", &user.stored(), DIALECT).unwrap()];
        if let Ok(text) = file::print([&user].into_iter(), DIALECT) {
            copies.extend(file::parse(&text, Dialect { all_channels: true, ..DIALECT }).unwrap());
        }
        for copy in copies {
            prop_assert_eq!(copy.line(), user.line());
            prop_assert_eq!(decisions(&copy), decisions(&user));
        }
    }

    #[test]
    fn shortcut_allows_nothing_that_the_full_check_denies(
        rules in "(\\+@all|\\+@read|\\+set) (%R|%W|)~a{0,18}[*?]?( %R~a{0,9}b\\*)?( \\(\\+del ~b\\*\\))?",
        key in "a{0,18}b?x{0,9}",
        name in "a{0,20}",
        (stored, selected) in select(vec![(0, 0), (1, 0), (1, 1)]),
    ) {
        // No pattern may follow the one for all keys.
        prop_assume!(!rules.contains(" ~* %"));
        let (user, [stored, database]) = (user(&rules), [stored, selected].map(|it| Database::new(it).unwrap()));
        let args: ArgsBuf = [name.as_bytes(), &stored.stored(key.as_bytes())[..], b"GET", b"b"].into_iter().collect();
        let shortcut = user.shortcut();
        let allows = |command| shortcut.allows(command, &args.as_args()) || shortcut.allows_in(database, command, args.as_args());
        for command in TABLE.iter().filter(|command| allows(command)) {
            prop_assert_eq!(user.check(&Request { command, args: args.as_args(), database }), Ok(()), "{}", command.name);
        }
    }

    #[test]
    fn any_file_is_read_or_refused(text in "(user |u |[-+~%&(><#!@|)R \n]|get|all|config){0,30}") {
        _ = file::parse(text.as_bytes(), DIALECT);
    }
}

#[test]
fn shortcut_knows_keys_of_any_length_as_clients_send_them() {
    let allows = |rules, key: &str| {
        let (request, mut parser) = (format!("*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n", key.len()), Parser::new());
        let Ok(Parsed::Request { args, .. }) = parser.parse(request.as_bytes(), &Limits::default()) else { panic!() };
        user(rules).shortcut().allows(resolve(args).unwrap(), &args)
    };
    assert!(allows("+@all -@dangerous ~*", "") && allows("+get ~a*", "a") && allows("+get ~a* ~b:*", "b:1"));
    assert!(allows("+get ~sixteen:letters:*", "sixteen:letters:1"));
    assert!(!allows("+get ~sixteen:letters:*", "Sixteen:letters:1") && !allows("+get ~ab*", "a"));
}

#[test]
fn one_selector_has_to_allow_the_whole_request() {
    let user = user("+@all %R~r* %W~w* &news.* (+copy ~x* ~y[ab])");
    for (line, decision) in [
        ("COPY r w", Ok(())),
        ("COPY x ya", Ok(())),
        ("COPY x w", Err(Denial::Key(2))),
        ("SET w v", Ok(())),
        ("SET w v GET", Err(Denial::Key(1))),
        ("STRLEN w", Ok(())),
        ("BITFIELD r OVERFLOW SAT GET u4 0", Ok(())),
        ("BITFIELD r GET u4 0 SET u4 0 1", Err(Denial::Key(1))),
        ("SORT r BY nosort STORE w", Ok(())),
        ("SORT_RO r LIMIT 0 1 GET r*", Err(Denial::Pattern(6))),
        ("REGION FETCH w", Err(Denial::Key(2))),
        ("REGION CONFLICTS", Err(Denial::AllKeys)),
        ("SUBSCRIBE news.a sport", Err(Denial::Channel(2))),
        ("PSUBSCRIBE news.*", Ok(())),
        ("PSUBSCRIBE news.a*", Err(Denial::Channel(1))),
    ] {
        assert_eq!(check(&user, line), decision, "{line}");
    }
}

#[test]
fn categories_cover_the_subcommands_that_have_them() {
    let user = user("~* +@cache +@region -@dangerous");
    for (line, is_allowed) in
        [("CACHE GET k", true), ("REGION LAG", true), ("REGION REMOVE x", false), ("GET k", false), ("AUTH x", true)]
    {
        assert_eq!(check(&user, line).is_ok(), is_allowed, "{line}");
    }
}

#[test]
fn stored_name_of_a_key_does_not_get_around_select() {
    let args: ArgsBuf = [b"GET".to_vec(), Database::new(1).unwrap().stored(b"k")].into_iter().collect();
    let request =
        Request { command: resolve(args.as_args()).unwrap(), args: args.as_args(), database: Database::FIRST };
    assert_eq!(user("~* +get +select|0").check(&request), Err(Denial::Key(1)));
    assert_eq!(user("~* +get +select").check(&request), Ok(()));
    assert_eq!(user("~k +get").check(&Request { database: Database::new(1).unwrap(), ..request }), Ok(()));
}

#[test]
fn rules_may_name_commands_of_redis_but_no_misspelt_ones() {
    let line = user("+@all -MIGRATE -module|load -@json +json.get +debug|segfault").line();
    assert!(line.ends_with(b"+@all -migrate -module|load -@json +json.get +debug|segfault"));
    for rule in ["-flushal", "-@dangerus", "+config|gets", "-get|k", "db=0"] {
        assert!(changed(user(""), rule).is_err(), "{rule}");
    }
    let later = User::restore("u", b"on ~* +@all -future -get", DIALECT).unwrap();
    assert_eq!((check(&later, "GET k"), check(&later, "DEL k")), (Err(Denial::Command), Ok(())));
    assert_eq!(User::restore("u", b"on ~* +@all db=0", DIALECT), Err(Fault::Syntax));
}

#[test]
fn rules_of_a_user_are_limited() {
    let half = |start: char| (0..USER_RULES_MAX / 2).map(|n| format!("{start}{n}")).collect::<Vec<_>>().join(" ");
    assert_eq!(changed(user(&half('~')), &half('&')), Err(Fault::TooMany));
}

#[test]
fn error_in_a_file_has_its_line_and_no_password() {
    for (text, error) in [
        ("# users\r\n\r\nuser a on\r\nuser a off", "line 4: Duplicate user 'a' found"),
        ("user a on >two words", "line 1: Syntax error"),
        ("user a <secret", "line 1: The password you are trying to remove from the user does not exist"),
        ("user a +gett", "line 1: Error in applying operation '+gett': Unknown command or category name in ACL"),
        ("secret", "line 1: should start with user keyword followed by the username"),
        ("user meridian-node on", "line 1: The username 'meridian-node' is reserved"),
    ] {
        assert_eq!(file::parse(text.as_bytes(), DIALECT).unwrap_err().to_string(), error);
    }
}

#[test]
fn log_groups_repetitions_within_a_minute() {
    let mut log = Log::default();
    for (key, second) in [("a", 0), ("b", 1), ("a", 2), ("c", 3), ("c", 99)] {
        let event = Event::new(Reason::Key, "toplevel", key.as_bytes(), b"u");
        log.note(event, String::new(), Time::from_unix_ms(second * 1_000), 3);
    }
    assert_eq!(log.entries().map(|entry| (entry.id, entry.count)).collect::<Vec<_>>(), [(3, 1), (2, 1), (0, 2)]);
    assert_eq!(log.count(Reason::Key), 5);
}

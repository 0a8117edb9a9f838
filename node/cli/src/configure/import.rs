//! `meridian config import`: translates a redis.conf or valkey.conf, and names the settings that have no counterpart.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Args;
use config::NodeConfig;
use node_protocol::resp::{Limits, Parsed, Parser};
use toml::{Table, Value};

use super::refuse;

/// Print the configuration of a node that matches a redis.conf
///
/// Settings without a counterpart are listed in a comment at the end.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The configuration file of a Redis or Valkey
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// How a value of Redis is written here.
#[derive(Clone, Copy)]
enum Form {
    Text,
    Number,
    YesOrNo,
    Size,
    /// A number of this unit.
    Time(&'static str),
}

/// The settings that have one counterpart: the name in Redis, the section and the key here, and the form.
const COUNTERPARTS: &[(&str, &str, &str, Form)] = &[
    ("notify-keyspace-events", "node", "notify_keyspace_events", Form::Text),
    ("proto-max-bulk-len", "limits", "proto_max_bulk_len", Form::Size),
    ("client-query-buffer-limit", "limits", "client_query_buffer_limit", Form::Size),
    ("maxclients", "limits", "maxclients", Form::Number),
    ("timeout", "limits", "timeout", Form::Time("s")),
    ("maxmemory", "memory", "maxmemory", Form::Size),
    ("maxmemory-clients", "memory", "maxmemory_clients", Form::Size),
    ("maxmemory-policy", "memory", "maxmemory_policy", Form::Text),
    ("maxmemory-samples", "memory", "maxmemory_samples", Form::Number),
    ("lfu-log-factor", "memory", "lfu_log_factor", Form::Number),
    ("lfu-decay-time", "memory", "lfu_decay_time", Form::Time("m")),
    ("requirepass", "auth", "requirepass", Form::Text),
    ("protected-mode", "auth", "protected_mode", Form::YesOrNo),
    ("acl-pubsub-default", "auth", "acl_pubsub_default", Form::Text),
    ("acllog-max-len", "auth", "acllog_max_len", Form::Number),
    ("tls-auth-clients-user", "tls", "auth_clients_user", Form::Text),
    ("tls-cert-file", "tls", "cert", Form::Text),
    ("tls-key-file", "tls", "key", Form::Text),
    ("tls-ca-cert-file", "tls", "ca", Form::Text),
    ("slowlog-log-slower-than", "slowlog", "log_slower_than", Form::Time("us")),
    ("slowlog-max-len", "slowlog", "max_len", Form::Number),
    ("latency-monitor-threshold", "latency", "monitor_threshold", Form::Time("ms")),
];

/// What to say about a setting without a counterpart, by the start of its name.
const ADVICE: &[(&[&str], &str)] = &[
    (&["include"], "not read; add its lines to the file"),
    (&["user"], "these users DO NOT exist yet; move their lines to a file, and name it as aclfile under [auth]"),
    (&["rename-command"], "restricts nothing here; take the command away from users instead"),
    (&["loadmodule"], "modules are not supported"),
    (&["append", "aof-", "auto-aof-"], "there is no log of writes on disk, only snapshots"),
    (&["rdb", "dbfilename"], "snapshots have a format of their own; `meridian import` reads an RDB file"),
    (
        &["cluster-", "repl", "slave", "master", "primary", "min-"],
        "`meridian config new` writes the files of a cluster",
    ),
];

pub(super) fn run(args: &ImportArgs) -> anyhow::Result<ExitCode> {
    let text = fs::read_to_string(&args.file).map_err(|error| error.to_string());
    match text.and_then(|text| translate(&text)) {
        Ok(translated) => {
            print!("{translated}");
            match NodeConfig::parse("the output", &translated) {
                Ok(_) => Ok(ExitCode::SUCCESS),
                Err(report) => Ok(report.eprint().map(|()| ExitCode::FAILURE)?),
            }
        }
        Err(reason) => refuse(format!("{}: {reason}", args.file.display())),
    }
}

fn translate(text: &str) -> Result<String, String> {
    // Redis's default, which differs from ours. As in Redis, the last line with a name wins.
    let mut settings = BTreeMap::from([("protected-mode".to_owned(), vec!["yes".to_owned()])]);
    let mut save_points = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with('#')) {
        match &words(line).ok_or(format!("line {number} has an open quote or an invalid escape"))?[..] {
            [] => {}
            [name] => return Err(format!("line {number}: {name} has no value")),
            // These lines add up, until one is empty.
            [name, values @ ..] if name.eq_ignore_ascii_case("save") => match values {
                [only] if only.is_empty() => save_points.clear(),
                _ => save_points.extend_from_slice(values),
            },
            [name, values @ ..] => _ = settings.insert(name.to_lowercase(), values.to_vec()),
        }
    }
    let (mut sections, mut notes) = (BTreeMap::<&str, Table>::new(), Vec::new());
    let mut set = |section, key: &str, value: Value| _ = sections.entry(section).or_default().insert(key.into(), value);
    let bind = settings.remove("bind").unwrap_or_default();
    if bind.len() > 1 {
        notes.push("bind: only the first address is used".to_owned());
    }
    let mut take = |name: &str| settings.remove(name).map(|mut values| values.swap_remove(0));
    set("node", "listen", listen(bind.first(), &take("port").unwrap_or_else(|| "6379".into())).into());
    if let Some(port) = take("tls-port") {
        set("tls", "listen", listen(bind.first(), &port).into());
    }
    if take("tls-auth-clients").is_some_and(|wanted| !wanted.eq_ignore_ascii_case("yes")) {
        take("tls-ca-cert-file");
    }
    if let Some(level) = take("loglevel") {
        let levels = [("debug", "trace"), ("verbose", "debug"), ("warning", "warn"), ("nothing", "error")];
        set("log", "level", levels.iter().find(|(name, _)| *name == level).map_or("info", |(_, ours)| ours).into());
    }
    let (dir, interval) = (take("dir"), snapshot_interval(&save_points)?);
    if let Some(file) = take("aclfile").filter(|file| !file.is_empty()) {
        set("auth", "aclfile", Path::new(dir.as_deref().unwrap_or_default()).join(file).display().to_string().into());
    }
    if dir.is_some() || interval.is_some() {
        // The files of Redis stay apart, since both may run side by side during a migration.
        set("node", "dir", Path::new(&dir.unwrap_or_default()).join("meridian").display().to_string().into());
    }
    if let Some(seconds) = interval {
        set("snapshot", "interval", format!("{seconds}s").into());
        let note = "save: the shortest time is used. Only a node without a cluster and other regions has snapshots; \
                    after a crash it loads one only with accept_loss = true";
        notes.push(note.to_owned());
    }
    for &(name, section, key, form) in COUNTERPARTS {
        let Some(value) = take(name).filter(|value| !value.is_empty()) else { continue };
        let is_off = name.starts_with("slowlog-log") && value.starts_with('-') || section == "latency" && value == "0";
        let value = if is_off { Some("off".into()) } else { form.convert(&value) };
        set(section, key, value.ok_or(format!("the value of {name} is not valid"))?);
    }
    notes.extend(settings.into_keys().map(|name| {
        let advice = ADVICE.iter().find(|(starts, _)| starts.iter().any(|start| name.starts_with(start)));
        advice.map_or_else(|| name.clone(), |(_, advice)| format!("{name}: {advice}"))
    }));
    let mut output = toml::to_string(&sections).map_err(|error| error.to_string())?;
    if !notes.is_empty() {
        output += &format!("\n# These settings have no counterpart:\n#   {}\n", notes.join("\n#   "));
    }
    Ok(output)
}

impl Form {
    fn convert(self, value: &str) -> Option<Value> {
        let lower = value.to_lowercase();
        Some(match self {
            Self::Text => value.into(),
            Self::Number => value.parse::<i64>().ok()?.into(),
            Self::YesOrNo => ["no", "yes"].iter().position(|word| *word == lower).map(|at| at == 1)?.into(),
            // Without a `b`, the units of Redis are powers of 1,000.
            Self::Size => match lower.split_at(lower.find(|it: char| !it.is_ascii_digit()).unwrap_or(lower.len())) {
                (digits, unit @ ("" | "b" | "k" | "m" | "g")) => {
                    let power = ["k", "m", "g"].iter().position(|it| *it == unit).map_or(0, |at| at as u32 + 1);
                    digits.parse::<i64>().ok()?.checked_mul(1_000_i64.pow(power))?.into()
                }
                _ => lower.into(),
            },
            Self::Time(unit) => format!("{}{unit}", value.parse::<u64>().ok()?).into(),
        })
    }
}

/// Returns the shortest time in pairs of seconds and changes, if there is any pair.
fn snapshot_interval(save_points: &[String]) -> Result<Option<u64>, String> {
    let numbers = save_points.iter().flat_map(|words| words.split_whitespace()).map(|word| word.parse().ok());
    let numbers = numbers.collect::<Option<Vec<u64>>>().filter(|numbers| numbers.len().is_multiple_of(2));
    Ok(numbers.ok_or("the value of save is not valid")?.into_iter().step_by(2).min())
}

/// Returns where to listen. Without `bind`, Redis listens on all addresses.
fn listen(bind: Option<&String>, port: &str) -> String {
    match bind.map_or("*", |address| address.trim_start_matches('-')) {
        _ if port == "0" => "off".to_owned(),
        "*" => format!("0.0.0.0:{port}"),
        "::*" => format!("[::]:{port}"),
        "localhost" => format!("127.0.0.1:{port}"),
        address if address.contains(':') => format!("[{address}]:{port}"),
        address => format!("{address}:{port}"),
    }
}

/// Splits a line as Redis does, which is also how it splits an inline command.
fn words(line: &str) -> Option<Vec<String>> {
    let (mut parser, line) = (Parser::new(), format!("{}\r\n", line.trim()));
    match parser.parse(line.as_bytes(), &Limits::DEFAULT).ok()? {
        Parsed::Request { args, .. } => args.iter().map(|word| String::from_utf8(word.to_vec()).ok()).collect(),
        _ => Some(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use config::NodeConfig;

    use super::translate;

    #[test]
    fn settings_are_translated_or_named() {
        let text = "# it's a comment\nbind ::1 127.0.0.1\nport 7000\n\nMAXMEMORY 1mb\nmaxmemory 2g\nrequirepass \"a \\\"b\"\n\
                    timeout 30\nslowlog-log-slower-than -1\nlatency-monitor-threshold 0\nlfu-decay-time 2\n\
                    proto-max-bulk-len 64MB\nmaxmemory-clients 5%\nloglevel warning\nsave 60 1\nhz 10\nuser a on >secret";
        let translated = translate(text).unwrap();
        NodeConfig::parse("test", &translated).unwrap_or_else(|report| panic!("{report}"));
        for line in [
            "listen = \"[::1]:7000\"",
            "maxmemory = 2000000000",
            "proto_max_bulk_len = \"64mb\"",
            "requirepass = 'a \"b'",
            "protected_mode = true",
            "timeout = \"30s\"",
            "log_slower_than = \"off\"",
            "level = \"warn\"",
            "#   bind: only the first address is used",
            "#   hz",
            "interval = \"60s\"",
            "dir = \"meridian\"",
        ] {
            assert!(translated.lines().any(|given| given == line), "{line} is not in:\n{translated}");
        }
        assert!(translated.contains("#   user: ") && !translated.contains("secret"));
    }

    #[test]
    fn file_of_users_is_found_in_the_directory_of_redis() {
        let translated = translate("dir /var/lib/redis\naclfile users.acl\nacl-pubsub-default allchannels").unwrap();
        let config = NodeConfig::parse("test", &translated).unwrap_or_else(|report| panic!("{report}"));
        assert_eq!(config.auth.aclfile, Some("/var/lib/redis/users.acl".into()));
        assert_eq!(config.auth.acl_pubsub_default, config::PubsubDefault::Allchannels);
    }

    #[test]
    fn lines_of_save_add_up_until_one_is_empty() {
        let translated = translate("dir /var/lib/redis\nsave 10 1\nsave \"\"\nsave 900 1 300 10\nsave 600 5").unwrap();
        assert!(translated.contains("interval = \"300s\"") && translated.contains("\"/var/lib/redis/meridian\""));
        assert!(!translate("save 60 1\nsave \"\"").unwrap().contains("snapshot"));
    }

    #[test]
    fn what_redis_refuses_is_refused() {
        for text in ["requirepass \"open", "port", "maxclients many", "protected-mode perhaps", "save 60"] {
            translate(text).unwrap_err();
        }
    }
}

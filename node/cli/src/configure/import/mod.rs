//! `meridian config import`: translates a redis.conf or valkey.conf, and names the settings that have no counterpart.
//!
//! The result never lets in more clients than its input, and keeps keys through a restart if that does. Otherwise the
//! command fails.

mod lines;
mod users;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{self, Path, PathBuf},
    process::ExitCode,
};

use clap::Args;
use config::NodeConfig;
use meridian_node::parts::users::configured;
use toml::{Table, Value};

use self::{lines::Line, users::Users};
use super::refuse;

/// Print the configuration of a node that matches a redis.conf
///
/// Settings without a counterpart are listed in a comment at the end.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The configuration file of a Redis or Valkey
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Write the settings `user` and `rename-command` to this new file of users, and name it in the output
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,
}

/// A translation in progress.
#[derive(Default)]
struct Translation {
    /// The settings that are not translated yet. As in Redis, the last line with a name wins.
    settings: BTreeMap<String, Vec<String>>,
    sections: BTreeMap<&'static str, Table>,
    /// What behaves differently than in Redis.
    warnings: Vec<String>,
    /// The content of the file of users, if one is wanted.
    users: Option<String>,
}

/// The times and numbers of changes after which Redis saves, unless a line says otherwise.
const SAVE_DEFAULT: &str = "3600 1 300 100 60 10000";

/// The pause between two snapshots in place of an append-only file, in seconds.
const APPEND_INTERVAL: u64 = 10;

/// How a value of Redis is written here.
#[derive(Clone, Copy)]
enum Form {
    Text,
    /// A word in any case.
    Word,
    Number,
    YesOrNo,
    Size,
    /// A number of this unit.
    Time(&'static str),
}

/// The settings that have one counterpart: the name in Redis, the section and the key here, and the form.
const COUNTERPARTS: &[(&str, &str, &str, Form)] = &[
    ("notify-keyspace-events", "node", "notify_keyspace_events", Form::Text),
    ("unixsocket", "node", "unixsocket", Form::Text),
    ("unixsocketperm", "node", "unixsocketperm", Form::Number),
    ("availability-zone", "node", "zone", Form::Text),
    ("proto-max-bulk-len", "limits", "proto_max_bulk_len", Form::Size),
    ("client-query-buffer-limit", "limits", "client_query_buffer_limit", Form::Size),
    ("maxclients", "limits", "maxclients", Form::Number),
    ("timeout", "limits", "timeout", Form::Time("s")),
    ("maxmemory", "memory", "maxmemory", Form::Size),
    ("maxmemory-clients", "memory", "maxmemory_clients", Form::Size),
    ("maxmemory-policy", "memory", "maxmemory_policy", Form::Word),
    ("maxmemory-samples", "memory", "maxmemory_samples", Form::Number),
    ("lfu-log-factor", "memory", "lfu_log_factor", Form::Number),
    ("lfu-decay-time", "memory", "lfu_decay_time", Form::Time("m")),
    ("protected-mode", "auth", "protected_mode", Form::YesOrNo),
    ("acl-pubsub-default", "auth", "acl_pubsub_default", Form::Word),
    ("acllog-max-len", "auth", "acllog_max_len", Form::Number),
    ("slowlog-log-slower-than", "slowlog", "log_slower_than", Form::Time("us")),
    ("slowlog-max-len", "slowlog", "max_len", Form::Number),
    ("latency-monitor-threshold", "latency", "monitor_threshold", Form::Time("ms")),
];

/// What to say about a setting without a counterpart, by the start of its name.
const ADVICE: &[(&[&str], &str)] = &[
    (&["loadmodule"], "modules are not supported"),
    (&["append", "aof-", "auto-aof-"], "there is no log of writes on disk, only snapshots"),
    (&["rdb", "dbfilename"], "snapshots have a format of their own; `meridian import` reads an RDB file"),
    (
        &["cluster-", "repl", "slave", "master", "primary", "min-"],
        "`meridian config new` writes the files of a cluster",
    ),
];

pub(super) fn run(args: &ImportArgs) -> anyhow::Result<ExitCode> {
    let users = args.users.as_deref().map(path::absolute).transpose()?;
    let translation = match lines::read(&args.file).and_then(|lines| translate(lines, users.as_deref())) {
        Ok(translation) => translation,
        Err(reason) => return refuse(reason),
    };
    let output = translation.output();
    let config = NodeConfig::parse("the output", &output);
    if let (Some(path), Some(content), Ok(config)) = (&users, &translation.users, &config) {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        if let Err(error) = file.and_then(|mut file| file.write_all(content.as_bytes())) {
            return refuse(format!("cannot write {}: {error}", path.display()));
        }
        if let Err(error) = configured(&config.auth) {
            fs::remove_file(path)?;
            return refuse(format!("the users cannot be translated: {error}"));
        }
    }
    print!("{output}");
    translation.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    match config {
        Ok(_) => Ok(ExitCode::SUCCESS),
        Err(report) => Ok(report.eprint().map(|()| ExitCode::FAILURE)?),
    }
}

fn translate(lines: Vec<Line>, users_file: Option<&Path>) -> Result<Translation, String> {
    let (mut translation, mut users, mut save_points) = (Translation::default(), Users::default(), None::<Vec<_>>);
    // Redis's default, which differs from ours.
    translation.settings.insert("protected-mode".to_owned(), vec!["yes".to_owned()]);
    for (name, mut values) in lines {
        match &*name {
            // These lines add up, until one is empty.
            "save" if values == [""] => save_points = Some(Vec::new()),
            "save" => save_points.get_or_insert_default().extend(values),
            "user" => users.lines.push(values),
            "rename-command" => users.renamed.push(values.swap_remove(0).to_lowercase()),
            _ => _ = translation.settings.insert(name, values),
        }
    }
    let dir = translation.take("dir");
    translation.translate_counterparts()?;
    translation.translate_ports()?;
    translation.translate_access(&users, users_file, dir.as_deref())?;
    translation.translate_persistence(&save_points.unwrap_or_else(|| vec![SAVE_DEFAULT.to_owned()]), dir)?;
    Ok(translation)
}

impl Translation {
    fn translate_counterparts(&mut self) -> Result<(), String> {
        for &(name, section, key, form) in COUNTERPARTS {
            let Some(given) = self.take(name) else { continue };
            let is_off =
                name.starts_with("slowlog-log") && given.starts_with('-') || section == "latency" && given == "0";
            let value = if is_off { Some("off".into()) } else { form.convert(&given) };
            let before = self.sections.clone();
            self.set(section, key, value.ok_or(format!("the value of {name} is not valid"))?);
            if let Some(room) = size(&given).filter(|_| name == "client-query-buffer-limit" && !self.is_valid()) {
                // A request has to fit into that buffer in Redis, too.
                self.set("limits", "proto_max_bulk_len", (room - 1).into());
            }
            if !self.is_valid() && !matches!(name, "maxmemory" | "maxmemory-policy" | "acl-pubsub-default") {
                self.sections = before;
                self.warnings.push(format!("{name}: a node does not take {given:?}, so its default applies"));
            }
        }
        if let Some(level) = self.take("loglevel") {
            let levels = [("debug", "trace"), ("verbose", "debug"), ("warning", "warn"), ("nothing", "error")];
            let ours =
                levels.iter().find(|(name, _)| level.eq_ignore_ascii_case(name)).map_or("info", |(_, ours)| ours);
            self.set("log", "level", ours.into());
        }
        Ok(())
    }

    fn translate_ports(&mut self) -> Result<(), String> {
        let (bind, port) = (self.settings.remove("bind").unwrap_or_default(), self.take("port"));
        if bind.len() > 1 {
            self.warnings.push("bind: only the first address is used".to_owned());
        }
        self.set("node", "listen", listen(bind.first(), port.as_deref().unwrap_or("6379")).into());
        // Without that port, the certificates are for replicas or the cluster bus.
        let Some(port) = self.take("tls-port").filter(|port| port != "0") else { return Ok(()) };
        self.set("tls", "listen", listen(bind.first(), &port).into());
        if self.take("tls-protocols").is_some_and(|versions| !versions.contains("1.2")) {
            return Err(
                "a node also speaks TLS 1.2, which tls-protocols forbids; remove that line to accept it".to_owned()
            );
        }
        let needs_certificate =
            self.take("tls-auth-clients").is_none_or(|it| !matches!(&*it.to_lowercase(), "no" | "optional"));
        if let Some(authorities) = self.take("tls-ca-cert-file").filter(|_| needs_certificate) {
            self.set("tls", "ca", authorities.into());
        } else if needs_certificate {
            return Err("clients need a certificate, so tls-ca-cert-file has to name their authorities".to_owned());
        }
        for (name, key) in
            [("tls-cert-file", "cert"), ("tls-key-file", "key"), ("tls-auth-clients-user", "auth_clients_user")]
        {
            self.take(name).into_iter().for_each(|value| self.set("tls", key, value.into()));
        }
        Ok(())
    }

    fn translate_access(&mut self, users: &Users, users_file: Option<&Path>, dir: Option<&str>) -> Result<(), String> {
        let (mut password, own_file) = (self.take("requirepass"), self.take("aclfile"));
        let own_file = own_file.map(|file| Path::new(dir.unwrap_or_default()).join(file));
        if own_file.is_some() && (users_file.is_some() || !users.lines.is_empty() || !users.renamed.is_empty()) {
            return Err("all users and what they may not do belong in the aclfile; remove `user` and --users, and \
                        replace each `rename-command NAME` by the rule -NAME of every user there"
                .to_owned());
        } else if users_file.is_some() {
            self.users = Some(users.file(password.take().as_deref())?);
        } else if !users.fit_into(&mut password) {
            return Err(
                "`user default` or `rename-command` restricts clients; give --users FILE to keep that".to_owned()
            );
        } else if users.has_others() {
            self.warnings.push("user: only `default` exists; give --users FILE to keep the others".to_owned());
        }
        if let Some(file) = own_file.as_deref().or(users_file) {
            self.set("auth", "aclfile", file.display().to_string().into());
        }
        password.into_iter().for_each(|password| self.set("auth", "requirepass", password.into()));
        Ok(())
    }

    fn translate_persistence(&mut self, save_points: &[String], dir: Option<String>) -> Result<(), String> {
        let appends = self.take("appendonly").is_some_and(|wanted| !wanted.eq_ignore_ascii_case("no"));
        let interval = snapshot_interval(save_points)?.into_iter().chain(appends.then_some(APPEND_INTERVAL)).min();
        let at_signals = ["shutdown-on-sigterm", "shutdown-on-sigint"].map(|name| self.settings.remove(name));
        let saves_at_stop = at_signals
            .iter()
            .flatten()
            .flatten()
            .flat_map(|it| it.split(' '))
            .any(|it| it.eq_ignore_ascii_case("save"));
        if saves_at_stop {
            self.set("snapshot", "at_stop", true.into());
        }
        if dir.is_some() || interval.is_some() || saves_at_stop {
            // The files of Redis stay apart, since both may run side by side during a migration.
            self.set("node", "dir", Path::new(&dir.unwrap_or_default()).join("meridian").display().to_string().into());
        }
        let Some(seconds) = interval.map(|seconds| seconds.max(1)) else { return Ok(()) };
        self.set("snapshot", "interval", format!("{seconds}s").into());
        // Redis loads what it has saved after a crash, too.
        self.set("snapshot", "accept_loss", true.into());
        if appends {
            self.warnings.push(format!(
                "appendonly: there is no log of writes. A stop loses nothing, and a crash what was written since the \
                 last snapshot; one begins {seconds} s after another"
            ));
        }
        Ok(())
    }

    /// Removes a setting. Returns its first value, unless that is empty.
    fn take(&mut self, name: &str) -> Option<String> {
        self.settings.remove(name).map(|mut values| values.swap_remove(0)).filter(|value| !value.is_empty())
    }

    fn set(&mut self, section: &'static str, key: &str, value: Value) {
        self.sections.entry(section).or_default().insert(key.into(), value);
    }

    fn is_valid(&self) -> bool {
        NodeConfig::parse("the output", &self.output()).is_ok()
    }

    fn output(&self) -> String {
        let others = self.settings.keys().map(|name| {
            let advice = ADVICE.iter().find(|(starts, _)| starts.iter().any(|start| name.starts_with(start)));
            advice.map_or_else(|| name.clone(), |(_, advice)| format!("{name}: {advice}"))
        });
        let notes: Vec<_> = self.warnings.iter().cloned().chain(others).collect();
        let mut output = toml::to_string(&self.sections).expect("tables of texts and numbers are valid TOML");
        if !notes.is_empty() {
            output += &format!("\n# These settings have no counterpart:\n#   {}\n", notes.join("\n#   "));
        }
        output
    }
}

impl Form {
    fn convert(self, value: &str) -> Option<Value> {
        let lower = value.to_lowercase();
        Some(match self {
            Self::Text => value.into(),
            Self::Word => lower.into(),
            Self::Number => value.parse::<i64>().ok()?.into(),
            Self::YesOrNo => ["no", "yes"].iter().position(|word| *word == lower).map(|at| at == 1)?.into(),
            Self::Size if lower.ends_with('%') || ["kb", "mb", "gb"].iter().any(|it| lower.ends_with(it)) => {
                lower.into()
            }
            Self::Size => size(value)?.into(),
            Self::Time(unit) => format!("{}{unit}", value.parse::<u64>().ok()?).into(),
        })
    }
}

/// Reads a number of bytes. Without a `b`, the units of Redis are powers of 1,000.
fn size(value: &str) -> Option<i64> {
    let lower = value.to_lowercase();
    let (digits, unit) = lower.split_at(lower.find(|it: char| !it.is_ascii_digit()).unwrap_or(lower.len()));
    let power = ["", "k", "m", "g"].iter().position(|it| *it == unit.strip_suffix('b').unwrap_or(unit))?;
    digits.parse::<i64>().ok()?.checked_mul(if unit.ends_with('b') { 1_024_i64 } else { 1_000 }.pow(power as u32))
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

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use config::NodeConfig;

    use super::lines;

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
    fn keys_survive_a_restart_if_they_do_in_redis() {
        for (text, seconds) in [("port 1", 60), ("save \"\"\nappendonly YES", 10)] {
            let snapshot = node(text.as_bytes()).snapshot;
            assert_eq!((snapshot.interval.duration().unwrap().as_secs(), snapshot.accept_loss), (seconds, true));
        }
        assert!(translate("save \"\"\nshutdown-on-sigterm save now").unwrap().contains("at_stop = true"));
    }

    #[test]
    fn password_is_found_wherever_it_stands() {
        let folder = tempfile::tempdir().unwrap();
        let rewritten = "requirepass a\nuser default on sanitize-payload \
                         #ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb ~* &* +@all";
        for (name, text) in [("1.part", "requirepass b"), ("2.part", "requirepass a"), ("loop", "include loop")] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let password = |text: &str| {
            let path = folder.path().join("redis.conf");
            fs::write(&path, text).unwrap();
            let output = super::translate(lines::read(&path)?, None)?.output();
            Ok::<_, String>(NodeConfig::parse("test", &output).unwrap().auth.requirepass.unwrap().expose().to_owned())
        };
        let marked = "\u{feff}requirepass a";
        for text in [
            "include 2.part",
            "include *.part",
            marked,
            "# a\rrequirepass a\r",
            "user default on >a ~* &* +@all",
            rewritten,
        ] {
            assert_eq!(password(text).as_deref(), Ok("a"), "{text}");
        }
        for text in [
            "include none",
            "include loop",
            "\n# a\rrequirepass a",
            "r\0e\0",
            "user default off",
            "user default on >a ~a* &* +@all",
            "rename-command DEBUG \"\"",
            "tls-port 1",
            "tls-port 1\ntls-auth-clients no\ntls-protocols TLSv1.3",
        ] {
            password(text).unwrap_err();
        }
    }

    #[test]
    fn file_of_users_has_no_command_that_was_renamed() {
        let lines = lines::parse(b"requirepass a\nrename-command KEYS x\nuser shop on >a ~shop:* +@all").unwrap();
        let users = super::translate(lines, Some(Path::new("users.acl"))).unwrap().users.unwrap();
        let hash = "#ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
        assert_eq!(
            users,
            format!("user default on {hash} ~* &* +@all -keys\nuser shop on {hash} ~shop:* +@all -keys\n")
        );
    }

    #[test]
    fn what_redis_takes_is_taken() {
        let config = node(b"# caf\xe9\nmaxmemory-policy ALLKEYS-LRU\nclient-query-buffer-limit 100mb\ntls-ca-cert-file a\nacllog-max-len 99999");
        assert_eq!(config.limits.client_query_buffer_limit, config::Size::mib(100));
        assert!(config.tls.files().is_none() && format!("{:?}", config.memory).contains("Lru"));
    }

    #[test]
    fn what_redis_refuses_is_refused() {
        for text in ["requirepass \"open", "port", "maxclients many", "protected-mode perhaps", "save 60"] {
            translate(text).unwrap_err();
        }
    }

    fn translate(text: &str) -> Result<String, String> {
        super::translate(lines::parse(text.as_bytes())?, None).map(|translation| translation.output())
    }

    fn node(text: &[u8]) -> NodeConfig {
        let output = super::translate(lines::parse(text).unwrap(), None).unwrap().output();
        NodeConfig::parse("test", &output).unwrap_or_else(|report| panic!("{report}"))
    }
}

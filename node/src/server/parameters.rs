//! The parameters of CONFIG, with the names and the formats of Redis.
//!
//! One table has every parameter, with a function to read it and, if possible, one to change it. Some fixed parameters
//! exist only because clients and exporters ask for them.

use std::sync::atomic::Ordering::Relaxed;

use config::{Allowance, Secret, Size};
use node_cluster::Addresses;
use node_protocol::number;
use node_store::{Classes, EvictionPolicy};

use super::{Server, memory};
use crate::limits::{MESSAGE_BYTES_MAX, MESSAGE_BYTES_SOFT, MESSAGE_SOFT_PATIENCE};

/// One parameter.
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) read: fn(&Server) -> String,
    change: Change,
}

impl Parameter {
    /// Returns the name under which a region keeps its value. Some parameters have two.
    pub(crate) fn setting_name(&self) -> String {
        self.name.replace("ziplist", "listpack").replace("lua-time-limit", "busy-reply-threshold")
    }

    /// Returns whether a region keeps its value. The password belongs to the users, which a region keeps anyway.
    pub(crate) fn is_setting(&self) -> bool {
        !matches!(self.change, Fixed | Only(_)) && !["requirepass", "save"].contains(&self.name)
    }
}

/// How a parameter is changed.
enum Change {
    /// Cannot be changed while the process runs.
    Fixed,
    /// Takes an integer in this range.
    Number(i64, i64, fn(&Server, i64)),
    /// Takes a number of bytes, at least this many.
    Bytes(u64, fn(&Server, u64)),
    /// Takes `yes` or `no`, but only this value is accepted.
    Only(bool),
    /// Takes a text. The first function checks it and returns the error.
    Text(fn(&str) -> Result<(), &'static str>, fn(&Server, &str)),
}

use Change::{Bytes, Fixed, Number, Only, Text};

const U32_MAX: i64 = u32::MAX as i64;

pub(crate) const PARAMETERS: &[Parameter] = &[
    Parameter {
        name: "maxmemory",
        read: |server| server.store.settings().max_memory().to_string(),
        change: Text(
            |text| text.parse().map_or(Err("argument must be a memory value"), memory::limit).map(drop),
            |server, text| {
                if let Ok(Ok(limit)) = text.parse().map(memory::limit) {
                    memory::set_limit(server, limit);
                }
            },
        ),
    },
    Parameter {
        name: "compress-from",
        read: |server| {
            Some(server.store.settings().compress_from()).filter(|bytes| *bytes < usize::MAX).unwrap_or(0).to_string()
        },
        change: Bytes(0, |server, bytes| server.store.settings().set_compress_from(bytes as usize)),
    },
    Parameter {
        name: "maxmemory-policy",
        read: |server| server.store.settings().policy().name().to_owned(),
        change: Text(
            |text| EvictionPolicy::from_name(text).map(drop).ok_or("argument must be one of the eviction policies"),
            |server, text| server.store.settings().set_policy(EvictionPolicy::from_name(text).unwrap_or_default()),
        ),
    },
    Parameter {
        name: "maxmemory-clients",
        read: |server| match server.parameters.maxmemory_clients() {
            Allowance::Bytes(size) => size.as_u64().to_string(),
            percent @ Allowance::Percent(_) => percent.to_string(),
        },
        change: Text(
            |text| text.parse::<Allowance>().map(drop).map_err(|_| "argument must be a memory or percent value"),
            |server, text| {
                if let Ok(allowance) = text.parse() {
                    server.parameters.set_maxmemory_clients(allowance);
                }
            },
        ),
    },
    Parameter {
        name: "maxmemory-samples",
        read: |server| server.store.settings().samples().to_string(),
        change: Number(1, 64, |server, samples| server.store.settings().set_samples(samples as usize)),
    },
    Parameter {
        name: "lfu-log-factor",
        read: |server| server.store.settings().lfu_log_factor().to_string(),
        change: Number(0, U32_MAX, |server, factor| server.store.settings().set_lfu_log_factor(factor as u32)),
    },
    Parameter {
        name: "lfu-decay-time",
        read: |server| server.store.settings().lfu_decay_minutes().to_string(),
        change: Number(0, U32_MAX, |server, minutes| server.store.settings().set_lfu_decay_minutes(minutes as u32)),
    },
    Parameter {
        name: "stream-node-max-entries",
        read: |server| server.store.settings().stream_block_entries().to_string(),
        change: Number(0, i64::MAX, |server, entries| {
            server.store.settings().set_stream_block_entries(entries as usize)
        }),
    },
    Parameter {
        name: "tombstone-budget",
        read: |server| server.store.settings().tombstone_budget().to_string(),
        change: Bytes(0, |server, bytes| server.store.settings().set_tombstone_budget(bytes as usize)),
    },
    Parameter {
        name: "timeout",
        read: |server| server.parameters.timeout_seconds.load(Relaxed).to_string(),
        change: Number(0, U32_MAX, |server, seconds| {
            server.parameters.timeout_seconds.store(seconds.cast_unsigned(), Relaxed);
        }),
    },
    Parameter {
        name: "maxclients",
        read: |server| server.parameters.max_clients.load(Relaxed).to_string(),
        change: Number(1, 1_000_000, |server, clients| server.parameters.max_clients.store(clients as u32, Relaxed)),
    },
    Parameter {
        name: "slowlog-log-slower-than",
        read: |server| server.parameters.slowlog_from().map_or("-1".to_owned(), |from| from.as_micros().to_string()),
        change: Number(-1, i64::MAX, |server, micros| server.parameters.set_slowlog_from(micros.try_into().ok())),
    },
    Parameter {
        name: "slowlog-max-len",
        read: |server| server.parameters.slowlog_max.load(Relaxed).to_string(),
        change: Number(0, 1_000_000, |server, entries| server.parameters.slowlog_max.store(entries as u32, Relaxed)),
    },
    Parameter {
        name: "latency-monitor-threshold",
        read: |server| server.parameters.latency_ms.load(Relaxed).to_string(),
        change: Number(0, i64::MAX, |server, ms| server.parameters.latency_ms.store(ms.cast_unsigned(), Relaxed)),
    },
    Parameter {
        name: "tracking-table-max-keys",
        read: |server| server.parameters.tracked_keys_max.load(Relaxed).to_string(),
        change: Number(0, i64::MAX, |server, keys| {
            server.parameters.tracked_keys_max.store(keys.cast_unsigned(), Relaxed);
        }),
    },
    Parameter {
        name: "busy-reply-threshold",
        read: |server| server.parameters.busy_ms.load(Relaxed).to_string(),
        change: Number(0, i64::MAX, |server, ms| server.parameters.busy_ms.store(ms.cast_unsigned(), Relaxed)),
    },
    Parameter {
        name: "lua-time-limit",
        read: |server| server.parameters.busy_ms.load(Relaxed).to_string(),
        change: Number(0, i64::MAX, |server, ms| server.parameters.busy_ms.store(ms.cast_unsigned(), Relaxed)),
    },
    Parameter {
        name: "requirepass",
        read: |server| server.users.password().map_or(String::new(), |password| password.expose().to_owned()),
        change: Text(
            |_| Ok(()),
            |server, text| {
                server.users.set_password((!text.is_empty()).then(|| Secret::new(text)), server.clock.now().wall)
            },
        ),
    },
    Parameter {
        name: "aclfile",
        read: |server| server.users.path().map_or(String::new(), |path| path.display().to_string()),
        change: Fixed,
    },
    Parameter {
        name: "acllog-max-len",
        read: |server| server.parameters.acl_log_max.load(Relaxed).to_string(),
        change: Number(0, u16::MAX as i64, |server, entries| {
            server.parameters.acl_log_max.store(entries as u32, Relaxed)
        }),
    },
    Parameter {
        name: "acl-pubsub-default",
        read: |server| if server.users.has_all_channels() { "allchannels" } else { "resetchannels" }.to_owned(),
        change: Text(
            |text| match text.to_ascii_lowercase().as_str() {
                "allchannels" | "resetchannels" => Ok(()),
                _ => Err("argument(s) must be one of the following: allchannels, resetchannels"),
            },
            |server, text| server.users.set_all_channels(text.eq_ignore_ascii_case("allchannels")),
        ),
    },
    Parameter {
        name: "proto-max-bulk-len",
        read: |server| server.parameters.bulk_bytes_max.load(Relaxed).to_string(),
        change: Bytes(1 << 20, |server, bytes| {
            let most = node_protocol::limits::VALUE_BYTES_MAX as u64;
            server.parameters.bulk_bytes_max.store(bytes.min(most) as u32, Relaxed);
        }),
    },
    Parameter {
        name: "proto-inline-max-size",
        read: |server| server.parameters.inline_bytes_max.load(Relaxed).to_string(),
        change: Bytes(config::limits::PROTO_INLINE_MAX_SIZE.start().as_u64(), |server, bytes| {
            let most = config::limits::PROTO_INLINE_MAX_SIZE.end().as_u64();
            server.parameters.inline_bytes_max.store(bytes.min(most) as u32, Relaxed);
        }),
    },
    Parameter {
        name: "max-key-len",
        read: |server| server.parameters.key_bytes_max.load(Relaxed).to_string(),
        change: Bytes(1, |server, bytes| server.parameters.key_bytes_max.store(bytes, Relaxed)),
    },
    Parameter {
        name: "client-query-buffer-limit",
        read: |server| server.parameters.query_bytes_max.load(Relaxed).to_string(),
        change: Bytes(1 << 20, |server, bytes| server.parameters.query_bytes_max.store(bytes, Relaxed)),
    },
    Parameter {
        name: "client-output-buffer-limit",
        read: |server| {
            let bytes = server.parameters.output_bytes_max();
            let messages = format!("{MESSAGE_BYTES_MAX} {MESSAGE_BYTES_SOFT} {}", MESSAGE_SOFT_PATIENCE.as_secs());
            format!("normal {bytes} {bytes} 0 slave {bytes} {bytes} 0 pubsub {messages}")
        },
        change: Fixed,
    },
    Parameter {
        name: "protected-mode",
        read: |server| yes_or_no(server.parameters.protected_mode.load(Relaxed)),
        change: Text(check_yes_or_no, |server, text| {
            server.parameters.protected_mode.store(is_yes(text) == Some(true), Relaxed);
        }),
    },
    Parameter {
        name: "region-read-only",
        read: |server| yes_or_no(server.parameters.read_only.load(Relaxed)),
        change: Text(check_yes_or_no, |server, text| {
            server.parameters.read_only.store(is_yes(text) == Some(true), Relaxed);
        }),
    },
    Parameter { name: "appendonly", read: |_| "no".to_owned(), change: Only(false) },
    Parameter {
        name: "save",
        read: |server| {
            server.config.snapshot.interval.duration().map(|it| format!("{} 1", it.as_secs())).unwrap_or_default()
        },
        change: Text(
            |text| {
                if text.is_empty() { Ok(()) } else { Err("the schedule is set in the section [snapshot] of the file") }
            },
            |_, _| {},
        ),
    },
    Parameter { name: "stop-writes-on-bgsave-error", read: |_| "no".to_owned(), change: Only(false) },
    Parameter {
        name: "notify-keyspace-events",
        read: |server| server.store.events().classes().to_string(),
        change: Text(
            |text| {
                text.parse::<Classes>().map(drop).map_err(|_| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
            },
            |server, text| server.store.events().set_classes(text.parse().unwrap_or_default()),
        ),
    },
    Parameter { name: "activerehashing", read: |_| "yes".to_owned(), change: Only(true) },
    encoding::<0>("hash-max-listpack-entries"),
    encoding::<0>("hash-max-ziplist-entries"),
    encoding::<1>("hash-max-listpack-value"),
    encoding::<1>("hash-max-ziplist-value"),
    encoding::<2>("set-max-intset-entries"),
    encoding::<3>("set-max-listpack-entries"),
    encoding::<4>("set-max-listpack-value"),
    encoding::<5>("zset-max-listpack-entries"),
    encoding::<5>("zset-max-ziplist-entries"),
    encoding::<6>("zset-max-listpack-value"),
    encoding::<6>("zset-max-ziplist-value"),
    encoding::<7>("list-max-listpack-size"),
    encoding::<7>("list-max-ziplist-size"),
    encoding::<8>("list-compress-depth"),
    encoding::<9>("hll-sparse-max-bytes"),
    Parameter { name: "databases", read: |_| config::Node::DATABASES.to_string(), change: Fixed },
    Parameter { name: "cluster-enabled", read: |server| yes_or_no(server.cluster.is_enabled), change: Fixed },
    Parameter {
        name: "cluster-announce-ip",
        read: |server| announced(server, |addresses| addresses.host.clone()),
        change: Fixed,
    },
    Parameter {
        name: "cluster-announce-port",
        read: |server| announced(server, |addresses| addresses.port.to_string()),
        change: Fixed,
    },
    Parameter {
        name: "cluster-announce-tls-port",
        read: |server| announced(server, |addresses| addresses.tls_port.to_string()),
        change: Fixed,
    },
    Parameter {
        name: "cluster-announce-bus-port",
        read: |server| announced(server, |addresses| addresses.bus_port.to_string()),
        change: Fixed,
    },
    Parameter { name: "cluster-announce-hostname", read: |_| String::new(), change: Fixed },
    Parameter { name: "cluster-preferred-endpoint-type", read: |_| "ip".to_owned(), change: Fixed },
    // If one slot has no available primary, all others still work.
    Parameter { name: "cluster-require-full-coverage", read: |_| "no".to_owned(), change: Only(false) },
    Parameter { name: "cluster-allow-reads-when-down", read: |_| "no".to_owned(), change: Only(false) },
    Parameter { name: "io-threads", read: |server| server.config.node.worker_count().to_string(), change: Fixed },
    Parameter {
        name: "bind",
        read: |server| server.address.map_or(String::new(), |address| address.ip().to_string()),
        change: Fixed,
    },
    Parameter {
        name: "port",
        read: |server| server.address.map_or(0, |address| address.port()).to_string(),
        change: Fixed,
    },
    Parameter { name: "tcp-backlog", read: |_| crate::limits::LISTEN_BACKLOG.to_string(), change: Fixed },
    Parameter { name: "tcp-keepalive", read: |_| crate::limits::KEEPALIVE.as_secs().to_string(), change: Fixed },
    Parameter { name: "dir", read: |server| folder(server), change: Fixed },
    Parameter { name: "loglevel", read: |server| server.config.log.level.to_string(), change: Fixed },
    Parameter {
        name: "availability-zone",
        read: |server| server.config.node.zone.clone().unwrap_or_default(),
        change: Fixed,
    },
    Parameter {
        name: "unixsocket",
        read: |server| server.config.node.unixsocket.as_ref().map_or(String::new(), |path| path.display().to_string()),
        change: Fixed,
    },
    Parameter { name: "unixsocketperm", read: |server| server.config.node.unixsocketperm.to_string(), change: Fixed },
    Parameter { name: "region", read: |server| server.config.region.name.to_string(), change: Fixed },
    Parameter { name: "region-id", read: |server| server.config.region.id.to_string(), change: Fixed },
];

/// Returns one of Redis's settings for encodings. Its value is only remembered.
const fn encoding<const INDEX: usize>(name: &'static str) -> Parameter {
    Parameter {
        name,
        read: |server| server.parameters.encodings[INDEX].load(Relaxed).to_string(),
        change: Number(i32::MIN as i64, i64::MAX, |server, value| {
            server.parameters.encodings[INDEX].store(value, Relaxed)
        }),
    }
}

fn yes_or_no(is: bool) -> String {
    if is { "yes" } else { "no" }.to_owned()
}

fn is_yes(text: &str) -> Option<bool> {
    ["no", "yes"].iter().position(|word| text.eq_ignore_ascii_case(word)).map(|place| place == 1)
}

fn check_yes_or_no(text: &str) -> Result<(), &'static str> {
    is_yes(text).map(drop).ok_or("argument must be 'yes' or 'no'")
}

fn folder(server: &Server) -> String {
    server.config.node.dir.as_ref().map_or(String::new(), |dir| dir.display().to_string())
}

/// Returns what this node announces in the cluster; an empty text if it is in none.
fn announced(server: &Server, of: impl Fn(&Addresses) -> String) -> String {
    let cluster = &server.cluster;
    cluster.map().node(cluster.me).filter(|_| cluster.is_enabled).map(|node| of(&node.addresses)).unwrap_or_default()
}

pub(crate) fn find(name: &[u8]) -> Option<&'static Parameter> {
    PARAMETERS.iter().find(|parameter| parameter.name.as_bytes().eq_ignore_ascii_case(name))
}

/// A change that was checked and can be applied.
pub(crate) type Checked<'a> = Box<dyn FnOnce(&Server) + 'a>;

/// Checks a value and returns the change that it makes, or the reason why it is refused.
pub(crate) fn check<'a>(parameter: &'static Parameter, value: &'a [u8]) -> Result<Checked<'a>, String> {
    match &parameter.change {
        Fixed => Err("can't set immutable config".to_owned()),
        Number(least, most, apply) => {
            let number = number::parse_i64(value).ok_or("argument couldn't be parsed into an integer")?;
            if !(*least..=*most).contains(&number) {
                return Err(format!("argument must be between {least} and {most} inclusive"));
            }
            Ok(Box::new(move |server| apply(server, number)))
        }
        Bytes(least, apply) => {
            let size = str::from_utf8(value).ok().and_then(|text| text.parse::<Size>().ok());
            let bytes = size.ok_or("argument must be a memory value")?.as_u64();
            if bytes < *least {
                return Err(format!("argument must be at least {least}"));
            }
            Ok(Box::new(move |server| apply(server, bytes)))
        }
        Only(answer) => match str::from_utf8(value).ok().and_then(is_yes).ok_or("argument must be 'yes' or 'no'")? {
            wanted if wanted == *answer => Ok(Box::new(|_| {})),
            _ => Err("not supported here".to_owned()),
        },
        Text(check, apply) => {
            let text = str::from_utf8(value).map_err(|_| "argument must be a text")?;
            check(text)?;
            Ok(Box::new(move |server| apply(server, text)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{PARAMETERS, check, find};

    #[test]
    fn each_parameter_exists_once() {
        for parameter in PARAMETERS {
            let same = PARAMETERS.iter().filter(|other| other.name == parameter.name).count();
            assert_eq!(same, 1, "{}", parameter.name);
        }
    }

    #[test]
    fn invalid_values_are_refused_with_a_reason() {
        for (name, value, why) in [
            ("maxmemory", "lots", "argument must be a memory value"),
            ("maxmemory-samples", "0", "argument must be between 1 and 64 inclusive"),
            ("maxmemory-policy", "best", "argument must be one of the eviction policies"),
            ("maxmemory-clients", "101%", "argument must be a memory or percent value"),
            ("timeout", "1.5", "argument couldn't be parsed into an integer"),
            ("port", "1", "can't set immutable config"),
            ("appendonly", "yes", "not supported here"),
        ] {
            let parameter = find(name.as_bytes()).unwrap();
            assert_eq!(check(parameter, value.as_bytes()).err().as_deref(), Some(why), "{name}");
        }
    }
}

//! The log of the process, on standard error: lines for people, or one JSON object per line for machines.
//!
//! The configuration sets the level, which can change at run time (`set_level`). `RUST_LOG` overrides it, for
//! debugging.
//!
//! openraft is silent unless `RUST_LOG` enables it, because it logs an error for each attempt to reach an absent
//! member, many times a second. This crate itself logs what operators need to know about the control plane: the leader,
//! unreachable members, and a failed disk.
//!
//! A field shows a value and no types: an absent one is left out, and `words` describes those of the cluster.

pub(crate) mod events;
pub(crate) mod words;

use std::{
    io::{
        IsTerminal, {self},
    },
    sync::OnceLock,
};

use config::{Log, LogFormat};
use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _, util::SubscriberInitExt as _};

/// Replaces the filter of the installed subscriber.
type Refilter = Box<dyn Fn(EnvFilter) + Send + Sync>;

static REFILTER: OnceLock<Refilter> = OnceLock::new();

/// Installs the subscriber of the process. Only the first call has an effect.
pub fn install(log: &Log) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(directives(log)));
    // Messages that cannot be written are lost. Reporting that on the same stream would panic in the thread that logs.
    let builder = tracing_subscriber::fmt().log_internal_errors(false).with_env_filter(filter).with_writer(io::stderr);
    match log.format {
        LogFormat::Text => {
            let builder = builder.with_ansi(io::stderr().is_terminal()).with_filter_reloading();
            let handle = builder.reload_handle();
            keep(
                builder.finish().with(events::Keeper).try_init().is_ok(),
                Box::new(move |filter| _ = handle.reload(filter)),
            );
        }
        LogFormat::Json => {
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            keep(
                builder.finish().with(events::Keeper).try_init().is_ok(),
                Box::new(move |filter| _ = handle.reload(filter)),
            );
        }
    }
}

/// Keeps the function that replaces the filter, if this subscriber was installed. In tests with several nodes, another
/// one may have been installed before.
fn keep(is_installed: bool, refilter: Refilter) {
    if is_installed {
        let _ = REFILTER.set(refilter);
    }
}

/// Sets the log level, unless `RUST_LOG` is set.
pub(crate) fn set_level(log: &Log) {
    if let (Some(refilter), Err(_)) = (REFILTER.get(), EnvFilter::try_from_default_env()) {
        refilter(EnvFilter::new(directives(log)));
    }
}

/// Returns the default filter.
fn directives(log: &Log) -> String {
    format!("{},openraft=off", log.level)
}

#[cfg(test)]
mod tests {
    use config::Log;
    use tracing_subscriber::EnvFilter;

    use super::directives;

    #[test]
    fn openraft_is_silent_by_default() {
        let filter = EnvFilter::try_new(directives(&Log::default())).unwrap();
        assert!(filter.to_string().contains("openraft=off"), "{filter}");
    }
}

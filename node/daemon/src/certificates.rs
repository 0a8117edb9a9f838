//! Renewal of certificates: an operator replaces the files while the process runs.
//!
//! The files are read at intervals. If their contents have changed, future connections use them. Existing connections
//! stay open, so a renewal causes no reconnects. An operator who replaces several files does so one after the other. If
//! the files cannot be read or do not fit together, that is logged once, and they are tried again when they change
//! again. Until then the previous certificates stay in use, but the next start of the process would fail.
//!
//! The expiry of each certificate is a metric, since an expired certificate cuts a region off at its next reconnect.
//! Other metrics show whether the present files are unusable, and how often new ones were.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use config::{TlsFiles, text};
use geo_link::tls;
use meridian_node::parts::names;
use metrics::{counter, gauge};

/// Applies renewed certificates. It reads the files itself; if they change in between, the next check notices that.
type Take = Box<dyn Fn(TlsFiles<'_>) -> anyhow::Result<()> + Send>;

/// The state of this process's certificates, by purpose. Global, like the recorder of the metrics.
static STATES: Mutex<BTreeMap<&'static str, State>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct State {
    /// When the certificate in use expires, in seconds since 1970.
    end: Option<u64>,
    /// Whether the present files were refused.
    is_refused: bool,
}

/// Publishes the state of this process's certificates.
pub(crate) fn publish() {
    for (purpose, state) in &*STATES.lock().unwrap_or_else(PoisonError::into_inner) {
        gauge!(names::CERTIFICATE_REFUSED, "purpose" => *purpose).set(u8::from(state.is_refused));
        if let Some(end) = state.end {
            gauge!(names::CERTIFICATE_END_TIMESTAMP_SECONDS, "purpose" => *purpose).set(end as f64);
        }
    }
}

/// Returns for each purpose when its certificate ends, and whether the present files were refused.
pub(crate) fn states() -> Vec<(&'static str, Option<u64>, bool)> {
    let states = STATES.lock().unwrap_or_else(PoisonError::into_inner);
    states.iter().map(|(purpose, state)| (*purpose, state.end, state.is_refused)).collect()
}

/// The watched certificate files. See the module documentation.
#[derive(Default)]
pub(crate) struct Certificates(Vec<Watched>);

struct Watched {
    /// The purpose of the certificate: a label of the metrics.
    purpose: &'static str,
    cert: PathBuf,
    key: PathBuf,
    ca: Option<PathBuf>,
    /// The contents that were read last, or why that failed.
    read: Result<Contents, String>,
    take: Take,
}

/// The contents of the files of a certificate, its key and the authorities.
#[derive(PartialEq, Eq)]
struct Contents {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Option<Vec<u8>>,
}

impl Certificates {
    /// Watches further files, which the caller has just read. `take` applies changed files, or leaves the previous ones
    /// in use.
    pub(crate) fn watch(
        &mut self,
        purpose: &'static str,
        files: TlsFiles<'_>,
        take: impl Fn(TlsFiles<'_>) -> anyhow::Result<()> + Send + 'static,
    ) {
        let [cert, key] = [files.cert, files.key].map(Path::to_owned);
        let ca = files.ca.map(Path::to_owned);
        let watched = Watched { purpose, cert, key, ca, read: Contents::of(files), take: Box::new(take) };
        watched.show(watched.read.as_ref().ok());
        // The counter has to exist before its first increment, or Prometheus would miss that increment.
        counter!(names::CERTIFICATE_REFUSALS_TOTAL, "purpose" => purpose).absolute(0);
        self.0.push(watched);
    }

    /// Checks all files, and applies those that have changed.
    pub(crate) fn look(&mut self) {
        self.0.iter_mut().for_each(Watched::look);
    }
}

impl Watched {
    fn look(&mut self) {
        let now = Contents::of(self.files());
        if now == self.read {
            return;
        }
        self.read = now;
        let taken = match &self.read {
            Ok(contents) => (self.take)(self.files()).map(|()| contents).map_err(|error| format!("{error:#}")),
            Err(error) => Err(error.clone()),
        };
        let purpose = self.purpose;
        match &taken {
            Ok(_) => tracing::info!(purpose, "certificates renewed"),
            Err(error) => {
                tracing::error!(
                    purpose,
                    error,
                    "the new certificate files cannot be used: the previous certificates stay in use"
                );
                counter!(names::CERTIFICATE_REFUSALS_TOTAL, "purpose" => purpose).increment(1);
            }
        }
        self.show(taken.ok());
    }

    fn files(&self) -> TlsFiles<'_> {
        TlsFiles { cert: &self.cert, key: &self.key, ca: self.ca.as_deref() }
    }

    /// Notes for the metrics that these contents are in use now, or with `None` that the files were refused.
    fn show(&self, taken: Option<&Contents>) {
        let mut states = STATES.lock().unwrap_or_else(PoisonError::into_inner);
        let state = states.entry(self.purpose).or_default();
        state.is_refused = taken.is_none();
        state.end = taken.and_then(|contents| tls::valid_until(&contents.cert).ok()).or(state.end);
    }
}

impl Contents {
    fn of(files: TlsFiles<'_>) -> Result<Self, String> {
        let read = |path: &Path| text::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()));
        Ok(Self { cert: read(files.cert)?, key: read(files.key)?, ca: files.ca.map(read).transpose()? })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        path::Path,
        sync::{Arc, Mutex},
    };

    use anyhow::ensure;
    use config::TlsFiles;

    use super::Certificates;

    #[test]
    fn changed_files_are_applied_once_and_mismatched_files_retried_after_the_next_change() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let write = |name: &str, text: &str| fs::write(path(name), text).unwrap();
        ["cert", "key", "ca"].into_iter().for_each(|name| write(name, "1"));
        let (cert, key, ca) = (path("cert"), path("key"), path("ca"));
        let taken = Arc::<Mutex<Vec<String>>>::default();
        let takes = taken.clone();
        let mut certificates = Certificates::default();
        let files = TlsFiles { cert: &cert, key: &key, ca: Some(Path::new(&ca)) };
        certificates.watch("test", files, move |files| {
            let texts = [files.cert, files.key].map(|path| fs::read_to_string(path).unwrap());
            ensure!(texts[0] == texts[1], "certificate and key do not match");
            takes.lock().unwrap().push(texts.concat());
            Ok(())
        });
        let mut look = || {
            certificates.look();
            certificates.look();
            taken.lock().unwrap().concat()
        };
        assert_eq!(look(), "");
        write("cert", "2");
        assert_eq!(look(), "");
        write("key", "2");
        assert_eq!(look(), "22");
        fs::remove_file(path("ca")).unwrap();
        assert_eq!(look(), "22");
        write("ca", "1");
        assert_eq!(look(), "2222", "a file that was unreadable counts as changed");
    }
}

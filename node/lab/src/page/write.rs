//! Writes a key in one region, and reads it in the others until it has arrived. Only the latest write is watched.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use anyhow::{Context, bail, ensure};
use node_protocol::resp::Value as Reply;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::Write;
use crate::{cluster, limits, plan::RegionPlan};

/// The latest write.
#[derive(Default)]
pub(super) struct Watch(Mutex<Option<Watched>>);

struct Watched {
    write: Write,
    at: Instant,
    copies: Vec<Arc<Mutex<Held>>>,
    /// They end when the next write takes the place of this one.
    _readers: JoinSet<()>,
}

/// What a region holds.
#[derive(Clone, Default, Serialize)]
struct Held {
    region: String,
    value: Option<String>,
    error: Option<String>,
    /// How long after the write it was first read here.
    arrived_seconds: Option<f64>,
}

impl Watch {
    /// Carries out a write, and begins to watch it.
    ///
    /// # Errors
    /// If the region does not take it.
    pub(super) async fn begin(&self, regions: &[RegionPlan], write: Write) -> anyhow::Result<()> {
        let most = limits::WRITE_LEN;
        ensure!(write.key.len().max(write.value.len()) <= most, "a key and a value may have {most} bytes each");
        let region = regions.iter().find(|region| region.name == write.region).context("the lab has no such region")?;
        run(region, &["SET", &write.key, &write.value]).await?;
        let (at, mut readers) = (Instant::now(), JoinSet::new());
        let copies = regions.iter().map(|region| {
            let copy = Arc::new(Mutex::new(Held { region: region.name.clone(), ..Held::default() }));
            readers.spawn(read(region.clone(), [write.key.clone(), write.value.clone()], at, copy.clone()));
            copy
        });
        let copies = copies.collect();
        *lock(&self.0) = Some(Watched { write, at, copies, _readers: readers });
        Ok(())
    }

    /// Describes the write and its copies; `None` if there was none lately.
    pub(super) fn describe(&self) -> Option<Value> {
        let watched = lock(&self.0);
        let Watched { write, at, copies, .. } = watched.as_ref().filter(|it| it.at.elapsed() < limits::WATCH)?;
        let copies: Vec<_> = copies.iter().map(|copy| lock(copy).clone()).collect();
        Some(json!({ "region": write.region, "age_seconds": at.elapsed().as_secs_f64(), "copies": copies }))
    }
}

async fn read(region: RegionPlan, [key, written]: [String; 2], at: Instant, copy: Arc<Mutex<Held>>) {
    while at.elapsed() < limits::WATCH {
        let (value, error) = match run(&region, &["GET", &key]).await {
            Ok(Reply::Bulk(value)) => {
                (Some(String::from_utf8_lossy(&value[..value.len().min(limits::WRITE_LEN)]).into_owned()), None)
            }
            other => (None, other.err().map(|error| error.to_string())),
        };
        let arrived_seconds = (value.as_ref() == Some(&written)).then(|| at.elapsed().as_secs_f64());
        *lock(&copy) = Held { region: region.name.clone(), value, error, arrived_seconds };
        if arrived_seconds.is_some() {
            return;
        }
        // The pause adds a twentieth to the measured time at most.
        sleep((at.elapsed() / 20).min(limits::REFRESH)).await;
    }
}

/// Runs a command at the first node that answers, or at the one to which that redirects.
async fn run(region: &RegionPlan, words: &[&str]) -> anyhow::Result<Reply> {
    for node in &region.nodes {
        let mut reply = cluster::ask(node.redis, words).await;
        if let Some(owner) = reply.as_ref().and_then(redirection) {
            reply = cluster::ask(owner, words).await;
        }
        match reply {
            Some(Reply::Error(error)) => bail!("{}", error.escape_ascii()),
            Some(reply) => return Ok(reply),
            None => {}
        }
    }
    bail!("the node with this key does not answer")
}

fn redirection(reply: &Reply) -> Option<SocketAddr> {
    let Reply::Error(error) = reply else { return None };
    str::from_utf8(error).ok()?.strip_prefix("MOVED ")?.split_once(' ')?.1.parse().ok()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

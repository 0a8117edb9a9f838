//! The proxy's copies of hot keys, which keep one key from overloading its shard.
//!
//! Each hot key has a task with a connection to the key's primary, on which it tracks the key. It asks the primary only
//! for the key's version. The value comes from a random replica, if that has the same version, so a replica that lags
//! cannot make a copy older.
//!
//! A copy is served for `hotkeys.proxy_max_age` after the primary was asked, whatever happens to the connection.
//! Normally an invalidation ends it within a round trip of the write. A write through this proxy ends it before the
//! writer gets its reply.

use std::{collections::BTreeMap, io, rc::Rc, sync::Arc};

use node_cluster::{Node, hot_copy::Content};
use node_protocol::{
    resp::{Protocol, Value},
    slot::Slot,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::upstream::Upstream;
use crate::{
    limits::{COPY_PAUSE, COPY_RETRY, DIAL_MAX},
    parts::copies::Copied,
    serving::worker::Worker,
};

impl Worker {
    /// Keeps a task for each hot key.
    pub(in crate::serving) async fn copy_hot_keys(self: Rc<Self>) {
        let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::new());
        loop {
            sleep(COPY_RETRY).await;
            let mut cooled = std::mem::take(&mut running);
            for hot in self.server.hot_keys.top().iter().filter(|key| key.is_hot) {
                let task = cooled.remove(&hot.key).unwrap_or_else(|| {
                    let copied = Arc::new(Copied::new(hot.key.clone()));
                    (tasks.spawn_local(self.clone().keep_copy(copied.clone())), copied)
                });
                running.insert(hot.key.clone(), task);
            }
            self.server.copies.set(running.values().map(|(_, copied)| copied.clone()).collect());
            cooled.values().for_each(|(task, _)| task.abort());
            while tasks.try_join_next().is_some() {}
        }
    }

    async fn keep_copy(self: Rc<Self>, copied: Arc<Copied>) {
        loop {
            // A key that this node owns, or that no client of the proxy reads, needs no copy.
            copied.missed.notified().await;
            let Err(error) = self.follow_key(&copied).await;
            copied.state().handle_invalidation();
            tracing::debug!(%error, "cannot keep a copy of a hot key");
            sleep(COPY_RETRY).await;
        }
    }

    /// Keeps a copy until something fails, such as the primary, or the slot moves.
    async fn follow_key(&self, copied: &Copied) -> io::Result<!> {
        let (primary, replica) = self.sources(copied.slot).ok_or(io::ErrorKind::NotFound)?;
        let mut primary = timeout(DIAL_MAX, self.dial(&primary, Protocol::Resp3)).await??;
        primary.ask(&[&[b"CLIENT", b"TRACKING", b"ON"]], |_| {}).await?;
        let mut replica = match replica {
            Some(replica) => timeout(DIAL_MAX, self.dial(&replica, Protocol::Resp3)).await.ok().and_then(Result::ok),
            None => None,
        };
        let (key, invalidate) = (&copied.key[..], |_: &[Value]| copied.state().handle_invalidation());
        loop {
            let asked = self.server.clock.now().monotonic;
            let version = primary.ask(&[&[b"REGION", b"VERSION", key]], invalidate).await?;
            let is_current = |content: &Arc<Content>| content.version == version;
            let mut content = copied.state().content().filter(is_current);
            if let Some(mut source) = replica.take_if(|_| content.is_none())
                && let Ok(fetched) = fetch(&mut source, key, |_| {}).await
            {
                (content, replica) = (Some(fetched).filter(is_current), Some(source));
            }
            let content = match content {
                Some(content) => content,
                None => fetch(&mut primary, key, invalidate).await?,
            };
            copied.state().handle_answer(content, asked);
            tokio::select! {
                () = primary.until_pushed() => invalidate(&[]),
                () = copied.missed.notified() => {}
                () = sleep(self.server.config.hotkeys.proxy_max_age / 3) => {}
            }
            sleep(COPY_PAUSE).await;
        }
    }

    /// Returns the addresses of a slot's primary, and of one of its replicas.
    fn sources(&self, slot: Slot) -> Option<(String, Option<String>)> {
        let map = self.server.cluster.map();
        let (shard, address) = (map.owner(slot)?, |node: &Node| node.addresses.redis());
        let replica = map.replicas(shard).min_by_key(|_| rand::random::<u32>());
        Some((address(map.node(map.shard(shard)?.primary)?), replica.map(|(_, node)| address(node))))
    }
}

async fn fetch(source: &mut Upstream, key: &[u8], invalidate: impl Fn(&[Value])) -> io::Result<Arc<Content>> {
    let reads: [&[&[u8]]; 6] = [
        &[b"READONLY"],
        &[b"MULTI"],
        &[b"REGION", b"VERSION", key],
        &[b"GET", key],
        &[b"PEXPIRETIME", key],
        &[b"EXEC"],
    ];
    if let Value::Array(replies) = source.ask(&reads, invalidate).await?
        && let Ok([version, value, Value::Integer(expiry_ms)]) = <[Value; 3]>::try_from(replies)
    {
        let value = if let Value::Bulk(value) = value { Some(value) } else { None };
        return Ok(Arc::new(Content { version, value, expiry_ms: expiry_ms.try_into().unwrap_or(u64::MAX) }));
    }
    Err(io::ErrorKind::InvalidData.into())
}

//! How long the proxy waits for a silent node. A script, a transaction or a wait may take long, so the proxy
//! waits as long as the cluster finds that the node runs.

use std::{io, time::Duration};

use node_cluster::Health;
use node_protocol::{
    command_table::{CommandId, Flags, resolve},
    resp::Args,
};
use tokio::{sync::Mutex, time::sleep};

use super::upstream::Batch;
use crate::{
    limits::{FORWARD_SCRIPT_MAX, FORWARD_SILENCE_MAX, WAIT_CHECK_INTERVAL},
    serving::worker::Worker,
};

/// Returns how long a node may be silent after this request.
pub(super) fn silence_max(args: Args<'_>) -> Duration {
    let may_be_long =
        resolve(args).is_ok_and(|command| command.is(Flags::NO_MANDATORY_KEYS) || command.id == CommandId::Multi);
    if may_be_long { FORWARD_SCRIPT_MAX } else { FORWARD_SILENCE_MAX }
}

impl Worker {
    /// Waits for the exchange of a batch with the node at `address`, but not for long if that node has failed.
    pub(super) async fn while_running(
        &self,
        address: &str,
        (batch, lookout): (&Batch, &Mutex<()>),
        exchange: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let cluster = &self.server.cluster;
        let runs = || {
            let map = cluster.map();
            let mut there = map.nodes().filter(|(_, node)| node.addresses.redis() == address);
            there.any(|(id, node)| node.health == Health::Up && !cluster.observed(id).suspected)
        };
        let failed = async {
            sleep(FORWARD_SILENCE_MAX).await;
            // One exchange looks for all that wait for this node.
            let _turn = lookout.lock().await;
            while runs() {
                sleep(WAIT_CHECK_INTERVAL).await;
            }
        };
        let may_be_long = batch.waits || batch.silence_max == Some(FORWARD_SCRIPT_MAX);
        tokio::select! {
            biased;
            done = exchange => done,
            () = failed, if may_be_long => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

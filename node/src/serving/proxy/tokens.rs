//! What a node asks the primaries of its region for the sake of [homes](crate::serving::homes).

use futures_util::future::join_all;
use node_protocol::{
    resp::{ArgsBuf, Protocol, Value},
    slot::{Slot, SlotSet},
};
use tokio::time::sleep;

use super::{plan::Request, waits::owners};
use crate::{limits::TURN_PAUSE, serving::worker::Worker};

impl Worker {
    /// Returns a token for all writes to these slots so far, unless there are none, or an owner does not answer.
    pub(in crate::serving) async fn token_of(&self, slots: &SlotSet) -> Option<String> {
        let (server, map) = (&self.server, self.server.cluster.map());
        let ask = async |shard| {
            if map.shard(shard)?.primary != server.cluster.me {
                return self.ask_owner(map.slots(shard).iter().next()?, "TOKEN").await;
            }
            // A script that runs for long would stop this worker at its stripes.
            while server.scripts.is_any_long() {
                sleep(TURN_PAUSE).await;
            }
            let token = server.store.token_of(slots).to_string();
            server.links.note_awaited();
            Some(token)
        };
        let tokens =
            join_all(owners(&map, slots).into_iter().map(ask)).await.into_iter().collect::<Option<Vec<_>>>()?;
        (!tokens.is_empty()).then(|| tokens.join(","))
    }

    /// Returns whether the owner of a slot may be a home.
    pub(in crate::serving) async fn is_filled_at(&self, slot: Slot) -> bool {
        self.ask_owner(slot, "RELEASED").await.is_some()
    }

    async fn ask_owner(&self, slot: Slot, subcommand: &str) -> Option<String> {
        let mut run =
            [Request::on_slot(slot, ["REGION", subcommand].into_iter().collect::<ArgsBuf>().as_args(), false)];
        self.carry_out(&mut run, Protocol::Resp2, None).await;
        let Value::Bulk(text) = run[0].subrequests.pop()?.answer?.value else { return None };
        String::from_utf8(text).ok()
    }
}

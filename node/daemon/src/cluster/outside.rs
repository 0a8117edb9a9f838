//! Reports of a node whose part in the Raft group has ended, usually because its disk failed.
//!
//! Such a node hands over before it ends (`step_aside`). For that it needs the leader that the other nodes elect, and
//! the map that names its successor. Raft tells it neither any more. So it sends its reports to all voters, since one
//! of them leads, and takes the map from the one that answers as the leader.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use node_cluster::{
    Report, ReportReply,
    control::{Request, Response},
};

use super::agent::NodeAgent;

impl NodeAgent {
    /// Sends a report to the other voters, and returns the answer of the one that leads. Learns its map if that is
    /// later.
    pub(super) async fn report_from_outside(&self, report: Report, patience: Duration) -> Option<ReportReply> {
        let (map, (_, voters), request) = (self.map(), self.parts.plane.members(), &Request::Report(report));
        let others = voters.iter().filter(|voter| **voter != self.me()).filter_map(|voter| map.node(*voter));
        let ask = |address: String| async move {
            let answer = self.parts.bus.peer(address.as_str()).ask(request, patience).await;
            (address, answer)
        };
        let mut answers: FuturesUnordered<_> = others.map(|node| ask(node.addresses.bus())).collect();
        while let Some((address, answer)) = answers.next().await {
            let Ok(Response::Standing(reply)) = answer else { continue };
            if reply.epoch > map.epoch() {
                let answer = self.parts.bus.peer(address).ask(&Request::Map, patience).await;
                if let Ok(Response::Map(map)) = answer {
                    self.parts.plane.learn(*map);
                }
            }
            return Some(reply);
        }
        None
    }
}

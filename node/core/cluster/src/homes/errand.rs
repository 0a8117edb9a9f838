//! Errands: requests that a node sends to the home of their keys. `geo-link/PROTOCOL.md` has the bytes.
//!
//! An errand carries all that it needs of its client's state. So the home keeps nothing between two errands, and the
//! next one may go to another node.

use node_protocol::slot::SlotSet;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::Charter;

/// What the two ends of a line send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrandFrame {
    /// From the end that was dialled: first of all, and after each change.
    Charter(Charter),
    /// An errand and its number.
    Errand(u64, Errand),
    /// Ends the wait of a blocking command, as its timeout does.
    Unblock(u64),
    /// How the errand with this number has ended.
    Outcome(u64, Outcome),
    /// From a node that is about to stop: send no more errands, and close the line when all have ended.
    Leaving,
    /// Sent in place of silence.
    Heartbeat,
}

/// Requests of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Errand {
    /// The requests, as a client in database 0 would send them.
    #[serde(with = "serde_bytes")]
    pub requests: Vec<u8>,
    /// Whether the replies are in RESP3.
    pub is_resp3: bool,
    /// The user whose permissions limit the commands of scripts, unless they have no limits.
    pub guest: Option<Guest>,
    /// The libraries of the functions that are called, by name, in case the home lacks them.
    pub libraries: Vec<(String, ByteBuf)>,
    /// The slots that the token has to cover.
    pub slots: SlotSet,
}

/// A user of another region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guest {
    /// The name.
    pub name: String,
    /// The rules, without passwords.
    #[serde(with = "serde_bytes")]
    pub rules: Vec<u8>,
}

/// How an errand has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Each request has a reply.
    Done {
        /// The replies.
        #[serde(with = "serde_bytes")]
        replies: Vec<u8>,
        /// Stands for the state that they are about; empty if the home could not tell.
        token: String,
    },
    /// Nothing was carried out, for this reason.
    Refused(String),
    /// Any of the requests may have been carried out, for this reason.
    Uncertain(String),
}

//! How entries, votes and snapshots are encoded, on disk and in messages to other members, and how the format can be
//! extended.
//!
//! Everything is MessagePack. Structs are written as maps with field names. They are read in that form or as lists
//! without names, which version 0.1.0 wrote. To extend the format:
//!
//! - **A field of a struct**: add it at the end, with `#[serde(default)]`. All nodes can read the struct: an older node
//!   ignores the new field, and a newer one uses the default if it is missing.
//! - **A variant of an enum, such as a command**: propose it only when every node of the region knows it. Older nodes
//!   cannot read it.
//! - **A new meaning of existing data**: raise [`ENTRY`], [`MAP`] or [`FILE`], and write the older format until every
//!   node of the region knows the new one. An older node that receives the new format stops, and logs the reason.
//!
//! An older node loses a field that it ignores: the map that it sends as a snapshot lacks the field. A field that must
//! not get lost may be set only when no such node is left.

use openraft::EntryPayload;
use serde::{Serialize, de::DeserializeOwned};

use super::types::Entry;

/// The format of the file. Version 0.1.0, which wrote structs as lists, wrote none. A file in a later format is
/// refused.
pub(super) const FILE: u32 = 2;

/// The format of a log entry. A node that receives a later one stops, because its map would differ from the map of the
/// other nodes. Version 0.1.0 wrote none, which counts as zero, and can read this one.
pub(super) const ENTRY: u32 = 1;

/// The format of the map in a snapshot for another node. Version 0.1.0 wrote none here, either; a later format is
/// refused.
pub(super) const MAP: u32 = 1;

/// Returns whether this version can carry out an entry.
pub(super) fn knows(entry: &Entry) -> bool {
    !matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.format > ENTRY)
}

/// Encodes a value.
///
/// # Errors
/// If the type cannot be encoded, which does not happen for the types used here.
pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    rmp_serde::to_vec_named(value)
}

/// Decodes a value that this version or an older one wrote, or a newer one that has added fields.
///
/// # Errors
/// If the bytes have another format.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, rmp_serde::decode::Error> {
    rmp_serde::from_slice(bytes)
}

#[cfg(test)]
mod tests {
    use clock::RegionId;
    use node_cluster::{MapCommand, ShardId};
    use serde::{Deserialize, Serialize};

    use super::{decode, encode};
    use crate::types::Proposal;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Former {
        id: u64,
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Grown {
        id: u64,
        name: String,
        #[serde(default)]
        weight: Option<u16>,
    }

    #[test]
    fn field_can_be_added() {
        let (former, grown) =
            (Former { id: 1, name: "a".to_owned() }, |weight| Grown { id: 1, name: "a".to_owned(), weight });
        // A newer node reads what an older one wrote: with names, and without names as in version 0.1.0.
        assert_eq!(decode::<Grown>(&encode(&former).unwrap()).unwrap(), grown(None));
        assert_eq!(decode::<Grown>(&rmp_serde::to_vec(&former).unwrap()).unwrap(), grown(None));
        // An older node, including version 0.1.0, reads what a newer one wrote.
        assert_eq!(rmp_serde::from_slice::<Former>(&encode(&grown(Some(7))).unwrap()).unwrap(), former);
    }

    #[test]
    fn commands_are_read_with_names_and_without() {
        let region = node_cluster::RegionChange::Remove { region: RegionId::MIN, last: None };
        for command in [MapCommand::SetWeight { shard: ShardId(1), weight: 50 }, MapCommand::SetRegion(region)] {
            let proposal = Proposal::new(command, Some(3));
            assert_eq!(decode::<Proposal>(&encode(&proposal).unwrap()).unwrap(), proposal);
            // As version 0.1.0 wrote it.
            let former = rmp_serde::to_vec(&(&proposal.command, proposal.term)).unwrap();
            assert_eq!(decode::<Proposal>(&former).unwrap(), Proposal { format: 0, ..proposal });
        }
    }
}

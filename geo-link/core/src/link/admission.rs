//! Decides which senders may speak for a region. Both ends of a greeting apply the same rules.
//!
//! A process that continues with less data in memory than before uses a new incarnation. So for each slot only the
//! newest incarnation counts: in a single-node region the newest of all, in a cluster the owner of the slot by the
//! latest cluster map. An older incarnation that is still running, or a process that lost its memory of its
//! incarnations and reused one, is told which origin superseded it. It then continues in a later incarnation, which is
//! the only safe option. Two processes in the same incarnation are distinguished by their births.
//!
//! The newest connection of a process is its stream; an older one may remain half open for as long as the network keeps
//! it. The streams of all origins that speak for a region form the link from that region.

use std::collections::{BTreeMap, BTreeSet};

use clock::{Incarnation, Origin, RegionId, Time};
use node_store::{Claim, Matrix};

use crate::{
    limits::{PROTOCOL_VERSION, PROTOCOL_VERSION_MIN},
    stream::{Hello, Refusal},
};

/// Records that `origin`, born at `birth`, speaks for slots of `region`.
///
/// # Errors
/// [`Refusal::Superseded`] if other origins have younger claims on all its slots, if another process uses the same
/// origin, or if the region was removed during that incarnation; [`Refusal::Region`] if the origin belongs to another
/// region, or the region is not configured. The matrix is then unchanged.
pub(crate) fn announce(
    matrix: &mut Matrix,
    region: RegionId,
    origin: Origin,
    birth: Time,
    claim: &Claim,
) -> Result<(), Refusal> {
    if origin.region() != region {
        return Err(Refusal::Region(format!("id {}, where id {region} is configured", origin.region())));
    }
    if let Some(retired) = matrix.retired(region).filter(|retired| !origin.incarnation().is_after(*retired)) {
        return Err(Refusal::Superseded(Origin::new(region, retired)));
    }
    if matrix.is_taken(origin, birth) {
        // Incarnations after the youngest known one are free.
        let youngest = matrix.youngest(region).filter(|youngest| youngest.is_after(origin.incarnation()));
        return Err(Refusal::Superseded(youngest.map_or(origin, |youngest| Origin::new(region, youngest))));
    }
    // A lone node has no map. If it replaces a cluster, their incarnations decide.
    let is_new_and_lone =
        claim.epoch == 0 && matrix.youngest(region).is_some_and(|last| origin.incarnation().is_after(last));
    let epoch = if is_new_and_lone { matrix.latest_epoch(region) } else { claim.epoch };
    if claim.slots.is_empty() || matrix.announce(origin, birth, &Claim { epoch, slots: claim.slots.clone() }) {
        return Ok(());
    }
    let younger = matrix.speakers(region).find(|(_, slots)| claim.slots.iter().any(|slot| slots.contains(slot)));
    Err(match younger {
        Some((younger, _)) => Refusal::Superseded(younger),
        None => Refusal::Region(format!("id {region}, which is not configured")),
    })
}

/// Records the origin that answers for `region` on an outgoing stream. Only the answer of a single-node region counts
/// as speaking for the region: the primaries of a cluster send their claims in their own streams, and its gateways
/// stamp nothing.
///
/// # Errors
/// The [`Refusal`] to send, by the same rules as for greetings; the matrix is then unchanged.
pub(crate) fn answered(matrix: &mut Matrix, region: RegionId, origin: Origin, birth: Time) -> Result<(), Refusal> {
    if origin.incarnation() == Incarnation::UNBORN && origin.region() == region {
        return Ok(());
    }
    announce(matrix, region, origin, birth, &Claim::all())
}

/// Checks that this build supports the protocol version of a greeting.
///
/// # Errors
/// [`Refusal::Version`] with the latest supported version. A sender that supports it as well greets again in that
/// version.
pub fn check_version(hello: &Hello) -> Result<(), Refusal> {
    if (PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION).contains(&hello.version) {
        Ok(())
    } else {
        Err(Refusal::Version(PROTOCOL_VERSION))
    }
}

/// Identifies one connection of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkId {
    /// The origin of the sender.
    pub origin: Origin,
    /// The number of the connection.
    pub epoch: u64,
}

impl LinkId {
    /// Returns the region of the sender.
    pub const fn region(self) -> RegionId {
        self.origin.region()
    }
}

/// The incoming streams of all regions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Admission {
    streams: BTreeMap<Origin, LinkId>,
    /// Origins that declared that they own no slots. Other claims cannot end their incarnations.
    idle: BTreeSet<Origin>,
}

impl Admission {
    /// Creates an empty set of streams.
    pub(crate) const fn new() -> Self {
        Self { streams: BTreeMap::new(), idle: BTreeSet::new() }
    }

    /// Decides whether to admit a sender. `peer` is its region by certificate and configuration. An admitted connection
    /// becomes the stream of its origin. The caller must close the previous connection of that origin, and those of the
    /// region's origins whose incarnation is over ([`is_over`](Self::is_over)).
    ///
    /// # Errors
    /// The [`Refusal`] to send. Nothing has changed.
    pub(crate) fn admit(
        &mut self,
        matrix: &mut Matrix,
        peer: (&str, RegionId),
        hello: &Hello,
    ) -> Result<LinkId, Refusal> {
        check_version(hello)?;
        if peer != (hello.name.as_str(), hello.region()) {
            return Err(Refusal::Region(format!("{} (id {})", hello.name, hello.region())));
        }
        let id = LinkId { origin: hello.origin, epoch: hello.epoch };
        announce(matrix, peer.1, hello.origin, hello.birth, &hello.claim)?;
        if self.streams.get(&id.origin).is_some_and(|current| current.epoch >= id.epoch) {
            return Err(Refusal::Replaced);
        }
        self.streams.insert(id.origin, id);
        self.note(id.origin, &hello.claim);
        let over: Vec<_> = self.streams.keys().filter(|origin| self.is_over(matrix, **origin)).copied().collect();
        for origin in over.into_iter().filter(|origin| *origin != id.origin) {
            self.streams.remove(&origin);
        }
        self.idle.retain(|origin| self.streams.contains_key(origin));
        Ok(id)
    }

    /// Sets the slots for which the sender of a stream speaks.
    pub(crate) fn claimed(&mut self, matrix: &mut Matrix, origin: Origin, claim: &Claim) {
        matrix.announce(origin, matrix.birth(origin), claim);
        self.note(origin, claim);
    }

    fn note(&mut self, origin: Origin, claim: &Claim) {
        if claim.slots.is_empty() {
            self.idle.insert(origin);
        } else {
            self.idle.remove(&origin);
        }
    }

    /// Returns whether other origins speak for all slots that the sender of a stream last spoke for.
    pub(crate) fn is_over(&self, matrix: &Matrix, origin: Origin) -> bool {
        !matrix.is_live(origin) && !self.idle.contains(&origin)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use clock::{Incarnation, Origin, RegionId, Time};
    use node_store::{Claim, Matrix};

    use super::{Admission, LinkId, announce, answered};
    use crate::{
        limits::{FRAME_BYTES_MAX, PROTOCOL_VERSION},
        stream::{Hello, Refusal},
    };

    fn region(id: u8) -> RegionId {
        RegionId::new(id).unwrap()
    }

    fn origin(id: u8, incarnation: u16) -> Origin {
        Origin::new(region(id), Incarnation::new(incarnation))
    }

    fn matrix() -> Matrix {
        Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)])
    }

    fn hello(incarnation: u16, birth: u64, epoch: u64) -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            name: "b".into(),
            origin: origin(2, incarnation),
            birth: Time::from_ntp64(birth),
            epoch,
            claim: Claim::all(),
            complete: true,
            frame_bytes_max: FRAME_BYTES_MAX,
            patience: std::time::Duration::ZERO,
            has_traces: false,
        }
    }

    /// Returns whether this connection is the current stream of its origin.
    fn is_current(admission: &Admission, id: LinkId) -> bool {
        admission.streams.get(&id.origin) == Some(&id)
    }

    #[test]
    fn only_the_newest_incarnation_of_a_region_is_admitted() {
        let (mut matrix, mut admission) = (matrix(), Admission::new());
        let peer = ("b", region(2));
        let third = admission.admit(&mut matrix, peer, &hello(3, 30, 1)).unwrap();
        assert_eq!(admission.admit(&mut matrix, peer, &hello(2, 20, 9)), Err(Refusal::Superseded(origin(2, 3))));
        assert!(is_current(&admission, third));
        let fourth = admission.admit(&mut matrix, peer, &hello(4, 40, 1)).unwrap();
        assert!(is_current(&admission, fourth) && !is_current(&admission, third));
        assert_eq!(admission.admit(&mut matrix, peer, &hello(3, 30, 9)), Err(Refusal::Superseded(origin(2, 4))));
    }

    #[test]
    fn lone_node_replaces_a_cluster_in_a_younger_incarnation() {
        let (region, time) = (origin(2, 0).region(), Time::from_ntp64);
        let mut matrix = Matrix::new(origin(1, 0), Time::ZERO, [region]);
        announce(&mut matrix, region, origin(2, 3), time(10), &Claim { epoch: 9, ..Claim::all() }).unwrap();
        assert_eq!(answered(&mut matrix, region, origin(2, 0), time(20)), Err(Refusal::Superseded(origin(2, 3))));
        for incarnation in [4, 4, 5] {
            assert_eq!(answered(&mut matrix, region, origin(2, incarnation), time(20)), Ok(()));
            assert_eq!(matrix.speakers(region).map(|(origin, _)| origin).collect::<Vec<_>>(), [origin(2, incarnation)]);
        }
    }

    #[test]
    fn second_process_in_the_same_incarnation_is_refused_as_superseded() {
        let (mut matrix, mut admission) = (matrix(), Admission::new());
        let peer = ("b", region(2));
        admission.admit(&mut matrix, peer, &hello(3, 30, 5)).unwrap();
        for epoch in [1, 5, 9] {
            let refused = admission.admit(&mut matrix, peer, &hello(3, 31, epoch));
            assert_eq!(refused, Err(Refusal::Superseded(origin(2, 3))));
        }
        let twin = announce(&mut matrix, region(2), origin(2, 3), Time::from_ntp64(31), &Claim::all());
        assert_eq!(twin, Err(Refusal::Superseded(origin(2, 3))));
    }

    #[test]
    fn incarnation_of_an_origin_without_slots_does_not_end_when_another_begins() {
        let (mut matrix, mut admission) = (matrix(), Admission::new());
        let peer = ("b", region(2));
        let nothing = Claim { epoch: 4, slots: Arc::default() };
        let mut of_all = |admission: &mut Admission, incarnation| {
            admission.admit(&mut matrix, peer, &hello(incarnation, 30, 1)).unwrap()
        };
        let (first, second) = (of_all(&mut admission, 3), of_all(&mut admission, 4));
        assert!(admission.is_over(&matrix, first.origin) && !is_current(&admission, first));
        admission.claimed(&mut matrix, second.origin, &nothing);
        admission.admit(&mut matrix, peer, &hello(5, 30, 1)).unwrap();
        assert!(!admission.is_over(&matrix, second.origin) && is_current(&admission, second));
    }

    #[test]
    fn newest_connection_of_a_process_is_its_stream() {
        let (mut matrix, mut admission) = (matrix(), Admission::new());
        let peer = ("b", region(2));
        let first = admission.admit(&mut matrix, peer, &hello(0, 30, 1)).unwrap();
        let second = admission.admit(&mut matrix, peer, &hello(0, 30, 2)).unwrap();
        assert!(!is_current(&admission, first) && is_current(&admission, second));
        assert_eq!(admission.admit(&mut matrix, peer, &hello(0, 30, 1)), Err(Refusal::Replaced));
    }

    #[test]
    fn peer_must_match_its_certificate() {
        let (mut matrix, mut admission) = (matrix(), Admission::new());
        let refused = |refusal| matches!(refusal, Err(Refusal::Region(_)));
        assert!(refused(admission.admit(&mut matrix, ("c", region(2)), &hello(0, 1, 1))));
        assert!(refused(admission.admit(&mut matrix, ("b", region(3)), &hello(0, 1, 1))));
        let old = Hello { version: 0, ..hello(0, 1, 1) };
        assert_eq!(admission.admit(&mut matrix, ("b", region(2)), &old), Err(Refusal::Version(PROTOCOL_VERSION)));
        assert_eq!(matrix.speakers(region(2)).count(), 0);
    }

    #[test]
    fn unconfigured_region_is_refused() {
        let stranger = announce(&mut matrix(), region(9), origin(9, 0), Time::ZERO, &Claim::all());
        assert!(matches!(stranger, Err(Refusal::Region(_))));
        let misnumbered = announce(&mut matrix(), region(2), origin(3, 0), Time::ZERO, &Claim::all());
        assert!(matches!(misnumbered, Err(Refusal::Region(_))));
    }
}

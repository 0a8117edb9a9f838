//! Sections without threads.

use std::sync::Mutex;

use node_protocol::slot::SlotRange;
use node_store::{Crew, Emit, SectionWriter};

use crate::parcel::Parcel;

/// A crew whose first thread does all jobs.
pub(super) struct InTurn;

impl Crew for InTurn {
    fn threads(&self) -> usize {
        2
    }

    fn run(&self, _: usize, work: &(dyn Fn() + Sync)) {
        work();
    }
}

/// The slots and the items of a section.
pub(crate) type Section = (SlotRange, Vec<Parcel>);

/// Collects the sections of a batch inside a region.
#[derive(Debug, Default)]
pub(super) struct Sections(Mutex<Vec<Section>>);

impl Sections {
    /// Removes the sections, the last one first: their order must not matter.
    pub(super) fn take(&self) -> Vec<Section> {
        self.0.lock().expect("there is one thread").drain(..).rev().collect()
    }
}

impl SectionWriter for Sections {
    fn write(&self, slots: &SlotRange, fill: &mut dyn FnMut(&mut Emit<'_>)) {
        let mut parcels = Vec::new();
        fill(&mut |item| parcels.push_mut(Parcel::of(item)).bytes());
        self.0.lock().expect("there is one thread").push((slots.clone(), parcels));
    }
}

//! Where the threads of a poll put their items: each stripe's become a [`Section`].

use std::{
    mem,
    sync::{Mutex, PoisonError},
};

use node_protocol::slot::SlotRange;
use node_store::{Emit, SectionWriter};

use crate::stream::{BodyWriter, Section, SenderOptions};

/// Collects the sections of one poll.
#[derive(Debug)]
pub(super) struct Filling {
    options: SenderOptions,
    /// Each with the number of the sender's own records in it.
    filled: Mutex<Vec<(Filled, usize)>>,
}

#[derive(Debug)]
pub(super) enum Filled {
    Short(Section),
    /// It has a large item, which other records may have to overtake.
    Long(SlotRange, Box<BodyWriter>),
}

impl Filling {
    pub(super) const fn new(options: SenderOptions) -> Self {
        Self { options, filled: Mutex::new(Vec::new()) }
    }

    /// Removes what was filled, in the order of the slots.
    pub(super) fn take(&self) -> Vec<(Filled, usize)> {
        let mut all = mem::take(&mut *self.filled.lock().unwrap_or_else(PoisonError::into_inner));
        all.sort_unstable_by_key(|(filled, _)| match filled {
            Filled::Short(section) => section.slots().first,
            Filled::Long(slots, _) => slots.first,
        });
        all
    }
}

impl SectionWriter for Filling {
    fn write(&self, slots: &SlotRange, fill: &mut dyn FnMut(&mut Emit<'_>)) {
        let (mut body, mut records, mut is_long) = (BodyWriter::new(), 0, false);
        fill(&mut |item| {
            records += usize::from(self.options.is_own(item));
            is_long |= self.options.is_large(item);
            body.push(item)
        });
        let filled = if is_long {
            Some(Filled::Long(slots.clone(), Box::new(body)))
        } else {
            Section::of(slots.clone(), &mut body).map(Filled::Short)
        };
        self.filled.lock().unwrap_or_else(PoisonError::into_inner).extend(filled.map(|filled| (filled, records)));
    }
}

//! Applies the sections of a batch, on several threads if the store has a crew.

use clock::Now;
use node_store::{Changes, FeedItem, Intake, Store};

use crate::stream::{Malformed, Receiver, Section, StreamEnd, ages::Ages};

/// Checks an item further, and returns what counts of it.
type Vet<'a> = dyn for<'i> Fn(FeedItem<'i>) -> Result<FeedItem<'i>, Malformed> + Sync + 'a;

impl Receiver {
    /// [Checks](Self::check) the items of sections, passes them through `vet`, and gives them to `intake`.
    ///
    /// # Errors
    /// If an item is invalid, or the store is full. Other sections may have been applied.
    pub fn take_sections(
        &mut self,
        sections: &[Section],
        intake: &mut Intake,
        store: &Store,
        now: Now,
        vet: &Vet<'_>,
    ) -> Result<(), StreamEnd> {
        let Some(speaker) = self.speaker() else { return Ok(()) };
        let mut ages = std::mem::take(&mut self.ages);
        let take = |section: &Section, intake: &mut Intake, ages: &mut Ages| {
            let (section, seen) = (section.open()?, self.sender_seen());
            let mut changes = Changes::default();
            for item in section.items() {
                let item = item.map_err(Malformed::from)?;
                self.check_authority(&item, speaker)?;
                ages.note(&item, speaker);
                changes.add(store, vet(item)?, |change| intake.take_change(store, change, seen, now))?;
            }
            changes.end(store, |change| intake.take_change(store, change, seen, now)).map_err(StreamEnd::from)
        };
        let mut taken = Ok(());
        if let Some(crew) = store.crew().filter(|_| intake.is_divisible()) {
            let jobs = sections.iter().map(|it| (it, intake.split_off(it.slots()), ages.split_off(it.slots())));
            let work = |(section, mut intake, mut ages)| (take(section, &mut intake, &mut ages), intake, ages);
            for (result, part, its_ages) in crew.map(jobs.collect(), work) {
                intake.join(part);
                ages.join(its_ages);
                taken = taken.and(result);
            }
        } else {
            taken = sections.iter().try_for_each(|section| take(section, intake, &mut ages));
        }
        self.ages = ages;
        taken
    }
}

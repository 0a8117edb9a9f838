//! Three regions write to a key while all are cut off, and forget early. Traces are exact here, so the result must not
//! depend on the order in which the links heal.
//!
//! Each sequence of writes has a slot of its own, and its key spells the sequence: `0a` is the first deed in the first
//! region. A cut can also come in [stages](Sequences::staged).

mod evictions;
mod removals;

use node_protocol::slot::{SLOTS, Slot, SlotSet};
use node_store::Store;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;

use super::{Link, forget_early, node, replica_among, run, settle, settle_and_ask, tend};
use crate::support::{
    at_ms,
    nodes::{transact, try_to_evict},
};

/// The orders in which the pairs of regions heal. A pair is named by the region that it leaves out.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// The ways in which the links can heal: each order, with four ways to forget.
const WAYS: usize = 4 * ORDERS.len();

/// A batch has up to two to the power of this many bytes.
const BATCH_BITS_MAX: u32 = 14;

/// Links come to rest after fewer batches than this.
const BATCHES_MAX: usize = 300_000;

/// When the regions forget early while the links heal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Forgets {
    NoMore,
    /// When the links that are up have sent everything. Each region then has a replica as well.
    Later,
    /// After each batch, so that a region passes on only traces.
    AtOnce,
}

/// Whether the regions lose what the stages say.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Run {
    Lossy,
    /// They lose nothing. Each bit of `omitted` leaves out a step, if its region would evict it.
    Model {
        omitted: usize,
    },
}

/// The commands for one type. The key follows their first word.
struct Commands<'a> {
    creation: &'a str,
    deeds: &'a [&'a str],
    reading: &'a str,
}

/// A key, and the region and the deed of each step.
type Sequence = (String, Vec<(usize, usize)>);

/// Sequences with the same number of steps.
struct Sequences {
    all: Vec<Sequence>,
    /// What happens after each step.
    stages: Vec<String>,
}

impl Sequences {
    /// Returns all sequences of as many steps as there are `stages`, with commas between them. In a stage, `0>1` lets
    /// the first region reach the second one, `0!` makes it forget early, and `0-` makes it evict the key.
    fn staged(commands: &Commands<'_>, stages: &str) -> Self {
        let stages: Vec<_> = stages.split(',').map(str::to_owned).collect();
        Self { all: sequences(commands, stages.len() as u32).all, stages }
    }

    /// Returns whether a region ever evicts the key.
    fn evicts(&self, region: usize) -> bool {
        self.stages.iter().any(|stage| stage.contains(&format!("{region}-")))
    }
}

/// Returns so many random stages, each with up to `events_max` of these events.
fn random_stages(random: &mut Pcg64Mcg, stages: usize, events: &[&str], events_max: u32) -> String {
    let mut stage = |_| {
        let count = random.random_range(0..=events_max);
        Vec::from_iter((0..count).filter_map(|_| events.choose(random).copied())).join(" ")
    };
    Vec::from_iter((0..stages).map(&mut stage)).join(",")
}

/// Runs a command, or a transaction of several that are joined by semicolons. A `#` stands for a value that names the
/// time.
fn run_on(store: &Store, key: &str, commands: &str, ms: u64) -> Vec<String> {
    let with_key = |command: &str| {
        let (name, rest) = command.split_once(' ').unwrap_or((command, ""));
        format!("{name} {key} {rest}").trim_end().replace('#', &format!("at{ms}"))
    };
    let commands: Vec<_> = commands.split("; ").map(with_key).collect();
    let mut lines = match &commands[..] {
        [command] => run(store, command, ms),
        _ => transact(store, &commands.iter().map(String::as_str).collect::<Vec<_>>(), ms),
    };
    lines.sort_unstable();
    lines
}

/// Returns all sequences of so many steps.
fn sequences(commands: &Commands<'_>, steps: u32) -> Sequences {
    let deeds = commands.deeds.len();
    let (choices, mut taken) = (3 * deeds, SlotSet::new());
    assert!(choices.pow(steps) <= SLOTS.into(), "each sequence needs a slot");
    let tags = (0..).map(|number| format!("{{{number}}}")).filter(|tag| taken.insert(Slot::of(tag.as_bytes())));
    let sequence = |(number, tag): (usize, String)| {
        let choice = |step| number / choices.pow(step) % choices;
        let steps: Vec<_> = (0..steps).map(choice).map(|choice| (choice / deeds, choice % deeds)).collect();
        let spelled = steps.iter().map(|(region, deed)| format!("{region}{}", char::from(b'a' + *deed as u8)));
        (spelled.chain([tag]).collect(), steps)
    };
    Sequences { all: (0..choices.pow(steps)).zip(tags).map(sequence).collect(), stages: Vec::new() }
}

/// Heals the pairs in an order. Batches cross on the way, and a region relays the third one while its receiver does not
/// hear it.
fn heal(regions: &[Store; 3], order: [usize; 3], forgets: Forgets, mut ms: u64) {
    let (mut links, mut random) = (Vec::new(), Pcg64Mcg::seed_from_u64(0));
    for (healed, third) in order.into_iter().enumerate() {
        let (one, other) = (&regions[(third + 1) % 3], &regions[(third + 2) % 3]);
        links.extend([Link::new(one, other, ms), Link::new(other, one, ms)]);
        for (link, pair) in links.iter_mut().zip(order.into_iter().flat_map(|pair| [pair; 2])) {
            let hears_third = order[..=healed].iter().any(|up| regions[*up].origin() == link.from.origin());
            let unheard = (!hears_third).then(|| regions[pair].origin().region());
            assert!(link.feed.relay(link.from, &unheard.into_iter().collect()));
        }
        for _ in 0..2 {
            // A link that has delivered something may give the others news.
            let (mut batches, mut are_done) =
                (links.iter().map(|_| Vec::new()).collect::<Vec<_>>(), vec![false; links.len()]);
            let mut batches_left = BATCHES_MAX;
            while are_done.contains(&false) {
                batches_left = batches_left.checked_sub(1).expect("regions stop answering each other");
                let index = random.random_range(0..links.len());
                let batch = std::mem::take(&mut batches[index]);
                links[index].deliver(&batch, at_ms(ms), || {});
                if batch.iter().any(|parcel| parcel.item().slot().is_some()) {
                    are_done.fill(false);
                }
                let is_all;
                (batches[index], is_all) = links[index].send(at_ms(ms), 1 << random.random_range(0..=BATCH_BITS_MAX));
                are_done[index] = is_all && batches[index].iter().all(|parcel| parcel.item().slot().is_none());
                if forgets == Forgets::AtOnce && random.random_ratio(1, 4) {
                    forget_early(links[index].to, ms);
                }
            }
            links.iter_mut().for_each(|link| link.ask(ms));
            regions
                .iter()
                .for_each(|store| if forgets == Forgets::NoMore { tend(store, ms) } else { forget_early(store, ms) });
            ms += 1_500;
        }
    }
}

/// Takes the steps of all sequences, after the regions have shared the creation.
fn write(regions: &[&Store], commands: &Commands<'_>, sequences: &Sequences, run: Run) {
    sequences.all.iter().for_each(|(key, _)| _ = run_on(regions[0], key, commands.creation, 1));
    settle(regions, 10);
    for (step, ms) in (0..sequences.all[0].1.len()).zip((1_000..).step_by(100)) {
        for (key, steps) in &sequences.all {
            let (region, deed) = steps[step];
            if !matches!(run, Run::Model { omitted } if omitted >> step & 1 == 1 && sequences.evicts(region)) {
                run_on(regions[region % regions.len()], key, commands.deeds[deed], ms);
            }
        }
        let stage = sequences.stages.get(step).filter(|_| regions.len() > 1);
        for event in stage.into_iter().flat_map(|stage| stage.split_whitespace()) {
            let (region, ms) = (|digit: &u8| regions[usize::from(digit - b'0')], ms + 50);
            match event.as_bytes() {
                [from, b'>', to] => Link::new(region(from), region(to), ms).flow(ms),
                [of, b'!' | b'-'] if run != Run::Lossy => tend(region(of), ms),
                [of, b'!'] => forget_early(region(of), ms),
                [of, b'-'] => sequences.all.iter().for_each(|(key, _)| _ = try_to_evict(region(of), key, ms)),
                _ => panic!("{event} is no event"),
            }
        }
    }
}

/// Returns one of three regions that have neither forgotten early nor evicted.
fn without_losses(commands: &Commands<'_>, sequences: &Sequences, omitted: usize) -> Store {
    let regions = [1, 2, 3].map(|id| node(id, 3, 100_000));
    write(&regions.each_ref(), commands, sequences, Run::Model { omitted });
    regions.iter().for_each(|store| tend(store, 20_000));
    settle_and_ask(&regions.each_ref(), 21_000);
    let [first, ..] = regions;
    first
}

/// Runs the sequences, and heals the links. `objection` gets a key, what the regions and their replicas serve, and the
/// time. If that is wrong, it returns what is right.
#[track_caller]
fn judge(
    commands: &Commands<'_>,
    sequences: &Sequences,
    ways: impl IntoIterator<Item = usize>,
    objection: impl Fn(&Sequence, &[Vec<String>], u64) -> Option<String>,
) {
    let modes = [(Forgets::NoMore, true), (Forgets::Later, true), (Forgets::AtOnce, true), (Forgets::AtOnce, false)];
    for way in ways {
        let (order, (forgets, has_later_floor)) = (ORDERS[way / modes.len()], modes[way % modes.len()]);
        let regions = [1, 2, 3].map(|id| node(id, 3, 100_000));
        let has_replicas = forgets == Forgets::Later;
        let replicas: Vec<_> = regions.iter().filter(|_| has_replicas).map(|it| replica_among(it, 3)).collect();
        let mut feeds: Vec<_> = regions.iter().zip(&replicas).map(|(from, to)| Link::new(from, to, 0)).collect();
        write(&regions.each_ref(), commands, sequences, Run::Lossy);
        feeds.iter_mut().for_each(|feed| feed.flow(1_900));
        replicas.iter().for_each(|replica| forget_early(replica, 20_000));
        for store in &regions {
            let later = sequences.all.iter().filter(|_| has_later_floor);
            later.for_each(|(key, _)| _ = run(store, &format!("DEL {key}:other"), 2_000));
            forget_early(store, 20_000);
        }
        heal(&regions, order, forgets, 21_000);
        let ms = settle_and_ask(&regions.each_ref(), 32_000);
        feeds.iter_mut().for_each(|feed| feed.flow(ms));
        let difference = |sequence @ (key, _): &Sequence| {
            let served: Vec<_> =
                regions.iter().chain(&replicas).map(|it| run_on(it, key, commands.reading, ms)).collect();
            objection(sequence, &served, ms).map(|right| format!("{key}: {served:?}, not {right}"))
        };
        let wrong: Vec<_> = sequences.all.iter().filter_map(difference).collect();
        assert!(wrong.is_empty(), "stages {:?}, way {way}:\n{}", sequences.stages, wrong.join("\n"));
    }
}

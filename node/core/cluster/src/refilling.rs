//! How long a primary that has started empty is not ready, because other regions are refilling it.
//!
//! It serves clients from the start. But if it counted as ready, a rolling restart would go on to the next region,
//! which may have the only copy. A region that is cut off has to become ready as well, so the wait ends when nothing
//! arrives. It does not begin again.
//!
//! A loaded or merged snapshot waits in the same way until it has caught up.

use std::time::Duration;

/// The wait of one process. All times are monotonic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Refilling {
    /// When the wait began, and when data last arrived.
    since: Option<(Duration, Duration)>,
    is_over: bool,
}

/// The limits of the wait.
#[derive(Clone, Copy, Debug)]
pub struct RefillingOptions {
    /// How long it takes to connect to a peer that runs.
    pub contact: Duration,
    /// How long a peer may pause between two attempts to connect.
    pub redial: Duration,
    /// The longest wait.
    pub most: Duration,
}

/// What the links of a node do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// No link is up.
    Nothing,
    /// Links lead to other regions, but none comes from there.
    Sending,
    /// Data arrives.
    Receiving,
    /// The node has all data.
    Complete,
}

impl Refilling {
    /// Returns whether the wait is over.
    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Handles the present state of the links. Once the wait is over, returns whether the node has all data.
    pub fn poll(&mut self, now: Duration, traffic: Traffic, options: RefillingOptions) -> Option<bool> {
        let (began, received) = self.since.get_or_insert((now, now));
        // A link that was up comes back when its peer dials again.
        let redial = if traffic == Traffic::Sending || received > began { options.redial } else { Duration::ZERO };
        if traffic == Traffic::Receiving {
            *received = now;
        }
        let until = (*received + options.contact + redial).min(*began + options.most);
        self.is_over |= traffic == Traffic::Complete || now >= until;
        self.is_over.then_some(traffic == Traffic::Complete)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{
        Refilling, RefillingOptions,
        Traffic::{self, Complete, Nothing, Receiving, Sending},
    };

    #[test]
    fn wait_lasts_while_data_arrives_or_may_arrive() {
        assert_eq!(seconds(|_| Nothing), 3);
        assert_eq!(seconds(|_| Sending), 8);
        assert_eq!(seconds(|second| if second < 30 { Receiving } else { Complete }), 30);
        assert_eq!(seconds(|second| if second <= 30 { Receiving } else { Nothing }), 38);
        assert_eq!(seconds(|_| Receiving), 600);
    }

    /// Returns after how many seconds the wait is over.
    fn seconds(traffic: impl Fn(u64) -> Traffic) -> u64 {
        let [contact, redial, most] = [3, 5, 600].map(Duration::from_secs);
        let (mut refilling, options) = (Refilling::default(), RefillingOptions { contact, redial, most });
        let is_over = |second: &u64| refilling.poll(Duration::from_secs(*second), traffic(*second), options).is_some();
        (0..1_000).find(is_over).unwrap()
    }
}

//! All lines of a WAN, the connections that cross them, and their faults.
//!
//! A connection crosses two lines: one from its opener's region to the other region, and one back. The network keeps
//! the two together: a reset of one resets the other. It finds lines by the names of their regions, partitions and
//! heals regions, and runs a [`Schedule`]. Like a [`Line`] it has no clock.
//!
//! # Order of events
//! [`Network::poll`] handles changes and lines in order of time. At the same moment the schedule comes first, then the
//! lines in the order in which they were added. Connections are visited in the order of their numbers. So a run depends
//! only on the seed and the calls, not on how often it is polled.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use serde::Serialize;

use super::{
    ConnectionId,
    line::{Bounds, Line, LineEvent, LineStats, OpenError, Room, SendError},
    schedule::{Schedule, set_all},
    settings::{LineChange, LineSettings, State},
};
use crate::limits;

/// The lines of a WAN and the connections across them.
#[derive(Debug)]
pub struct Network<T> {
    seed: u64,
    bounds: Bounds,
    lines: Vec<NamedLine<T>>,
    by_name: BTreeMap<(String, String), LineId>,
    connections: BTreeMap<ConnectionId, Crossing>,
    opened: u64,
    schedule: Schedule,
    closed: VecDeque<(ConnectionId, CloseReason)>,
}

#[derive(Debug)]
struct NamedLine<T> {
    from: String,
    to: String,
    line: Line<T>,
}

/// The two lines of a connection.
#[derive(Clone, Copy, Debug)]
struct Crossing {
    there: LineId,
    back: LineId,
}

impl Crossing {
    fn line(self, way: Direction) -> LineId {
        match way {
            Direction::There => self.there,
            Direction::Back => self.back,
        }
    }
}

/// The index of a line in a network, in the order of addition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LineId(usize);

impl LineId {
    /// Returns the id of the line that was added after `index` others.
    pub const fn new(index: usize) -> Self {
        Self(index)
    }
}

/// A direction, as seen from the opener of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// From the opener to the other side.
    There,
    /// From the other side to the opener.
    Back,
}

impl Direction {
    /// Returns the opposite direction.
    #[must_use]
    pub const fn reverse(self) -> Self {
        match self {
            Self::There => Self::Back,
            Self::Back => Self::There,
        }
    }
}

/// An output of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event<T> {
    /// A chunk arrived. It counts towards the limits until [`Network::release`] is called with its size.
    Delivered {
        /// The connection of the chunk.
        connection: ConnectionId,
        /// Its direction.
        way: Direction,
        /// The size that was given to `send`, in bytes.
        size: usize,
        /// The payload that was sent.
        payload: T,
    },
    /// The network closed the connection. Both ends see a reset at once.
    Closed {
        /// The closed connection.
        connection: ConnectionId,
        /// The reason.
        reason: CloseReason,
    },
}

/// The reason why a network closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// A line of the connection entered [`State::Reset`].
    Reset,
    /// Nothing got through for [`limits::GIVE_UP`], or for [`limits::HANDSHAKE_GIVE_UP`] while it was opening.
    TimedOut,
}

/// A fault or its end. Regions are given by name.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// New settings for one line.
    Line {
        /// The region where it begins.
        from: String,
        /// The region where it ends.
        to: String,
        /// The changed settings.
        change: LineChange,
    },
    /// Turns every line between one of these regions and one of the others into a black hole, in both directions.
    Partition(Vec<String>),
    /// Brings every line up again. Delays, jitter, rates and losses stay.
    Heal,
}

/// The reason why a change is refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChange {
    /// The line does not exist.
    #[error("there is no link {from} -> {to}; the links are {}", known.join(", "))]
    UnknownLink {
        /// The region where the line would begin.
        from: String,
        /// The region where the line would end.
        to: String,
        /// The existing lines, as `from -> to`.
        known: Vec<String>,
    },
    /// No line begins or ends in this region.
    #[error("there is no region {region}; the regions are {}", known.join(", "))]
    UnknownRegion {
        /// The given name.
        region: String,
        /// The existing regions.
        known: Vec<String>,
    },
    /// The partition has only one side.
    #[error("a partition has two sides: name at least one region, and not all of {}", known.join(", "))]
    OneSided {
        /// The existing regions.
        known: Vec<String>,
    },
}

/// The reason why a line cannot be added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddLineError {
    /// The line already exists.
    #[error("link {from} -> {to} is given twice")]
    Duplicate {
        /// The region where it begins.
        from: String,
        /// The region where it ends.
        to: String,
    },
    /// The line would lead from a region to itself.
    #[error("link {region} -> {region} connects a region to itself: there is no WAN within a region")]
    Loop {
        /// The region.
        region: String,
    },
    /// The limit [`limits::LINES`] is reached.
    #[error("a network has at most {} links", limits::LINES)]
    TooMany,
}

/// One line in the output of the control API.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LinkView<'a, D> {
    /// The region where it begins.
    pub from: &'a str,
    /// The region where it ends.
    pub to: &'a str,
    /// The settings or the statistics of the line.
    #[serde(flatten)]
    pub detail: D,
}

impl<T> Network<T> {
    /// Creates a network without lines. `seed` determines its randomness, `bounds` the limits of each line.
    pub fn new(seed: u64, bounds: Bounds) -> Self {
        Self {
            seed,
            bounds,
            lines: Vec::new(),
            by_name: BTreeMap::new(),
            connections: BTreeMap::new(),
            opened: 0,
            schedule: Schedule::default(),
            closed: VecDeque::new(),
        }
    }

    /// Adds the line of one ordered pair of regions.
    ///
    /// # Errors
    /// [`AddLineError`] if the line already exists, leads from a region to itself, or exceeds the limit.
    pub fn add_line(&mut self, from: &str, to: &str, settings: LineSettings) -> Result<LineId, AddLineError> {
        if from == to {
            return Err(AddLineError::Loop { region: from.to_owned() });
        }
        if self.line(from, to).is_some() {
            return Err(AddLineError::Duplicate { from: from.to_owned(), to: to.to_owned() });
        }
        if self.lines.len() >= limits::LINES {
            return Err(AddLineError::TooMany);
        }
        let id = LineId(self.lines.len());
        let line = Line::new(settings, self.bounds, self.seed, id.0 as u64);
        self.lines.push(NamedLine { from: from.to_owned(), to: to.to_owned(), line });
        self.by_name.insert((from.to_owned(), to.to_owned()), id);
        Ok(id)
    }

    /// Returns the line from one region to another.
    pub fn line(&self, from: &str, to: &str) -> Option<LineId> {
        // The key is cloned, because the map cannot be searched by a pair of borrowed strings. This function is called
        // rarely.
        self.by_name.get(&(from.to_owned(), to.to_owned())).copied()
    }

    /// Returns all regions, in alphabetical order.
    pub fn regions(&self) -> BTreeSet<&str> {
        self.lines.iter().flat_map(|named| [named.from.as_str(), named.to.as_str()]).collect()
    }

    /// Returns the settings of every line, in the order of addition.
    pub fn links(&self) -> impl Iterator<Item = LinkView<'_, LineSettings>> {
        self.lines.iter().map(|named| named.view(*named.line.settings()))
    }

    /// Returns the statistics of every line, in the order of addition.
    pub fn stats(&self) -> impl Iterator<Item = LinkView<'_, LineStats>> {
        self.lines.iter().map(|named| named.view(named.line.stats()))
    }

    /// Returns the settings of one line.
    ///
    /// # Panics
    /// If the id belongs to another network.
    pub fn settings(&self, line: LineId) -> &LineSettings {
        self.lines[line.0].line.settings()
    }

    /// Opens a connection across two lines. This sends no handshake: see [`Frame`](super::Frame) for one.
    ///
    /// # Errors
    /// [`OpenError`] if one of the lines refuses connections.
    ///
    /// # Panics
    /// If an id belongs to another network.
    pub fn open(&mut self, there: LineId, back: LineId) -> Result<ConnectionId, OpenError> {
        let connection = ConnectionId::new(self.opened);
        self.opened += 1;
        self.lines[there.0].line.open(connection)?;
        if let Err(error) = self.lines[back.0].line.open(connection) {
            self.lines[there.0].line.close(connection);
            return Err(error);
        }
        self.connections.insert(connection, Crossing { there, back });
        Ok(connection)
    }

    /// Closes a connection and discards its data on both lines.
    pub fn close(&mut self, connection: ConnectionId) {
        let Some(crossing) = self.connections.remove(&connection) else { return };
        self.lines[crossing.there.0].line.close(connection);
        self.lines[crossing.back.0].line.close(connection);
    }

    /// Returns whether `connection` may send in this direction at `now`: see [`Line::room`].
    pub fn room(&self, now: Duration, connection: ConnectionId, way: Direction) -> Room {
        match self.connections.get(&connection) {
            Some(crossing) => self.lines[crossing.line(way).0].line.room(now, connection),
            None => Room::Closed,
        }
    }

    /// Sends a chunk: see [`Line::send`].
    ///
    /// # Errors
    /// [`SendError`], with the payload, if the connection is closed or a limit is reached.
    pub fn send(
        &mut self,
        now: Duration,
        connection: ConnectionId,
        way: Direction,
        size: usize,
        payload: T,
    ) -> Result<(), SendError<T>> {
        match self.connections.get(&connection) {
            Some(crossing) => self.lines[crossing.line(way).0].line.send(now, connection, size, payload),
            None => Err(SendError::Closed(payload)),
        }
    }

    /// Records that the receiver has taken a delivered chunk: see [`Line::release`].
    pub fn release(&mut self, connection: ConnectionId, way: Direction, size: usize) {
        if let Some(crossing) = self.connections.get(&connection) {
            self.lines[crossing.line(way).0].line.release(connection, size);
        }
    }

    /// Makes a change at once.
    ///
    /// # Errors
    /// [`InvalidChange`] if the change refers to an unknown link or region. Nothing is changed then.
    pub fn change(&mut self, change: &Change) -> Result<(), InvalidChange> {
        let changes = self.resolve(change)?;
        self.apply(changes);
        Ok(())
    }

    /// Schedules a change.
    ///
    /// # Errors
    /// [`InvalidChange`] if the change refers to an unknown link or region. Nothing is scheduled then.
    pub fn schedule(&mut self, at: Duration, change: &Change) -> Result<(), InvalidChange> {
        let changes = self.resolve(change)?;
        self.schedule.add(at, changes);
        Ok(())
    }

    /// Returns when `poll` has its next event, or `None` if only input can change that.
    pub fn poll_timeout(&self) -> Option<Duration> {
        if !self.closed.is_empty() {
            return Some(Duration::ZERO);
        }
        self.next_line().map(|(due, _)| due).into_iter().chain(self.schedule.next_at()).min()
    }

    /// Returns the next event at or before `now`. Call it until it returns `None`.
    pub fn poll(&mut self, now: Duration) -> Option<Event<T>> {
        loop {
            if let Some((connection, reason)) = self.closed.pop_front() {
                return Some(Event::Closed { connection, reason });
            }
            let next = self.next_line();
            let lines_at = next.map_or(Duration::MAX, |(due, _)| due);
            if let Some(changes) = self.schedule.take_due(now.min(lines_at)) {
                self.apply(changes);
                continue;
            }
            let (due, line) = next?;
            if due > now {
                return None;
            }
            match self.lines[line.0].line.poll(due) {
                Some(LineEvent::Delivered { connection, size, payload }) => {
                    let way = self.way_over(connection, line);
                    return Some(Event::Delivered { connection, way, size, payload });
                }
                Some(LineEvent::TimedOut { connection }) => self.take_down(connection, CloseReason::TimedOut),
                None => {}
            }
        }
    }

    /// Returns the line with the earliest event, and its time.
    fn next_line(&self) -> Option<(Duration, LineId)> {
        let timeouts = self.lines.iter().enumerate();
        timeouts.filter_map(|(index, named)| Some((named.line.poll_timeout()?, LineId(index)))).min()
    }

    fn way_over(&self, connection: ConnectionId, line: LineId) -> Direction {
        match self.connections.get(&connection) {
            Some(crossing) if crossing.there == line => Direction::There,
            _ => Direction::Back,
        }
    }

    fn take_down(&mut self, connection: ConnectionId, reason: CloseReason) {
        if self.connections.contains_key(&connection) {
            self.close(connection);
            self.closed.push_back((connection, reason));
        }
    }

    fn apply(&mut self, changes: Vec<(LineId, LineChange)>) {
        for (line, change) in changes {
            for connection in self.lines[line.0].line.change(&change) {
                self.take_down(connection, CloseReason::Reset);
            }
        }
    }

    /// Returns the effect of a change on each line.
    fn resolve(&self, change: &Change) -> Result<Vec<(LineId, LineChange)>, InvalidChange> {
        match change {
            Change::Line { from, to, change } => match self.line(from, to) {
                Some(line) => Ok(vec![(line, *change)]),
                None => Err(InvalidChange::UnknownLink {
                    from: from.clone(),
                    to: to.clone(),
                    known: self.lines.iter().map(|named| format!("{} -> {}", named.from, named.to)).collect(),
                }),
            },
            Change::Partition(side) => Ok(set_all(self.across(side)?, State::Blackhole)),
            Change::Heal => Ok(set_all((0..self.lines.len()).map(LineId), State::Up)),
        }
    }

    /// Returns the lines with exactly one end in one of these regions.
    fn across(&self, side: &[String]) -> Result<Vec<LineId>, InvalidChange> {
        let regions = self.regions();
        let known = || regions.iter().map(|&region| region.to_owned()).collect();
        let side: BTreeSet<&str> = side.iter().map(String::as_str).collect();
        if let Some(&region) = side.difference(&regions).next() {
            return Err(InvalidChange::UnknownRegion { region: region.to_owned(), known: known() });
        }
        if side.is_empty() || side.len() == regions.len() {
            return Err(InvalidChange::OneSided { known: known() });
        }
        let cut = |named: &NamedLine<T>| side.contains(named.from.as_str()) != side.contains(named.to.as_str());
        Ok(self.lines.iter().enumerate().filter(|(_, named)| cut(named)).map(|(index, _)| LineId(index)).collect())
    }
}

impl<T> NamedLine<T> {
    fn view<D>(&self, detail: D) -> LinkView<'_, D> {
        LinkView { from: &self.from, to: &self.to, detail }
    }
}

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;

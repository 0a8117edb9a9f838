//! Turns the messages of `pgoutput` into keys. The formats are in the PostgreSQL manual, under "Streaming Replication
//! Protocol" and "Logical Replication Message Formats"; this is version 1, which sends only committed transactions.
//!
//! No change stops the log. If its keys cannot be told, all keys of its rule end.

use std::{
    collections::{BTreeSet, HashMap},
    mem,
    str::FromStr,
};

use anyhow::{Context as _, Result, bail};

use super::rules::Rule;
use crate::backlog::Key;

/// The prefix of the messages that name a key, perhaps followed by a colon and a database.
const PREFIX: &[u8] = b"meridian";

/// A position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lsn(pub(super) u64);

/// What some messages require.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Batch {
    /// The keys of rows.
    pub(super) keys: Vec<Key>,
    /// The keys that transactions have named.
    pub(super) named: Vec<Key>,
    /// The rules of which all keys end, by their index.
    pub(super) sweeps: BTreeSet<usize>,
    /// The transactions of all these.
    pub(super) transactions: Vec<u32>,
    /// Up to where the log is then done.
    pub(super) reached: Lsn,
}

/// The state of one stream of the log.
pub(super) struct Changes<'r> {
    rules: &'r [Rule],
    /// For each table and partition: its rules.
    relations: HashMap<u32, Vec<Binding>>,
    transaction: Option<u32>,
    batch: Batch,
}

/// A table as the log describes it.
#[derive(Debug)]
pub(super) struct Relation {
    pub(super) id: u32,
    /// Each with whether an update or a delete has its old value.
    columns: Vec<(Vec<u8>, bool)>,
}

struct Binding {
    rule: usize,
    /// The places of the rule's columns in a row; `None` if one is missing.
    places: Option<Vec<usize>>,
    has_old_values: bool,
}

#[derive(Clone, Copy)]
enum Cell<'m> {
    Null,
    /// A large value that an update has left alone.
    Unchanged,
    Text(&'m [u8]),
}

struct Reader<'m>(&'m [u8]);

impl<'r> Changes<'r> {
    pub(super) fn new(rules: &'r [Rule]) -> Self {
        Self { rules, relations: HashMap::new(), transaction: None, batch: Batch::default() }
    }

    /// Returns the transaction that has begun and not ended.
    pub(super) const fn transaction(&self) -> Option<u32> {
        self.transaction
    }

    /// Takes a message of the stream. If it describes a table, that has to be [bound](Self::bind) before the next one.
    pub(super) fn handle(&mut self, message: &[u8]) -> Result<Option<Relation>> {
        let mut reader = Reader(message);
        match reader.byte()? {
            b'k' if self.transaction.is_none() => self.batch.reached = self.batch.reached.max(reader.lsn()?),
            b'w' => return reader.take(24).and_then(|_| self.handle_change(reader)),
            _ => {}
        }
        Ok(None)
    }

    /// Notes which rules apply to a table.
    pub(super) fn bind(&mut self, Relation { id, columns }: Relation, rules: &[usize]) {
        let bind = |rule: &usize| {
            let place = |name: &str| columns.iter().position(|(column, _)| column == name.as_bytes());
            let places: Option<Vec<_>> = self.rules[*rule].key.columns().map(place).collect();
            Binding { rule: *rule, has_old_values: places.iter().flatten().all(|place| columns[*place].1), places }
        };
        self.relations.insert(id, rules.iter().map(bind).collect());
    }

    /// Returns what the messages since the last call require.
    pub(super) fn poll_batch(&mut self) -> Batch {
        let next = Batch { transactions: Vec::from_iter(self.transaction), ..Batch::default() };
        mem::replace(&mut self.batch, next)
    }

    fn handle_change(&mut self, mut reader: Reader<'_>) -> Result<Option<Relation>> {
        match reader.byte()? {
            b'B' => {
                self.transaction = Some(reader.take(16).and_then(|_| reader.number())?);
                self.batch.transactions.extend(self.transaction);
            }
            b'C' => (self.transaction, self.batch.reached) = (None, reader.take(9).and_then(|_| reader.lsn())?),
            b'R' => return reader.relation().map(Some),
            kind @ (b'I' | b'U' | b'D') => self.handle_row(kind, reader)?,
            b'T' => {
                let (count, _options) = (reader.number()?, reader.byte()?);
                for _ in 0..count {
                    let bindings = self.relations.get(&reader.number()?).context("a table was not described")?;
                    self.batch.sweeps.extend(bindings.iter().map(|binding| binding.rule));
                }
            }
            b'M' => {
                let (prefix, name) = (reader.take(9).and_then(|_| reader.text())?, reader.counted()?);
                let database = match prefix.strip_prefix(PREFIX) {
                    Some([]) => Some(0),
                    Some([b':', number @ ..]) => str::from_utf8(number).ok().and_then(|number| number.parse().ok()),
                    _ => None,
                };
                self.batch.named.extend(database.map(|database| Key { database, name: name.to_vec() }));
            }
            // Types and origins.
            _ => {}
        }
        Ok(None)
    }

    fn handle_row(&mut self, kind: u8, mut reader: Reader<'_>) -> Result<()> {
        let bindings = self.relations.get(&reader.number()?).context("a table was not described")?;
        let (mut old, mut new) = (None, None);
        while !bindings.is_empty() && !reader.0.is_empty() {
            let image = if reader.byte()? == b'N' { &mut new } else { &mut old };
            *image = Some(reader.row()?);
        }
        for Binding { rule, places, has_old_values } in bindings {
            let Rule { key, database, .. } = &self.rules[*rule];
            let places = places.as_ref().filter(|_| *has_old_values || kind == b'I');
            // An update sends no old row if the columns of the identity stay as they are.
            let names = [&old, &new].into_iter().flatten().map(|row| {
                let cell = |place: &usize| match row.get(*place)? {
                    Cell::Unchanged => old.as_ref()?.get(*place).filter(|cell| matches!(cell, Cell::Text(_))),
                    cell => Some(cell),
                };
                let cells = places?.iter().map(cell).collect::<Option<Vec<_>>>()?;
                let values = cells.iter().map(|cell| if let Cell::Text(text) = cell { Some(*text) } else { None });
                // A row with a null has no key.
                Some(values.collect::<Option<Vec<_>>>().map(|values| key.fill(&values)))
            });
            match names.collect::<Option<Vec<_>>>() {
                Some(mut names) => {
                    names.dedup();
                    self.batch.keys.extend(names.into_iter().flatten().map(|name| Key { database: *database, name }));
                }
                None => _ = self.batch.sweeps.insert(*rule),
            }
        }
        Ok(())
    }
}

impl<'m> Reader<'m> {
    fn take(&mut self, count: usize) -> Result<&'m [u8]> {
        self.0.split_off(..count).context("a message of the log ends early")
    }

    fn byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    fn short(&mut self) -> Result<u16> {
        Ok(u16::from_be_bytes(self.take(2)?.try_into()?))
    }

    fn number(&mut self) -> Result<u32> {
        Ok(u32::from_be_bytes(self.take(4)?.try_into()?))
    }

    fn lsn(&mut self) -> Result<Lsn> {
        Ok(Lsn(u64::from_be_bytes(self.take(8)?.try_into()?)))
    }

    fn text(&mut self) -> Result<&'m [u8]> {
        let length = self.0.iter().position(|byte| *byte == 0).unwrap_or(self.0.len());
        Ok(&self.take(length + 1)?[..length])
    }

    fn counted(&mut self) -> Result<&'m [u8]> {
        self.number().and_then(|length| self.take(length as usize))
    }

    fn relation(&mut self) -> Result<Relation> {
        let (id, _schema, _name, _identity) = (self.number()?, self.text()?, self.text()?, self.byte()?);
        let count = self.short()?;
        let column = |_| {
            let (flags, name, _type) = (self.byte()?, self.text()?, self.take(8)?);
            Ok((name.to_vec(), flags & 1 == 1))
        };
        Ok(Relation { id, columns: (0..count).map(column).collect::<Result<_>>()? })
    }

    fn row(&mut self) -> Result<Vec<Cell<'m>>> {
        let count = self.short()?;
        let cell = |_| match self.byte()? {
            b'n' => Ok(Cell::Null),
            b'u' => Ok(Cell::Unchanged),
            b't' => self.counted().map(Cell::Text),
            _ => bail!("a value in the log is not a text"),
        };
        (0..count).map(cell).collect()
    }
}

impl FromStr for Lsn {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (high, low) = text.split_once('/').context("that is no position in the log")?;
        Ok(Self(u64::from_str_radix(high, 16)? << 32 | u64::from_str_radix(low, 16)?))
    }
}

impl std::fmt::Display for Lsn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

/// Returns whether a transaction had ended for a snapshot, which has the form `xmin:xmax:running,…`.
pub(super) fn is_visible(transaction: u32, snapshot: &str) -> bool {
    // The log has the lower half of an id, and ids that are in use differ by less than half of that range.
    let mut ids = snapshot.split([':', ',']).skip(1).filter_map(|id| id.parse::<u64>().ok()).map(|id| id as u32);
    ids.next().is_some_and(|next| transaction.wrapping_sub(next).cast_signed() < 0) && ids.all(|id| id != transaction)
}

#[cfg(test)]
mod tests {
    use super::{Changes, Lsn, is_visible};

    #[test]
    fn transaction_is_visible_once_it_has_ended_also_across_a_wrap() {
        let seen = [9, 10, 11, 12, 13].map(|transaction| is_visible(transaction, "10:13:10,12"));
        assert_eq!(seen, [true, false, true, false, false]);
        assert!(is_visible(u32::MAX, "4294967299:4294967299:") && !is_visible(3, "4294967290:4294967290:"));
        assert!(!is_visible(1, ""));
    }

    #[test]
    fn position_does_not_pass_a_transaction_that_has_not_ended() {
        let change = |bytes: &[u8]| [&b"w"[..], &[0; 24], bytes].concat();
        let keepalive = |at: u64| [&b"k"[..], &at.to_be_bytes(), &[0; 9]].concat();
        let (begin, mut changes) = (change(&[&b"B"[..], &[0; 19], &[7]].concat()), Changes::new(&[]));
        [keepalive(5), begin.clone(), keepalive(9)].iter().for_each(|message| _ = changes.handle(message).unwrap());
        assert_eq!(changes.poll_batch().reached, Lsn(5));
        changes.handle(&change(&[&b"C"[..], &[0; 16], &[20], &[0; 8]].concat())).unwrap();
        let batch = changes.poll_batch();
        assert_eq!((batch.reached, batch.transactions), (Lsn(20), vec![7]));
        assert!((0..begin.len()).all(|length| changes.handle(&begin[..length]).is_err()));
    }
}

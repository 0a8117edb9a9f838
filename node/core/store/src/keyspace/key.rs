//! A key as commands see it: with a type.
//!
//! Commands read values only through [`Key`]. A method for one type fails with [`WrongType`] if the key holds another,
//! and an absent key fits every type. Commands that take any type match on [`Value`], so a new type does not compile
//! until they handle it.
//!
//! A command reports its [events](crate::Events) while it has the key. `new`, `expired` and the `keymiss` of a
//! read are reported without its help.

use clock::{Stamp, Time};
use node_protocol::resp::{ArgsBuf, Reply};

use crate::{
    Access, Address, Asking, Class, Computed, Edit, EditError, Expiry, Found, HeapFull, Lookup, PastUse, Patch,
    Present, Shape, Stripe, Taken, View,
    limits::LENT_BYTES_MIN,
    types::{list, list::End, sum::Amount},
};

/// A key whose stripe is locked.
pub struct Key<'k> {
    stripe: &'k mut Stripe,
    at: Address,
    stored: &'k [u8],
    now: Time,
}

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// Bytes, which may spell a number.
    String,
    /// Members.
    Collection(Shape),
}

/// A value of any type.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// A string.
    String(Found<'a>),
    /// A collection, whose members [`Key::peek_collection`] returns.
    Collection(Shape),
}

/// A value of any type and its expiry, on the way to another key.
#[derive(Clone, Debug)]
pub struct Copied {
    value_type: Type,
    /// A string, or the names and values of all members in turn.
    bytes: ArgsBuf,
    /// The expiry of each field of a hash.
    field_expiries: Vec<Option<Expiry>>,
    expiry: Option<Expiry>,
}

/// A key holds another type than the command works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
pub struct WrongType;

/// For every type.
impl<'k> Key<'k> {
    /// Creates the view of the key that is `stored` at `at`, as of `now`.
    #[inline(always)]
    /// Returns the key that is `stored` at an address of this stripe.
    pub const fn new(stripe: &'k mut Stripe, at: Address, stored: &'k [u8], now: Time) -> Self {
        Self { stripe, at, stored, now }
    }

    /// Returns what is known of the value without reading it. Records no access.
    #[inline]
    pub fn probe(&mut self) -> Option<Present> {
        self.stripe.probe(self.at, self.stored, self.now)
    }

    /// As [`probe`](Self::probe), for a client that asks about the key: reports a miss.
    #[inline]
    pub fn inspect(&mut self) -> Option<Present> {
        let present = self.probe();
        if present.is_none() {
            self.notify(Class::Miss, "keymiss");
        }
        present
    }

    /// Reports what a command has done to the key, if such events are wanted. Call it after the change.
    #[inline(always)]
    pub fn notify(&self, class: Class, event: &'static str) {
        self.stripe.notify(class, event, self.stored);
    }

    /// As [`notify`](Self::notify), and then `del` if the change has left no value.
    #[inline]
    pub fn notify_removal(&mut self, class: Class, event: &'static str) {
        self.notify(class, event);
        if self.stripe.is_observed() && self.probe().is_none() {
            self.notify(Class::Generic, "del");
        }
    }

    /// Makes a change that does not report the key as new.
    pub fn unannounced<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        self.stripe.hide_new_keys(true);
        let result = change(self);
        self.stripe.hide_new_keys(false);
        result
    }

    /// Makes a change that may begin or end a value.
    #[inline(always)]
    fn change<T>(&mut self, change: impl FnOnce(&mut Stripe, Address, &[u8], Time) -> T) -> T {
        let before = self.stripe.before_change(self.at, self.stored, self.now);
        let result = change(self.stripe, self.at, self.stored, self.now);
        if let Some(before) = &before {
            self.stripe.report_change(self.at, self.stored, before, self.now);
        }
        result
    }

    /// Returns the type of the value. Records no access.
    #[inline]
    pub fn value_type(&mut self) -> Option<Type> {
        self.probe().map(Type::of)
    }

    /// Returns the value for a client: counts a hit or a miss, and records the access.
    #[inline(always)]
    pub fn read(&mut self) -> Option<Value<'_>> {
        self.stripe.read(self.at, self.stored, self.now).map(Value::of)
    }

    /// Returns the value. Records no access.
    #[inline]
    pub fn peek(&mut self) -> Option<Value<'_>> {
        self.stripe.peek(self.at, self.stored, self.now).map(Value::of)
    }

    /// Records an access without counting a hit or a miss. Returns whether there is a value.
    #[inline]
    pub fn touch(&mut self) -> bool {
        self.stripe.note_access(self.at, self.stored, self.now)
    }

    /// Returns how the value was used. Records no access.
    pub fn access(&mut self) -> Option<Access> {
        self.stripe.access(self.at, self.stored, self.now)
    }

    /// Replaces what is known about the use of the value.
    pub fn set_use(&mut self, past: PastUse) {
        self.stripe.set_use(self.at, self.stored, past, self.now);
    }

    /// Returns the bytes that the key and its value take. Records no access.
    pub fn memory_bytes(&mut self) -> Option<usize> {
        self.stripe.entry_bytes(self.at, self.stored, self.now)
    }

    /// Returns a copy of the value. Records no access.
    pub fn copy(&mut self) -> Option<Copied> {
        let present = self.probe()?;
        let bytes = match self.peek()? {
            Value::String(found) => [found.value].into_iter().collect(),
            Value::Collection(Shape::Stream) => {
                let mut bytes = ArgsBuf::new();
                self.peek_collection(Shape::Stream).ok()?.visit_live(|name, value| {
                    bytes.push(name);
                    bytes.push(value);
                });
                bytes
            }
            Value::Collection(shape) => self.peek_collection(shape).ok()?.iter().flat_map(<[_; 2]>::from).collect(),
        };
        let field_expiries = self.peek_collection(Shape::Hash).iter().flat_map(View::fields).map(|it| it.1).collect();
        Some(Copied { value_type: Type::of(present), bytes, field_expiries, expiry: present.expiry })
    }

    /// Replaces the value, whatever its type, by a copy.
    ///
    /// # Errors
    /// As for [`replace_collection`](Self::replace_collection).
    pub fn put(&mut self, copied: &Copied) -> Result<(), EditError> {
        let bytes = copied.bytes.as_args();
        let Type::Collection(shape) = copied.value_type else {
            return self.set_string(&bytes[0], copied.expiry).map_err(|HeapFull| EditError::HeapFull);
        };
        self.replace_collection(shape, |edit| {
            match shape {
                Shape::List => list::push(edit, End::Right, bytes.iter().skip(1).step_by(2)),
                Shape::Hash => {
                    let fields = copied.field_expiries.iter().enumerate();
                    fields.for_each(|(at, expiry)| edit.put_field(&bytes[2 * at], &bytes[2 * at + 1], *expiry));
                }
                _ => _ = edit.put_all(bytes.iter()),
            }
            if copied.expiry.is_some() {
                edit.set_expiry(copied.expiry);
            }
        })
    }

    /// Returns the expiry that [`set_expiry`](Self::set_expiry) would replace; `None` if it would find nothing.
    #[inline]
    pub fn expiry_to_change(&mut self) -> Option<Option<Expiry>> {
        let served = self.probe().map(|present| present.expiry);
        served.or_else(|| Some(self.stripe.just_written(self.at, self.stored, self.now)?.head().expiry))
    }

    /// Changes when the value expires. Returns whether there is a value.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline]
    pub fn set_expiry(&mut self, expiry: Option<Expiry>) -> Result<bool, HeapFull> {
        self.stripe.set_expiry(self.at, self.stored, expiry, self.now)
    }

    /// Deletes the key in every region. If the transaction or script has read it, that is a [drain](Self::drain).
    /// Returns whether there was a value here.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline]
    pub fn delete(&mut self) -> Result<bool, HeapFull> {
        if self.was_read() { self.drain() } else { self.change(Stripe::delete) }
    }

    /// Deletes what is here of the key, in every region. Writes that have not arrived stay. Returns whether there was a
    /// value.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn drain(&mut self) -> Result<bool, HeapFull> {
        self.change(Stripe::drain)
    }

    /// As [`delete`](Self::delete), and reports `del` if there was a value.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline]
    pub fn del(&mut self) -> Result<bool, HeapFull> {
        self.delete().inspect(|existed| self.report_del(*existed))
    }

    /// As [`del`](Self::del), for a command that has read the key.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn del_read(&mut self) -> Result<bool, HeapFull> {
        self.drain().inspect(|existed| self.report_del(*existed))
    }

    #[inline]
    fn report_del(&self, existed: bool) {
        if existed {
            self.notify(Class::Generic, "del");
        }
    }

    /// Returns whether the transaction or script has read or watched the key.
    #[inline]
    pub fn was_read(&self) -> bool {
        self.stripe.was_read(self.at)
    }
}

/// For strings.
impl Key<'_> {
    /// As [`read`](Self::read), for a string.
    ///
    /// # Errors
    /// [`WrongType`].
    #[inline(always)]
    pub fn read_string(&mut self) -> Result<Option<Found<'_>>, WrongType> {
        self.read().map(Value::string).transpose()
    }

    /// [Reads](Self::read_string) a string into a reply, or a null. A large one is lent if the reply takes that.
    ///
    /// # Errors
    /// [`WrongType`].
    #[inline(always)]
    pub fn read_string_into(mut self, reply: &mut Reply<'_>) -> Result<(), WrongType> {
        match self.read_string()?.map(|found| found.value) {
            Some(value) if value.len() >= LENT_BYTES_MIN && reply.takes_loan(value.len()) => self.lend_to(reply),
            value => reply.bulk_or_null(value),
        }
        Ok(())
    }

    #[cold]
    #[inline(never)]
    fn lend_to(mut self, reply: &mut Reply<'_>) {
        match self.stripe.lend_read(self.at, self.stored, self.now) {
            Some(value) => reply.lent_bulk(value),
            None => reply.bulk_or_null(self.peek_string().ok().flatten().map(|found| found.value)),
        }
    }

    /// As [`peek`](Self::peek), for a string.
    ///
    /// # Errors
    /// [`WrongType`].
    #[inline]
    pub fn peek_string(&mut self) -> Result<Option<Found<'_>>, WrongType> {
        self.peek().map(Value::string).transpose()
    }

    /// As [`read_string`](Self::read_string), for a reader that can fill the key.
    ///
    /// # Errors
    /// [`WrongType`].
    pub fn look_up_string(&mut self, asking: Asking) -> Result<Lookup<'_>, WrongType> {
        self.string_length()?;
        Ok(self.stripe.look_up(self.at, self.stored, asking, self.now))
    }

    /// Returns the length of a string in bytes; 0 if the key is absent. Records no access.
    ///
    /// # Errors
    /// [`WrongType`].
    #[inline]
    pub fn string_length(&mut self) -> Result<usize, WrongType> {
        let Some(present) = self.probe() else { return Ok(0) };
        if Type::of(present) == Type::String { Ok(present.length) } else { Err(WrongType) }
    }

    /// Replaces the value, whatever its type, by a string.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline(always)]
    pub fn set_string(&mut self, string: &[u8], expiry: Option<Expiry>) -> Result<(), HeapFull> {
        self.change(|stripe, at, key, now| stripe.write(at, key, string, expiry, now).map(drop))
    }

    /// As [`set_string`](Self::set_string), and reports `set`, and `expire` if there is an expiry.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline(always)]
    pub fn set(&mut self, string: &[u8], expiry: Option<Expiry>) -> Result<(), HeapFull> {
        if self.stripe.is_observed() {
            return Key::new(self.stripe, self.at, self.stored, self.now).set_observed(string, expiry);
        }
        self.stripe.write(self.at, self.stored, string, expiry, self.now).map(drop)
    }

    // Takes a key of its own, so that the caller keeps its fields in registers.
    #[cold]
    #[inline(never)]
    fn set_observed(mut self, string: &[u8], expiry: Option<Expiry>) -> Result<(), HeapFull> {
        self.set_string(string, expiry).map(|()| self.report_set(expiry))
    }

    /// As [`set`](Self::set), for a client that has read the key. If it sets a number to zero, the increments that have
    /// not arrived stay.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn set_read(&mut self, string: &[u8], expiry: Option<Expiry>) -> Result<(), HeapFull> {
        if string != b"0" || !self.stripe.may_restart_counter(self.at, self.stored, self.now) {
            return self.set(string, expiry);
        }
        self.change(|stripe, at, key, now| stripe.restart_counter(at, key, expiry, now)).map_err(|_| HeapFull)?;
        self.report_set(expiry);
        Ok(())
    }

    fn report_set(&self, expiry: Option<Expiry>) {
        self.notify(Class::String, "set");
        if expiry.is_some() {
            self.notify(Class::Generic, "expire");
        }
    }

    /// Stores a fill if its token is valid, and reports `set`. Returns whether it is kept.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn fill(&mut self, token: Stamp, computed: Computed<'_>) -> Result<bool, HeapFull> {
        let is_kept = self.change(|stripe, at, key, now| stripe.fill(at, key, token, computed, now))?;
        if is_kept && computed.value.is_some() {
            self.notify(Class::String, "set");
        }
        Ok(is_kept)
    }

    /// Adds an amount to a counter of several regions, if its value `takes` that, without a [peek](Self::peek_string)
    /// before. Returns the sum, or else `None` if the caller has to [add to the string](Self::add_to_string).
    #[inline]
    pub fn add_to_counter(&mut self, amount: &[u8], takes: &dyn Fn(&[u8]) -> bool) -> Option<Result<Amount, HeapFull>> {
        let is_linked = self.stripe.settings.has_known_peers();
        is_linked.then(|| self.stripe.add_to_counter(self.at, self.stored, amount, takes, self.now))?
    }

    /// Adds an amount to the number in a string, which has this expiry. `sum` is the result by the value that was
    /// [peeked](Self::peek_string). Returns the new value if it may differ from that.
    ///
    /// # Errors
    /// [`EditError::HeapFull`]; nothing changed.
    pub fn add_to_string(
        &mut self,
        amount: &[u8],
        sum: &[u8],
        expiry: Option<Expiry>,
    ) -> Result<Option<Amount>, EditError> {
        self.change(|stripe, at, key, now| stripe.increment(at, key, (amount, sum), expiry, now))
    }

    /// Changes a part of a string, so that it merges with the changes of other regions. Returns `false`, and does
    /// nothing, if the caller has to write the value instead. The caller has checked the type.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline]
    pub fn patch_string(&mut self, patch: &Patch<'_>) -> Result<bool, HeapFull> {
        self.change(|stripe, at, key, now| stripe.patch(at, key, patch, now))
    }

    /// Overwrites a string from `offset` on, and fills a gap with zeros. Returns the new length in bytes. The caller
    /// has checked the type, with [`string_length`](Self::string_length).
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    #[inline]
    pub fn overwrite_string(&mut self, offset: usize, bytes: &[u8]) -> Result<usize, HeapFull> {
        self.change(|stripe, at, key, now| stripe.overwrite(at, key, offset, bytes, now))
    }
}

/// For collections. An absent key is an empty collection of any shape.
impl Key<'_> {
    /// As [`read`](Self::read), for a collection.
    ///
    /// # Errors
    /// [`WrongType`].
    #[inline]
    pub fn read_collection(&mut self, shape: Shape) -> Result<View<'_>, WrongType> {
        self.view(shape, true)
    }

    /// Notes that a client reads the entries of a stream.
    pub fn note_entries_read(&mut self) {
        self.stripe.note_entries_read(self.at, self.stored, self.now);
    }

    /// As [`peek`](Self::peek), for a collection.
    ///
    /// # Errors
    /// [`WrongType`].
    #[inline]
    pub fn peek_collection(&mut self, shape: Shape) -> Result<View<'_>, WrongType> {
        self.view(shape, false)
    }

    /// Changes a collection. Its first member creates the key, and the removal of its last one ends it. What `change`
    /// has done stays, whatever it returns.
    ///
    /// # Errors
    /// [`EditError::WrongShape`], or those of [`replace_collection`](Self::replace_collection).
    #[inline]
    pub fn edit_collection<T>(
        &mut self,
        shape: Shape,
        change: impl FnOnce(&mut Edit<'_>) -> T,
    ) -> Result<T, EditError> {
        self.change(|stripe, at, key, now| stripe.edit(at, key, (shape, false), now, change))
    }

    /// As [`edit_collection`](Self::edit_collection), for a change that returns how many members it has concerned.
    /// Unless that is zero, reports the event, and `del` if no member is left.
    ///
    /// # Errors
    /// As for [`edit_collection`](Self::edit_collection).
    #[inline]
    pub fn change_collection(
        &mut self,
        shape: Shape,
        event: &'static str,
        change: impl FnOnce(&mut Edit<'_>) -> usize,
    ) -> Result<usize, EditError> {
        let count = self.edit_collection(shape, change)?;
        if count > 0 {
            self.notify_removal(Class::of(shape), event);
        }
        Ok(count)
    }

    /// Replaces the value, whatever its type, by the members that `fill` puts. Without any, the key is deleted.
    ///
    /// # Errors
    /// [`EditError::HeapFull`], [`EditError::Refused`]; nothing changed.
    pub fn replace_collection<T>(
        &mut self,
        shape: Shape,
        fill: impl FnOnce(&mut Edit<'_>) -> T,
    ) -> Result<T, EditError> {
        self.change(|stripe, at, key, now| stripe.edit(at, key, (shape, true), now, fill))
    }

    /// As [`replace_collection`](Self::replace_collection). Reports the event, or `del` if that has ended a value.
    ///
    /// # Errors
    /// As for [`replace_collection`](Self::replace_collection).
    pub fn store_collection(
        &mut self,
        shape: Shape,
        event: &'static str,
        fill: impl FnOnce(&mut Edit<'_>),
    ) -> Result<(), EditError> {
        let existed = self.stripe.is_observed() && self.probe().is_some();
        let has_members = self.replace_collection(shape, |edit| (fill(edit), !edit.view().is_empty()).1)?;
        if has_members {
            self.notify(Class::of(shape), event);
        } else if existed {
            self.notify(Class::Generic, "del");
        }
        Ok(())
    }

    /// Returns what is known of the value, if it is a collection that is better moved than copied.
    pub fn probe_large(&mut self) -> Option<(Shape, Present)> {
        let present = self.probe()?;
        let shape = present.shape.filter(|shape| self.peek_collection(*shape).is_ok_and(|view| !view.is_packed()))?;
        Some((shape, present))
    }

    /// Replaces the value, whatever its type, by an empty place for such a collection.
    ///
    /// # Errors
    /// As for [`replace_collection`](Self::replace_collection).
    pub fn make_way_for(&mut self, (shape, large): (Shape, Present)) -> Result<(), EditError> {
        self.change(|stripe, at, key, now| {
            stripe.make_way_for_members(at, key, (shape, large.expiry), large.stamp, now)
        })
    }

    /// Deletes such a collection, and returns its members.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn take_members(&mut self) -> Result<Taken, HeapFull> {
        self.stripe.take_members(self.at, self.stored, self.now)
    }

    /// Fills the place that was made for these members.
    pub fn put_members(&mut self, members: Taken) {
        self.stripe.put_members(self.at, self.stored, members);
    }

    #[inline]
    fn view(&mut self, shape: Shape, is_read: bool) -> Result<View<'_>, WrongType> {
        let view = self.stripe.view(self.at, self.stored, shape, is_read, self.now).map_err(|_| WrongType)?;
        Ok(view.unwrap_or_else(|| View::empty(shape)))
    }
}

impl Type {
    /// Returns the type of a value.
    pub fn of(present: Present) -> Self {
        present.shape.map_or(Self::String, Self::Collection)
    }

    /// Returns the type with this name, in any case.
    pub fn named(name: &[u8]) -> Option<Self> {
        let mut types = Shape::ALL.map(Self::Collection).into_iter().chain([Self::String]);
        types.find(|known| name.eq_ignore_ascii_case(known.name().as_bytes()))
    }

    /// Returns the name that TYPE replies.
    pub const fn name(self) -> &'static str {
        match self {
            Self::String | Self::Collection(Shape::Counter | Shape::Bytes | Shape::Sketch) => "string",
            Self::Collection(Shape::Hash) => "hash",
            Self::Collection(Shape::Set) => "set",
            Self::Collection(Shape::SortedSet) => "zset",
            Self::Collection(Shape::List) => "list",
            Self::Collection(Shape::Stream) => "stream",
        }
    }
}

impl<'a> Value<'a> {
    #[inline(always)]
    fn of(found: Found<'a>) -> Self {
        found.shape.map_or(Self::String(found), Self::Collection)
    }

    #[inline(always)]
    const fn string(self) -> Result<Found<'a>, WrongType> {
        match self {
            Self::String(found) => Ok(found),
            Self::Collection(_) => Err(WrongType),
        }
    }
}

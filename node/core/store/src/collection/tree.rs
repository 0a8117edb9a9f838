//! A B-tree of [pages](super::page).
//!
//! Each node has a [`Summary`] of what lies below it. So a rank, the changes since a time, and the removed members that
//! are due are all found without visiting the rest. No operation moves more than a few nodes.

use std::{mem, ops::Range};

use clock::Time;

use super::{
    leaf::{Leaf, Member},
    name::Name,
    order::{Order, Place, Spot},
    page::{Counted, Ends, Marked, PAGE_MEMBERS_MAX, Page},
    sealed::Sealed,
};

/// A leaf with more bytes is split. A change moves the bytes that follow it.
const LEAF_BYTES_MAX: usize = 4_096;
/// A branch with more children is split.
const CHILDREN_MAX: usize = 32;
/// Each further level takes 16 times as many splits, so no tree gets this deep.
const DEPTH_MAX: usize = 16;

/// A leaf, or a branch.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) summary: Summary,
    /// No member lies before this place. It has no meaning in a first child.
    first: Place,
    body: Body,
}

#[derive(Debug)]
enum Body {
    Leaf(Page),
    Sealed(Sealed),
    Branch(Vec<Node>),
}

impl Default for Body {
    fn default() -> Self {
        Self::Leaf(Page::default())
    }
}

/// What lies below a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    /// The members that are not removed.
    pub(super) live: u32,
    /// All members.
    pub(super) all: u32,
    /// The memory of the leaves, with their nodes.
    pub(super) bytes: usize,
    /// No member was changed, or has lapsed, later.
    pub(super) newest: Time,
    /// No removed member is earlier.
    pub(super) oldest_removed: Time,
    /// How many items the log of the stripe had at the last change.
    pub(super) touched: u64,
}

impl Default for Summary {
    fn default() -> Self {
        Self { live: 0, all: 0, bytes: 0, newest: Time::ZERO, oldest_removed: Time::MAX, touched: 0 }
    }
}

impl Summary {
    /// Returns the number of removed members.
    #[inline]
    pub(super) const fn removed(&self) -> usize {
        (self.all - self.live) as usize
    }

    /// Counts a member.
    #[inline]
    pub(super) fn add(&mut self, member: &Member<'_>) {
        let time = member.value.map_or_else(|| member.removed_at(), |_| member.stamp.time);
        (self.all, self.newest) = (self.all + 1, self.newest.max(time));
        match member.value {
            Some(_) => self.live += 1,
            None => self.oldest_removed = self.oldest_removed.min(time),
        }
    }

    #[inline]
    fn join(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            all: self.all + other.all,
            bytes: self.bytes + other.bytes,
            newest: self.newest.max(other.newest),
            oldest_removed: self.oldest_removed.min(other.oldest_removed),
            touched: self.touched.max(other.touched),
        }
    }

    #[inline]
    const fn without(self, other: Self) -> Self {
        Self { live: self.live - other.live, all: self.all - other.all, bytes: self.bytes - other.bytes, ..self }
    }
}

impl Node {
    /// Returns a leaf with the live members and all members that are counted. It has the times of `former`.
    fn of_page((page, [live, all]): Counted, first: Place, former: Summary) -> Self {
        let oldest_removed = if live < all { former.oldest_removed } else { Time::MAX };
        let summary = Summary { live, all, bytes: page.size() + size_of::<Self>(), oldest_removed, ..former };
        Self { summary, first, body: Body::Leaf(page) }
    }

    fn of_children(children: Vec<Self>, first: Place) -> Self {
        Self { summary: sum(&children), first, body: Body::Branch(children) }
    }

    /// Returns the node for reading.
    #[inline]
    pub(super) fn read(&self) -> Branching<'_> {
        match &self.body {
            Body::Leaf(page) => Branching::Leaf(page.read()),
            Body::Sealed(sealed) => Branching::Leaf(Marked::of_sealed(sealed)),
            Body::Branch(children) => Branching::Branch(children),
        }
    }

    /// Changes the leaf of a spot below this root. `change` keeps the counts and times of the leaf's summary true.
    /// It also gets the place where the next leaf begins.
    pub(super) fn change<T>(
        &mut self,
        order: Order,
        spot: Spot<'_>,
        change: impl FnOnce(&mut Page, &mut Summary, Option<&Place>) -> T,
    ) -> T {
        self.change_noting(order, spot, change).0
    }

    /// As [`change`](Self::change). Also returns whether the leaf was unsealed or split.
    #[inline]
    pub(super) fn change_noting<T>(
        &mut self,
        order: Order,
        spot: Spot<'_>,
        change: impl FnOnce(&mut Page, &mut Summary, Option<&Place>) -> T,
    ) -> (T, bool) {
        let (mut path, mut depth, mut end, mut node) = ([0; DEPTH_MAX], 0, None, &mut *self);
        let mut was_sealed = false;
        let (page, summary) = loop {
            match node.body {
                Body::Leaf(ref mut page) => break (page, &mut node.summary),
                Body::Sealed(ref mut sealed) => (node.body, was_sealed) = (Body::Leaf(sealed.unseal()), true),
                Body::Branch(ref mut children) => {
                    let index = child_of(children, spot);
                    let (child, later) = children[index..].split_first_mut().expect("a branch has children");
                    end = later.first().map(|next| &next.first).or(end);
                    (path[depth], depth, node) = (index as u8, depth + 1, child);
                }
            }
        };
        let before = *summary;
        page.mark_if_empty();
        let result = change(page, summary, end);
        if 2 * page.bytes.len() + SPARE_BYTES < page.bytes.capacity() {
            page.bytes.shrink_to_fit();
        }
        summary.bytes = page.size() + size_of::<Self>();
        let (after, load, mut node) = (*summary, load_of(page, summary), &mut *self);
        for index in &path[..depth] {
            node.summary = node.summary.without(before).join(after);
            let Body::Branch(children) = &mut node.body else { break };
            node = &mut children[usize::from(*index)];
        }
        if load > LOAD_MAX || load < LOAD_MAX / 4 && after.all <= before.all {
            self.balance_along(&path[..depth], order);
            self.balance_root(order);
        }
        (result, was_sealed || load > LOAD_MAX)
    }

    /// Seals the leaves of a stream that have a live member with one of these ranks, as far as they can be.
    pub(super) fn seal(&mut self, ranks: Range<usize>) {
        let Self { summary, body, .. } = self;
        match body {
            // One large entry would gain nothing.
            Body::Leaf(page) if summary.live == summary.all && summary.all > 1 => {
                let Some((sealed, newest)) = Sealed::of(Leaf(&page.bytes)) else { return };
                let bytes = sealed.size() + size_of::<Self>();
                if bytes < summary.bytes {
                    *summary = Summary { bytes, newest, oldest_removed: Time::MAX, ..*summary };
                    *body = Body::Sealed(sealed);
                }
            }
            Body::Leaf(_) | Body::Sealed(_) => {}
            Body::Branch(children) => {
                let mut start = 0;
                for child in children {
                    let (end, before) = (start + child.summary.live as usize, child.summary.bytes);
                    if ranks.start < end && start < ranks.end && !matches!(child.body, Body::Sealed(_)) {
                        child.seal(ranks.start.saturating_sub(start)..ranks.end - start);
                        summary.bytes -= before - child.summary.bytes;
                    }
                    start = end;
                }
            }
        }
    }

    /// Drops the copy of the page to which a spot belongs, if that is sealed.
    pub(super) fn drop_copy(&mut self, spot: Spot<'_>) {
        match &mut self.body {
            Body::Leaf(_) => {}
            Body::Sealed(sealed) => sealed.drop_copy(),
            Body::Branch(children) => {
                let index = child_of(children, spot);
                children[index].drop_copy(spot);
            }
        }
    }

    /// Adds members below this root that differ only in their names. These ascend, in an order that is not hashed.
    /// It takes one search, and adds those that belong between the same neighbours in one leaf. Returns their number,
    /// which is zero if the first one is there already.
    pub(super) fn add_run(&mut self, order: Order, names: &[&[u8]], like: Member<'_>, touched: u64) -> usize {
        let spot = |name| order.spot(name, like.value.unwrap_or_default());
        let Some(first) = names.first().map(|name| spot(name)) else { return 0 };
        self.change(order, first, |page, summary, end| {
            let (start, Err(offset)) = page.read().seek(order, first.name, first.number) else { return 0 };
            let next = Leaf(&page.bytes).packed_from(offset).next();
            let end = next.map(|next| order.spot(next.name, next.value.unwrap_or_default())).or(end.map(Place::spot));
            let room = names.len().min(PAGE_MEMBERS_MAX.saturating_sub(summary.all as usize) + 1);
            let count = 1 + names[1..room].partition_point(|name| end.is_none_or(|end| spot(name) < end));
            let behind = page.bytes.len() - offset;
            for (index, name) in (start..).zip(&names[..count]) {
                let (member, offset) = (Member { name: Name::Bytes(name), ..like }, page.bytes.len() - behind);
                page.splice((index, offset..offset), 0, Some(&member));
                summary.add(&member);
            }
            summary.touched = touched;
            count
        })
    }

    /// Balances the nodes on a path, from its leaf on. Returns whether that has changed any.
    fn balance_along(&mut self, path: &[u8], order: Order) -> bool {
        let (Body::Branch(children), [index, below @ ..]) = (&mut self.body, path) else { return false };
        let index = usize::from(*index);
        let is_changed = children[index].balance_along(below, order) | balance(children, index, order);
        if is_changed {
            self.summary = sum(children);
        }
        is_changed
    }

    /// Forgets the members of one leaf below this root that were removed up to a time, after showing them to `look`.
    pub(super) fn purge(&mut self, order: Order, until: Time, look: &mut dyn FnMut(Member<'_>)) {
        self.purge_below(order, until, look);
        self.balance_root(order);
    }

    fn purge_below(&mut self, order: Order, until: Time, look: &mut dyn FnMut(Member<'_>)) {
        match &mut self.body {
            Body::Leaf(page) => purge_page(page, &mut self.summary, until, look),
            Body::Sealed(_) => {}
            Body::Branch(children) => {
                let is_due = |oldest: Time| oldest <= until && oldest < Time::MAX;
                if let Some(index) = children.iter().position(|child| is_due(child.summary.oldest_removed)) {
                    children[index].purge_below(order, until, look);
                    balance(children, index, order);
                }
                self.summary = sum(children);
            }
        }
    }

    /// Returns what the summary should say of the memory.
    #[cfg(test)]
    pub(super) fn measured_bytes(&self) -> usize {
        match &self.body {
            Body::Leaf(_) if self.summary.bytes == 0 => 0,
            Body::Leaf(page) => page.size() + size_of::<Self>(),
            Body::Sealed(sealed) => sealed.measured_bytes() + size_of::<Self>(),
            Body::Branch(children) => children.iter().map(Self::measured_bytes).sum(),
        }
    }

    /// Frees this node, and adds its children to `rest`.
    pub(super) fn free(self, rest: &mut Vec<Self>) {
        if let Body::Branch(children) = self.body {
            rest.extend(children);
        }
    }

    #[inline]
    fn balance_root(&mut self, order: Order) {
        if self.is_overfull() {
            let mut children = vec![mem::take(self)];
            balance(&mut children, 0, order);
            *self = Self::of_children(children, Place::default());
        } else if let Body::Branch(children) = &mut self.body
            && children.len() <= 1
        {
            *self = children.pop().unwrap_or_default();
        }
    }

    #[inline]
    fn is_overfull(&self) -> bool {
        self.summary.all > 1 && self.load() > LOAD_MAX
    }

    /// Returns how full the node is, as a part of [`LOAD_MAX`].
    #[inline]
    fn load(&self) -> usize {
        match &self.body {
            Body::Leaf(page) => load_of(page, &self.summary),
            // So it is neither split nor united.
            Body::Sealed(_) => LOAD_MAX,
            Body::Branch(children) => children.len() * (LOAD_MAX / CHILDREN_MAX),
        }
    }

    /// Moves the later part to a new node. Returns `None` if all members have one place.
    fn split(&mut self, order: Order, ends: Ends) -> Option<Self> {
        let first = self.first.clone();
        let (earlier, later) = match &mut self.body {
            Body::Leaf(page) => {
                let (middle, [earlier, later]) = page.halves(order, self.summary.all as usize, ends)?;
                (Self::of_page(earlier, first, self.summary), Self::of_page(later, middle, self.summary))
            }
            Body::Sealed(_) => return None,
            Body::Branch(children) => {
                let later = children.split_off(children.len() / 2);
                children.shrink_to_fit();
                let middle = later[0].first.clone();
                (Self::of_children(mem::take(children), first), Self::of_children(later, middle))
            }
        };
        *self = earlier;
        Some(later)
    }

    /// Takes in the next node of the same level.
    fn unite(&mut self, next: Self) {
        let (first, both) = (mem::take(&mut self.first), self.summary.join(next.summary));
        *self = match (mem::take(&mut self.body), next.body) {
            (Body::Leaf(mut own), Body::Leaf(more)) => {
                own.unite(&more);
                Self::of_page((own, [both.live, both.all]), first, both)
            }
            (Body::Branch(mut own), Body::Branch(mut more)) => {
                more[0].first = next.first;
                own.extend(more);
                Self::of_children(own, first)
            }
            _ => unreachable!("all leaves have the same depth"),
        };
    }
}

/// The load of a full node, and that of a byte of a leaf.
const LOAD_MAX: usize = LEAF_BYTES_MAX * BYTE_LOAD;
const BYTE_LOAD: usize = PAGE_MEMBERS_MAX;
/// A leaf may keep this much room beyond twice its bytes.
const SPARE_BYTES: usize = 256;

#[inline]
fn load_of(page: &Page, summary: &Summary) -> usize {
    (summary.all as usize * (LOAD_MAX / PAGE_MEMBERS_MAX)).max(page.bytes.len() * BYTE_LOAD)
}

/// Forgets the members of a page that were removed up to a time. It shows them to `look` first.
pub(super) fn purge_page(page: &mut Page, summary: &mut Summary, until: Time, look: &mut dyn FnMut(Member<'_>)) {
    *summary = Summary { touched: summary.touched, ..Summary::default() };
    let mut members = Leaf(&page.bytes).members();
    (*page, _) = page.select(|_| {
        let member = members.next().expect("a stored leaf is valid");
        let is_due = member.value.is_none() && member.removed_at() <= until;
        if is_due {
            look(member)
        } else {
            summary.add(&member)
        }
        !is_due
    });
    summary.bytes = page.size() + size_of::<Node>();
}

fn sum(children: &[Node]) -> Summary {
    children.iter().fold(Summary::default(), |sum, child| sum.join(child.summary))
}

/// Splits the child at `index` if it is too full, removes it if it is empty, and unites it with a neighbour if both are
/// sparse. Returns whether it did any of that.
fn balance(children: &mut Vec<Node>, index: usize, order: Order) -> bool {
    let ends = Ends { is_first: index == 0, is_last: index + 1 == children.len() };
    let child = &mut children[index];
    if child.is_overfull() {
        let Some(later) = child.split(order, ends) else { return false };
        children.insert(index + 1, later);
        // A large value takes several splits until it has a leaf of its own.
        for half in [index + 1, index] {
            _ = children[half].is_overfull() && balance(children, half, order);
        }
    } else if child.summary.all == 0 {
        children.remove(index);
    } else if child.load() < LOAD_MAX / 4 {
        let is_sparse = |first: &usize| {
            children.get(*first..*first + 2).is_some_and(|pair| pair[0].load() + pair[1].load() <= LOAD_MAX / 2)
        };
        let Some(first) = [index.saturating_sub(1), index].into_iter().find(is_sparse) else { return false };
        let next = children.remove(first + 1);
        children[first].unite(next);
    } else {
        return false;
    }
    true
}

/// Returns the last child whose first place `is_before` something, or else the first child.
#[inline]
fn child_at(children: &[Node], is_before: impl Fn(Spot<'_>) -> bool) -> usize {
    children[1..].partition_point(|child| is_before(child.first.spot()))
}

/// Returns the child to which a spot belongs.
#[inline(always)]
fn child_of(children: &[Node], spot: Spot<'_>) -> usize {
    let later = &children[1..];
    // Numbers alone are compared without branches. Lists mostly change at their ends.
    let index = match later {
        [first, ..] if spot.number < first.first.number => return 0,
        [.., last] if spot.number > last.first.number => return later.len(),
        [.., last] if spot.number == last.first.number && *spot.name >= *last.first.name => return later.len(),
        _ => later.partition_point(|child| child.first.number < spot.number),
    };
    match later.get(index) {
        Some(next) if next.first.number == spot.number => index + child_at(&children[index..], |first| first <= spot),
        _ => index,
    }
}

/// A tree for reading. That of a small collection is a leaf in its entry.
#[derive(Clone, Copy, Debug)]
pub(super) enum Branching<'a> {
    Leaf(Marked<'a>),
    Branch(&'a [Node]),
}

impl<'a> Branching<'a> {
    /// Returns the page to which a spot belongs.
    #[inline]
    pub(super) fn page_of(mut self, spot: Spot<'_>) -> Marked<'a> {
        loop {
            match self {
                Self::Leaf(page) => return page,
                Self::Branch(children) => self = children[child_of(children, spot)].read(),
            }
        }
    }

    /// Returns the last page with a member that is not removed.
    #[inline(always)]
    pub(super) fn last_page(mut self) -> Marked<'a> {
        while let Self::Branch(children) = self {
            let Some(child) = children.iter().rfind(|child| child.summary.live > 0) else { break };
            self = child.read();
        }
        if let Self::Leaf(page) = self { page } else { Marked::default() }
    }

    /// Returns the page in which the spots end that `is_before` holds for, and the number of live members before it.
    #[inline]
    pub(super) fn page_after(self, is_before: impl Fn(Spot<'_>) -> bool) -> (Marked<'a>, usize) {
        self.descend(|children| child_at(children, &is_before))
    }

    /// As [`page_of`](Self::page_of), with the number of live members before the page.
    #[inline]
    pub(super) fn ranked_page_of(self, spot: Spot<'_>) -> (Marked<'a>, usize) {
        self.descend(|children| child_of(children, spot))
    }

    #[inline(always)]
    fn descend(mut self, choose: impl Fn(&[Node]) -> usize) -> (Marked<'a>, usize) {
        let mut rank = 0;
        loop {
            match self {
                Self::Leaf(page) => return (page, rank),
                Self::Branch(children) => {
                    let index = choose(children);
                    rank += children[..index].iter().map(|child| child.summary.live as usize).sum::<usize>();
                    self = children[index].read();
                }
            }
        }
    }

    /// Returns the page with the member of this rank among all `live` ones, and how many of them come before it there.
    #[inline(always)]
    pub(super) fn page_at(mut self, rank: usize, live: usize) -> (Marked<'a>, usize) {
        let is_from_end = rank > live / 2 && rank < live;
        let (mut skipped, mut live) = (if is_from_end { live - 1 - rank } else { rank }, live);
        loop {
            let children = match self {
                Self::Leaf(page) => return (page, if is_from_end { live - 1 - skipped } else { skipped }),
                Self::Branch(children) => children,
            };
            let has_it = |child: &&Node| {
                live = child.summary.live as usize;
                skipped.checked_sub(live).map(|later| skipped = later).is_none()
            };
            let child = if is_from_end { children.iter().rfind(has_it) } else { children.iter().find(has_it) };
            self = child.map_or(Self::Leaf(Marked::default()), Node::read);
        }
    }

    /// Visits the leaves from that of a spot on, as far as `enters` accepts their summaries. After each, `visit`
    /// returns whether it wants another. Returns where the next one begins, or `None` at the end.
    pub(super) fn walk(
        self,
        from: Spot<'_>,
        enters: impl Fn(&Summary) -> bool,
        mut visit: impl FnMut(Marked<'a>) -> bool,
    ) -> Option<Place> {
        self.walk_below(from, &enters, &mut visit).err().flatten().cloned()
    }

    /// Returns an error when `visit` wants no more, with the start of the next node if that lies below this one.
    fn walk_below(
        self,
        from: Spot<'_>,
        enters: &impl Fn(&Summary) -> bool,
        visit: &mut impl FnMut(Marked<'a>) -> bool,
    ) -> Result<(), Option<&'a Place>> {
        let children = match self {
            Self::Leaf(page) => return if visit(page) { Ok(()) } else { Err(None) },
            Self::Branch(children) => children,
        };
        let mut entered =
            (child_of(children, from)..children.len()).filter(|it| enters(&children[*it].summary)).peekable();
        while let Some(index) = entered.next() {
            if let Some(Self::Leaf(later)) = entered.peek().map(|later| children[*later].read()) {
                later.prefetch_leaf();
            }
            let next = || children.get(index + 1).map(|next| &next.first);
            children[index].read().walk_below(from, enters, visit).map_err(|below| below.or_else(next))?;
        }
        Ok(())
    }
}

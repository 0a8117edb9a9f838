//! The requests of a connection: parses them and has them executed, without touching the socket.
//!
//! Requests are parsed and executed in the buffer that they were read into. Only what is left of a read is copied, and
//! that copy is freed when it is used up.

use std::{mem, ops::Range};

use node_protocol::resp::{Args, Limits, Parsed, Parser, Reply};
use node_store::{BufferedValue, keyspace::KnownKey};

use super::{
    execute::{Flow, Turn},
    session::Session,
    stand_in,
    worker::Worker,
};
use crate::limits::{PENDING_GROWTH_BYTES, READ_BYTES, TURN_BYTES_MAX};

/// All that a turn needs of a connection. Another worker can take it for a turn.
pub(super) struct Requests {
    pub(super) session: Session,
    parser: Parser,
    pub(super) pending: Pending,
}

/// What a connection does after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Reads on: all complete requests were executed.
    Read,
    /// Executes the remaining requests once the replies are written.
    Execute,
    /// The same after a long turn, when the worker has looked for other connections with requests.
    Yield,
    /// Waits, because the next request may not be executed yet.
    Wait,
    /// Forwards the requests that have collected for other nodes.
    Forward,
    /// Closes the connection.
    Close,
    /// Closes it after an error that the client has to read, although it may still be sending.
    Refuse,
}

impl Requests {
    pub(super) fn new(session: Session) -> Self {
        Self { session, parser: Parser::new(), pending: Pending::default() }
    }

    /// Creates requests that have all arrived.
    pub(super) fn of_bytes(session: Session, bytes: Vec<u8>) -> Self {
        Self { pending: Pending { bytes, start: 0, needed: 0 }, ..Self::new(session) }
    }

    /// Executes the complete requests in bytes that were just read, and keeps the rest. Returns the replies.
    #[inline]
    pub(super) fn execute(&mut self, worker: &Worker, input: &[u8]) -> (Vec<u8>, Next) {
        let mut output = worker.take_output();
        let progress = execute(&mut self.parser, &mut self.session, worker, input, &mut output);
        self.pending.keep(&input[progress.consumed..], progress.missing);
        self.note_pending();
        (output, progress.next)
    }

    /// Executes the complete requests that were kept.
    pub(super) fn execute_pending(&mut self, worker: &Worker) -> (Vec<u8>, Next) {
        let mut output = worker.take_output();
        if let Some(next) = self.execute_large_set(worker, &mut output) {
            self.note_pending();
            return (output, next);
        }
        let progress = execute(&mut self.parser, &mut self.session, worker, self.pending.unread(), &mut output);
        self.pending.consume(progress.consumed, progress.missing);
        self.note_pending();
        (output, progress.next)
    }

    /// Executes the first request that was kept, if it is a SET that can run with a [stand-in](stand_in).
    fn execute_large_set(&mut self, worker: &Worker, output: &mut Vec<u8>) -> Option<Next> {
        let Self { session, parser, pending } = self;
        if pending.needed < READ_BYTES || !pending.unread().starts_with(b"*") || !session.is_authenticated() {
            return None;
        }
        // The connection's own parser keeps its place in a request that is executed in the usual way.
        let (mut fresh, first, mut limits) =
            (Parser::new(), pending.unread(), worker.server.parameters.request_limits());
        limits.arguments_max = limits.arguments_max.min(stand_in::ARGUMENTS_MAX);
        let Ok(Parsed::Request { args, consumed }) = fresh.parse(first, &limits) else { return None };
        if first.len() - consumed > OPTIONS_BYTES {
            // The store would not keep such a buffer, and each SET of a pipeline would copy all requests after it.
            return None;
        }
        let mut turn = worker.begin_turn(session);
        let (request, place) = stand_in::prepare(args, &pending.bytes, session, &turn)?;
        let rest = first[consumed..].to_vec();
        *parser = fresh;
        session.buffered = Some(BufferedValue { buffer: mem::take(&mut pending.bytes), place });
        let progress = execute_one(session, worker, (request.as_args(), None), 0..consumed, output, &mut turn);
        match session.buffered.take() {
            Some(BufferedValue { buffer, .. }) if progress.as_ref().is_some_and(|it| it.consumed == 0) => {
                pending.bytes = buffer;
            }
            _ => *pending = Pending { needed: rest.len(), bytes: rest, start: 0 },
        }
        Some(progress.map_or(Next::Read, |progress| progress.next))
    }

    /// Counts the kept bytes as buffers of the client.
    #[inline]
    pub(super) fn note_pending(&self) {
        self.session.client.note_pending(self.pending.len(), self.pending.bytes.capacity());
    }
}

/// How far a turn got.
struct Progress {
    /// Number of bytes at the start of the input that are processed.
    consumed: usize,
    /// Minimum number of bytes that the next request still needs.
    missing: usize,
    next: Next,
}

/// Executes the requests at the start of `input`, one after the other.
fn execute(
    parser: &mut Parser,
    session: &mut Session,
    worker: &Worker,
    input: &[u8],
    output: &mut Vec<u8>,
) -> Progress {
    let mut turn = worker.begin_turn(session);
    let (mut limits, mut consumed): (Limits, usize) = (worker.server.parameters.request_limits(), 0);
    let (store, (pipeline, keys)) = (&*worker.server.store, &mut *worker.ahead.borrow_mut());
    let stop = |consumed, missing, next| Progress { consumed, missing, next };
    loop {
        while parser.is_idle() && consumed < input.len() {
            let (start, requests) = (consumed, pipeline.read(&input[consumed..], &limits));
            if requests.len() == 0 {
                break;
            }
            if consumed > TURN_BYTES_MAX {
                return stop(consumed, 0, Next::Execute);
            }
            // Most commands have their key first. For the others this is wasted, and does no harm.
            keys.clear();
            keys.extend(requests.clone().map(|(args, _)| store.address(args.get(1).unwrap_or_default())));
            if store.gains_by_prefetch(keys) {
                store.prefetch(keys);
            }
            for ((args, end), at) in requests.zip(&*keys) {
                let known = args.get(1).map(|key| (key, *at));
                if let Some(progress) =
                    execute_one(session, worker, (args, known), consumed..start + end, output, &mut turn)
                {
                    return progress;
                }
                consumed = start + end;
            }
        }
        limits.authenticated = session.is_authenticated();
        match parser.parse(&input[consumed..], &limits) {
            Ok(Parsed::Request { args, consumed: taken }) => {
                if let Some(progress) =
                    execute_one(session, worker, (args, None), consumed..consumed + taken, output, &mut turn)
                {
                    return progress;
                }
                consumed += taken;
            }
            Ok(Parsed::Incomplete { consumed: skipped, missing }) => {
                let next = if session.has_run() { Next::Forward } else { Next::Read };
                return stop(consumed + skipped, missing.max(1), next);
            }
            Err(_) if session.has_run() => return stop(consumed, 0, Next::Forward),
            Err(error) => {
                worker.stats.protocol_errors.add(1);
                tracing::info!(client = session.client.id, address = %session.client.address, %error, "closing a client");
                error.write(&mut Reply::new(output, session.protocol));
                return stop(input.len(), 0, Next::Refuse);
            }
        }
    }
}

/// Executes the request that lies at `bytes` of the input. Returns how far the turn got, if it ends here.
#[inline(always)]
fn execute_one(
    session: &mut Session,
    worker: &Worker,
    (args, known): (Args<'_>, KnownKey<'_>),
    bytes: Range<usize>,
    output: &mut Vec<u8>,
    turn: &mut Turn<'_>,
) -> Option<Progress> {
    let (consumed, next) = match worker.execute(session, args, known, output, turn) {
        Flow::Next if output.len() < turn.flush_bytes => return None,
        Flow::Next if turn.is_long() => {
            // The client was not idle meanwhile.
            session.client.note_active(worker.server.clock.now().monotonic);
            (bytes.end, Next::Yield)
        }
        Flow::Next => (bytes.end, Next::Execute),
        Flow::Close => (bytes.end, Next::Close),
        Flow::Wait => (bytes.start, Next::Wait),
        Flow::Forward => (bytes.start, Next::Forward),
    };
    Some(Progress { consumed, missing: 0, next })
}

/// Room for the arguments after a large value, so that they do not make the buffer move.
const OPTIONS_BYTES: usize = 256;

/// Bytes that were read and not executed.
#[derive(Default)]
pub(super) struct Pending {
    bytes: Vec<u8>,
    /// Number of bytes at the start that are processed.
    start: usize,
    /// The first request needs at least this many unprocessed bytes.
    needed: usize,
}

/// Returns whether a request of which so many bytes have `arrived` waits for much of a large value.
const fn awaits_large_value(arrived: usize, missing: usize) -> bool {
    missing > READ_BYTES / 2 && missing >= arrived / 4
}

impl Pending {
    /// Copies the start of such a request to a buffer that the store can keep.
    #[cold]
    fn for_large_value(arrived: &[u8], missing: usize) -> Self {
        let (start, step) = (BufferedValue::HEADER_BYTES_MAX, PENDING_GROWTH_BYTES.max(arrived.len()));
        let room = if missing <= step + step / 2 { missing } else { step };
        let mut bytes = Vec::with_capacity(start + arrived.len() + room + OPTIONS_BYTES);
        bytes.resize(start, 0);
        bytes.extend_from_slice(arrived);
        Self { bytes, start, needed: arrived.len() + missing }
    }

    pub(super) const fn len(&self) -> usize {
        self.bytes.len() - self.start
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the first request may be complete.
    pub(super) const fn is_due(&self) -> bool {
        !self.is_empty() && self.len() >= self.needed
    }

    fn unread(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Copies the rest of the shared buffer.
    fn keep(&mut self, rest: &[u8], missing: usize) {
        if awaits_large_value(rest.len(), missing) {
            *self = Self::for_large_value(rest, missing);
        } else if !rest.is_empty() {
            self.bytes.extend_from_slice(rest);
        }
        self.needed = rest.len() + missing;
    }

    /// Marks bytes as processed, and frees the buffer when none are left.
    pub(super) fn consume(&mut self, consumed: usize, missing: usize) {
        self.start += consumed;
        self.needed = self.len() + missing;
        if self.is_empty() {
            drop(mem::take(&mut self.bytes));
            self.start = 0;
        }
    }

    /// Returns the buffer with room for the next read. It grows with what has arrived, since the client merely claims
    /// the size of its request.
    pub(super) fn with_room(&mut self) -> &mut Vec<u8> {
        let missing = self.needed.saturating_sub(self.len());
        if self.bytes.capacity() - self.bytes.len() >= missing.clamp(1, READ_BYTES) && self.needed >= READ_BYTES {
            return &mut self.bytes;
        }
        if awaits_large_value(self.len(), missing) {
            *self = Self::for_large_value(self.unread(), missing);
            return &mut self.bytes;
        }
        if self.start >= self.len() / 4 {
            self.bytes.drain(..mem::take(&mut self.start));
        }
        if self.bytes.capacity() - self.bytes.len() < missing.clamp(1, READ_BYTES) {
            self.bytes.reserve_exact(READ_BYTES.max(self.bytes.len() / 4));
        }
        &mut self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::{Pending, Requests};
    use crate::serving::testing::{Client, lone_worker};

    /// A copy of the rest for each SET would be quadratic.
    #[test]
    fn large_set_leaves_the_requests_behind_it_in_place() {
        let worker = lone_worker();
        let Client { session, _admission, .. } = Client::of(&worker);
        let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{}\r\n", "v".repeat(100_000));
        let mut requests = Requests::new(session);
        requests.pending = Pending { bytes: set.repeat(50).into_bytes(), start: 0, needed: set.len() };
        let (buffer, mut replies) = (requests.pending.bytes.as_ptr(), Vec::new());
        requests.pending.bytes.pop();
        while requests.pending.is_due() {
            replies.extend(requests.execute_pending(&worker).0);
            assert_eq!(requests.pending.bytes.as_ptr(), buffer);
        }
        assert_eq!(replies, b"+OK\r\n".repeat(49));
    }
}

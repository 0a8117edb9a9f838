//! The queues of one io_uring, behind a safe interface. Needs Linux 6.0.
//!
//! The kernel completes requests whenever this thread returns from a system call, and interrupts its wait in epoll for
//! that. `IORING_SETUP_DEFER_TASKRUN` would need an event file to end that wait, whose signal took 15 ms on Linux 7.3.
//!
//! # Why this is safe
//! The kernel touches two kinds of memory:
//! - The buffers for reads. They are never freed. The kernel writes only those that were [provided](Queue::provide). It
//!   hands each back as a [`Filled`], the only way to read it, and providing it again consumes that.
//! - The bytes of writes. The queue owns them from [`write`](Queue::write) until their completion, and leaks them if it
//!   is dropped before.

#![allow(unsafe_code, reason = "the kernel reads and writes buffers after the call that names them")]

use std::{
    io, mem,
    net::TcpStream,
    os::fd::{AsRawFd, RawFd},
    slice,
    sync::atomic::{AtomicU16, Ordering::Release},
    task::{Context, Poll, ready},
};

use io_uring::{
    EnterFlags, IoUring, cqueue, opcode,
    squeue::{Entry, Flags},
    types::{BufRingEntry, Fd},
};
use rustix::{
    event::PollFlags,
    io::Errno,
    mm::{MapFlags, ProtFlags, mmap_anonymous},
    net::SendFlags,
};
use slab::Slab;
use tokio::io::{Interest, ReadBuf, unix::AsyncFd};

use crate::limits::{RING_BUFFER_BYTES, RING_BUFFERS, RING_COMPLETIONS, RING_SOCKETS_PER_CALL};

/// `IORING_RECVSEND_POLL_FIRST`: a read does not try the socket before it is readable. The crate has no name for it.
const POLL_FIRST: u16 = 1;

/// The most requests for one socket between two calls of [`Queue::submit`].
const REQUESTS_PER_SOCKET: usize = 2;

/// The number of a request, until its completion.
#[derive(Clone, Copy)]
pub(super) struct RequestId(u64);

/// See the module documentation.
pub(super) struct Queue {
    /// Readable when there are completions. Declared before the ring, so that it is dropped first.
    file: AsyncFd<RawFd>,
    ring: IoUring,
    /// The list of provided buffers, and the number of entries that were ever added to it.
    provided: *mut BufRingEntry,
    tail: u16,
    buffers: *mut u8,
    /// The requests that are not complete, each with the number of its socket.
    requests: Slab<(usize, Request)>,
}

enum Request {
    Read,
    Write(Vec<u8>),
    Room,
    Cancel,
}

/// The result of a request.
pub(super) enum Completion {
    /// Bytes have arrived. Without them, a plain read finds out what has: the end, an error, or bytes for which no
    /// buffer was free.
    Read(Option<Filled>),
    /// So many of these bytes were written.
    Written(Vec<u8>, io::Result<usize>),
    /// The socket takes bytes again.
    Room,
    /// Another request of the socket is cancelled. It still has its own completion.
    Cancelled,
}

/// A buffer with bytes that have arrived.
pub(super) struct Filled {
    index: u16,
    unread: &'static [u8],
}

impl Filled {
    /// Takes up to `most` bytes.
    pub(super) fn take(&mut self, most: usize) -> &[u8] {
        self.unread.split_off(..most.min(self.unread.len())).unwrap_or_default()
    }

    /// Returns how many bytes are left.
    pub(super) const fn left(&self) -> usize {
        self.unread.len()
    }
}

impl Queue {
    /// Creates the queues for this thread. Requires a runtime.
    pub(super) fn new() -> io::Result<Self> {
        let entries = (RING_SOCKETS_PER_CALL * REQUESTS_PER_SOCKET) as u32;
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_coop_taskrun()
            .setup_cqsize(RING_COMPLETIONS)
            .build(entries)?;
        // SAFETY: the ring owns the file, and outlives the registration.
        let file = unsafe { AsyncFd::register_with_interest(ring.as_raw_fd(), Interest::READABLE) }?;
        let (provided, buffers) = (map(size_of::<BufRingEntry>())?.cast(), map(RING_BUFFER_BYTES)?);
        // SAFETY: the list begins a page, has that many entries, and is never unmapped.
        unsafe { ring.submitter().register_buf_ring_with_flags(provided as u64, RING_BUFFERS, 0, 0)? };
        let mut queue = Self { file, ring, provided, tail: 0, buffers, requests: Slab::new() };
        (0..RING_BUFFERS).for_each(|index| queue.provide(Filled { index, unread: &[] }));
        // A sandbox may allow the setup and refuse the use.
        queue.enter()?;
        Ok(queue)
    }

    /// Gives a buffer of this queue back to the kernel.
    pub(super) fn provide(&mut self, Filled { index, .. }: Filled) {
        // SAFETY: the place is in the list. The kernel is past it, since there are as many places as buffers.
        let entry = unsafe { &mut *self.provided.add(usize::from(self.tail % RING_BUFFERS)) };
        entry.set_addr(self.buffer(index) as u64);
        entry.set_len(RING_BUFFER_BYTES as u32);
        entry.set_bid(index);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, which the kernel only reads.
        unsafe { AtomicU16::from_ptr(BufRingEntry::tail(self.provided).cast_mut()) }.store(self.tail, Release);
    }

    /// Requests the next bytes that arrive.
    pub(super) fn read(&mut self, socket: usize, file: RawFd) -> RequestId {
        let read = opcode::Recv::new(Fd(file), std::ptr::null_mut(), RING_BUFFER_BYTES as u32).ioprio(POLL_FIRST);
        self.push(socket, Request::Read, read.build().flags(Flags::BUFFER_SELECT))
    }

    /// Requests a write of as many bytes as the socket takes without waiting.
    pub(super) fn write(&mut self, socket: usize, file: RawFd, bytes: Vec<u8>) {
        let flags = (SendFlags::DONTWAIT | SendFlags::NOSIGNAL).bits().cast_signed();
        let write = opcode::Send::new(Fd(file), bytes.as_ptr(), bytes.len() as u32).flags(flags);
        self.push(socket, Request::Write(bytes), write.build());
    }

    /// Requests a completion when the socket takes bytes again.
    pub(super) fn await_room(&mut self, socket: usize, file: RawFd) -> RequestId {
        self.push(socket, Request::Room, opcode::PollAdd::new(Fd(file), PollFlags::OUT.bits().into()).build())
    }

    /// Cancels a request. The kernel finds it by its number at once; by its file it would look at all requests.
    pub(super) fn cancel(&mut self, socket: usize, RequestId(request): RequestId) {
        self.push(socket, Request::Cancel, opcode::AsyncCancel::new(request).build());
    }

    /// Returns whether the kernel has not taken all requests, which happens when it is short of memory.
    pub(super) fn has_leftovers(&mut self) -> bool {
        !self.ring.submission().is_empty()
    }

    /// Waits until there are completions.
    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.ring.completion().is_empty() && !self.ring.submission().cq_overflow() {
            ready!(self.file.poll_read_ready(cx))?.clear_ready();
        }
        Poll::Ready(Ok(()))
    }

    /// Passes the requests to the kernel, and fetches completions that did not fit into their queue. Does not wait.
    pub(super) fn submit(&mut self) -> io::Result<()> {
        if self.ring.submission().is_empty() && !self.ring.submission().cq_overflow() { Ok(()) } else { self.enter() }
    }

    fn enter(&mut self) -> io::Result<()> {
        let count = self.ring.submission().len();
        // SAFETY: there is no argument, and `push` answers for the requests.
        match unsafe { self.ring.submitter().enter::<()>(count as u32, 0, EnterFlags::GETEVENTS.bits(), None) } {
            Err(error) if !matches!(Errno::from_io_error(&error), Some(Errno::INTR | Errno::AGAIN)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the next completion, with the number of its socket.
    pub(super) fn complete(&mut self) -> Option<(usize, Completion)> {
        let done = self.ring.completion().next()?;
        let (socket, request) = self.requests.remove(done.user_data() as usize);
        let count = usize::try_from(done.result()).map_err(|_| io::Error::from_raw_os_error(-done.result()));
        let completion = match request {
            Request::Read => Completion::Read(cqueue::buffer_select(done.flags()).map(|index| {
                // SAFETY: the kernel has written that many bytes, and leaves the buffer alone until it is provided.
                Filled { index, unread: unsafe { slice::from_raw_parts(self.buffer(index), count.unwrap_or(0)) } }
            })),
            Request::Write(bytes) => Completion::Written(bytes, count),
            Request::Room => Completion::Room,
            Request::Cancel => Completion::Cancelled,
        };
        Some((socket, completion))
    }

    fn push(&mut self, socket: usize, request: Request, entry: Entry) -> RequestId {
        let id = self.requests.insert((socket, request)) as u64;
        let entry = entry.user_data(id);
        // SAFETY: only a write names memory, and `requests` keeps that until its completion.
        unsafe { self.ring.submission().push(&entry) }.expect("the queue has room for the requests of one call");
        RequestId(id)
    }

    const fn buffer(&self, index: u16) -> *mut u8 {
        self.buffers.wrapping_add(index as usize * RING_BUFFER_BYTES)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.requests.drain().for_each(mem::forget);
    }
}

/// Maps zeroed pages with `bytes` for each buffer, for the life of the process.
fn map(bytes: usize) -> io::Result<*mut u8> {
    let (length, access) = (bytes * usize::from(RING_BUFFERS), ProtFlags::READ | ProtFlags::WRITE);
    // SAFETY: without an address, the mapping replaces nothing.
    Ok(unsafe { mmap_anonymous(std::ptr::null_mut(), length, access, MapFlags::PRIVATE) }?.cast())
}

/// Reads from a socket without the ring, and without clearing `buffer` first.
pub(super) fn read_directly(socket: &TcpStream, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
    // SAFETY: a read leaves initialised bytes initialised.
    let count = rustix::io::read(socket, unsafe { buffer.unfilled_mut() })?.0.len();
    // SAFETY: the kernel has written that many bytes.
    unsafe { buffer.assume_init(count) };
    buffer.advance(count);
    Ok(())
}

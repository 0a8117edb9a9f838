//! Checks hand-written concurrent code with every order of its threads: loom replaces the standard library's atomics.
//!
//! Each check has a counterpart without the fence or the right order, in which loom finds the failing run.

#[path = "../../src/news.rs"]
mod news;
#[expect(unreachable_pub, reason = "public in the library")]
#[path = "../../src/turns.rs"]
mod turns;

// Loom's own `Arc` aborts the process if it is dropped while loom reports a deadlock.
use std::sync::Arc;

use loom::{
    model,
    sync::{Mutex, Notify},
    thread,
};
use news::News;
use turns::Turns;

use crate::atomics::{Acquire, AtomicU64, Relaxed, Release};

/// A routing that turns depend on, and the writes that they make.
struct Node {
    turns: Turns,
    routing: AtomicU64,
    written: AtomicU64,
}

impl Node {
    fn new() -> Arc<Self> {
        Arc::new(Self { turns: Turns::new(1), routing: AtomicU64::new(0), written: AtomicU64::new(0) })
    }

    /// Runs a turn that writes only under the first routing.
    fn turn(&self) {
        let _turn = self.turns.begin(0);
        if self.routing.load(Relaxed) == 0 {
            self.written.store(self.written.load(Relaxed) + 1, Relaxed);
        }
    }
}

#[test]
fn after_waiting_for_turns_nothing_is_written_under_the_old_routing() {
    model(|| {
        let node = Node::new();
        let worker = node.clone();
        let worker = thread::spawn(move || (0..2).for_each(|_| worker.turn()));
        node.routing.store(1, Relaxed);
        let mut passing = node.turns.passing();
        while !passing.is_over() {
            thread::yield_now();
        }
        let written = node.written.load(Relaxed);
        drop(passing);
        worker.join().unwrap();
        assert_eq!(node.written.load(Relaxed), written, "written after the wait");
    });
}

#[test]
#[should_panic(expected = "written after the wait")]
fn without_a_fence_the_wait_misses_a_turn() {
    model(|| {
        let (number, node) = (Arc::new(AtomicU64::new(0)), Node::new());
        let (worker, its_number) = (node.clone(), number.clone());
        let worker = thread::spawn(move || {
            its_number.store(1, Release);
            if worker.routing.load(Relaxed) == 0 {
                worker.written.store(1, Relaxed);
            }
            its_number.store(2, Release);
        });
        node.routing.store(1, Relaxed);
        while number.load(Acquire) == 1 {
            thread::yield_now();
        }
        let written = node.written.load(Relaxed);
        worker.join().unwrap();
        assert_eq!(node.written.load(Relaxed), written, "written after the wait");
    });
}

/// A log under its stripe's lock, and a reader that waits for it.
struct Log {
    length: Mutex<u64>,
    news: News,
    wake: Notify,
}

impl Log {
    fn new() -> Arc<Self> {
        Arc::new(Self { length: Mutex::new(0), news: News::new(), wake: Notify::new() })
    }

    fn append(&self) {
        let mut length = self.length.lock().unwrap();
        *length += 1;
        let is_due = self.news.take();
        drop(length);
        if is_due {
            self.wake.notify();
        }
    }

    /// Reads until the log has this length. After a lost wake-up it would wait forever, which loom reports as a
    /// deadlock.
    fn read(&self, until: u64, asks_first: bool) {
        let mut checked = None;
        loop {
            let request = asks_first.then(|| self.news.ask());
            let is_quiet = request.is_some() && std::mem::replace(&mut checked, request) == request;
            if !is_quiet && *self.length.lock().unwrap() == until {
                return;
            }
            if !asks_first {
                self.news.ask();
            }
            self.wake.wait();
        }
    }
}

fn read_while_another_appends_twice(asks_first: bool) {
    model(move || {
        let log = Log::new();
        let writer = log.clone();
        let writer = thread::spawn(move || (0..2).for_each(|_| writer.append()));
        log.read(2, asks_first);
        writer.join().unwrap();
    });
}

#[test]
fn reader_that_asks_before_it_looks_misses_no_append() {
    read_while_another_appends_twice(true);
}

#[test]
#[should_panic(expected = "deadlock")]
fn reader_that_looks_before_it_asks_sleeps_forever() {
    read_while_another_appends_twice(false);
}

//! A timer that wakes its thread once, and on time.
//!
//! tokio keeps its timers in a wheel, and wakes the thread whenever one moves to a finer level. That is up to 16 extra
//! wake-ups a second. It also rounds to milliseconds twice, so timers of several processes do not fall due together.
//! An [`Alarm`] is a timer of the kernel instead. It takes a file, so it is for loops that run in an idle process.

use std::time::Duration;

use tokio::time::sleep;

use crate::limits::ALARM_WAIT_MIN;

/// The timer of one loop. Without a file to spare, or on a system other than Linux, it is a timer of tokio.
#[derive(Debug, Default)]
pub struct Alarm {
    timer: Option<kernel::Timer>,
    /// The deadline for which the timer is set.
    set: Option<Duration>,
}

impl Alarm {
    /// Waits from `now` until `deadline`. Both are times of one monotonic clock, the same in each call. The future may
    /// be dropped at any await.
    pub async fn until(&mut self, deadline: Duration, now: Duration) {
        let left = deadline.saturating_sub(now);
        if self.set != Some(deadline) && left >= ALARM_WAIT_MIN {
            self.timer = self.timer.take().or_else(kernel::Timer::new).filter(|timer| timer.set(left));
            self.set = Some(deadline);
        }
        match &self.timer {
            Some(timer) if self.set == Some(deadline) && timer.rings().await => self.set = None,
            _ => sleep(left).await,
        }
    }
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "tokio has no safe way to register a file")]
mod kernel {
    use std::{io, os::fd::OwnedFd, time::Duration};

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
    };
    use tokio::{
        io::{Interest, unix::AsyncFd},
        sync::{Semaphore, SemaphorePermit},
    };

    use crate::limits::ALARM_FILES_MAX;

    static FILES: Semaphore = Semaphore::const_new(ALARM_FILES_MAX);

    /// Its methods return whether they have succeeded.
    #[derive(Debug)]
    pub(super) struct Timer {
        file: AsyncFd<OwnedFd>,
        _permit: SemaphorePermit<'static>,
    }

    impl Timer {
        pub(super) fn new() -> Option<Self> {
            let permit = FILES.try_acquire().ok()?;
            let file = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK);
            let file = file.ok()?;
            // SAFETY: the registration owns the file, which nothing replaces or closes.
            let file = unsafe { AsyncFd::register_with_interest(file, Interest::READABLE) }.ok()?;
            Some(Self { file, _permit: permit })
        }

        /// Replaces the deadline. The kernel then forgets that the timer has rung, so it is never read.
        pub(super) fn set(&self, left: Duration) -> bool {
            // tokio has to forget it, too.
            _ = self.file.try_io(Interest::READABLE, |_| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
            Timespec::try_from(left).is_ok_and(|it_value| {
                let once = Itimerspec { it_interval: Timespec::default(), it_value };
                timerfd_settime(&self.file, TimerfdTimerFlags::empty(), &once).is_ok()
            })
        }

        pub(super) async fn rings(&self) -> bool {
            self.file.readable().await.is_ok()
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod kernel {
    #[derive(Debug)]
    pub(super) enum Timer {}

    impl Timer {
        pub(super) const fn new() -> Option<Self> {
            None
        }

        pub(super) const fn set(&self, _: std::time::Duration) -> bool {
            match *self {}
        }

        pub(super) async fn rings(&self) -> bool {
            match *self {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{task::yield_now, time::sleep};

    use super::{ALARM_WAIT_MIN, Alarm};

    const DAY: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn alarm_rings_for_its_latest_deadline_only() {
        let mut alarm = Alarm::default();
        for now in [1, 2, 3].map(|days| days * DAY) {
            assert!(!has_rung(&mut alarm, now + DAY, now).await);
            alarm.until(now + ALARM_WAIT_MIN, now).await;
            // This one rings while nothing waits for it.
            has_rung(&mut alarm, now + 2 * ALARM_WAIT_MIN, now).await;
            sleep(3 * ALARM_WAIT_MIN).await;
        }
    }

    async fn has_rung(alarm: &mut Alarm, deadline: Duration, now: Duration) -> bool {
        tokio::select! {
            biased;
            () = alarm.until(deadline, now) => true,
            () = yield_now() => false,
        }
    }
}

//! The lock of a stripe, and what happens when it is released.

use std::{
    ops::{Deref, DerefMut},
    sync::MutexGuard,
};

use super::Store;
use crate::{memory::free, stripe::Stripe};

/// A locked stripe. When the guard is dropped, readers that wait for news of the log are woken.
#[derive(Debug)]
pub struct StripeGuard<'a> {
    stripe: MutexGuard<'a, Stripe>,
    /// Declared after the lock, so that it is dropped after the lock.
    waker: Waker<'a>,
}

impl<'a> StripeGuard<'a> {
    #[inline(always)]
    pub(crate) const fn new(store: &'a Store, stripe: MutexGuard<'a, Stripe>) -> Self {
        Self { stripe, waker: Waker { store, is_due: false } }
    }
}

impl Deref for StripeGuard<'_> {
    type Target = Stripe;

    #[inline]
    fn deref(&self) -> &Stripe {
        &self.stripe
    }
}

impl DerefMut for StripeGuard<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Stripe {
        &mut self.stripe
    }
}

impl Drop for StripeGuard<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.stripe.end_joint();
        self.stripe.end_writer();
        if self.stripe.unpacked.capacity() > 0 {
            free(&mut self.stripe.unpacked);
        }
        self.waker.is_due = self.stripe.take_news();
    }
}

/// When dropped, wakes the readers that wait for news, if there is any.
#[derive(Debug)]
struct Waker<'a> {
    store: &'a Store,
    is_due: bool,
}

impl Drop for Waker<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.is_due {
            self.store.wake_all();
        }
    }
}

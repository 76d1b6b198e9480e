//! Limits how many tests run clusters at once. Most clusters wait for timers, but too many under load
//! would cause timeouts on two cores.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use tokio::sync::{Semaphore, SemaphorePermit};

static MACHINE: Semaphore = Semaphore::const_new(Share::Whole as usize);

thread_local! {
    /// The reservation of the test that runs on this thread.
    static HELD: RefCell<Weak<SemaphorePermit<'static>>> = const { RefCell::new(Weak::new()) };
}

/// Holds a share of the machine until its last clone is dropped.
pub(crate) type Reservation = Arc<SemaphorePermit<'static>>;

/// How much of the machine a test needs.
#[derive(Clone, Copy)]
pub(crate) enum Share {
    Third = 1,
    TwoThirds = 2,
    Whole = 3,
}

impl Share {
    /// Waits for this share. A test that has a reservation keeps using it, because tests that each
    /// wait for a second one would deadlock.
    pub(crate) async fn reserve(self) -> Reservation {
        if let Some(held) = HELD.with_borrow(Weak::upgrade) {
            return held;
        }
        let reservation = Arc::new(MACHINE.acquire_many(self as u32).await.unwrap());
        HELD.set(Arc::downgrade(&reservation));
        reservation
    }
}

//! A channel that holds its latest value.
//!
//! It behaves like Tokio's, but has one list of waiters instead of eight. Tokio locks all eight for
//! every value, and openraft publishes several values per event, mostly with no receiver waiting.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard};

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use tidelog_types::sync::RwLockExt;
use tokio::sync::Notify;
use tokio::task::coop::cooperative;

/// Creates openraft's watch channels.
pub(crate) struct Channels;

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    /// The version that this receiver has seen.
    seen: u64,
}

struct Shared<T> {
    value: RwLock<T>,
    /// Counts the changes. It changes only under the write lock of `value`.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Notify,
}

impl Watch for Channels {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender(Arc::new(Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        }));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<Channels, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Relaxed) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            *current = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write_locked();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, Ordering::SeqCst);
        drop(value);
        self.0.changed.notify_waiters();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read_locked()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version.load(Ordering::SeqCst))
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<Channels, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        cooperative(async move {
            loop {
                // This future gets every notification after its creation, so none is missed.
                let changed = self.shared.changed.notified();
                // Read this before the version, or the last sender's last value could be missed.
                let is_closed = self.shared.senders.load(Ordering::SeqCst) == 0;
                let version = self.shared.version.load(Ordering::SeqCst);
                if std::mem::replace(&mut self.seen, version) != version {
                    return Ok(());
                }
                if is_closed {
                    return Err(RecvError(()));
                }
                changed.await;
            }
        })
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read_locked()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read_locked();
        self.seen = self.shared.version.load(Ordering::SeqCst);
        value
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::Relaxed);
        Self { shared: Arc::clone(shared), seen }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each side waits for the other's value, so one missed notification stops both.
    #[test]
    fn no_change_is_missed_between_threads() {
        const ROUNDS: u32 = 20_000;
        let (ping, pinged) = Channels::channel(0);
        let (pong, ponged) = Channels::channel(0);
        let play = |sender: Sender<u32>, mut receiver: Receiver<u32>| {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            for round in 1..=ROUNDS {
                sender.send_if_greater(round);
                assert!(runtime.block_on(receiver.wait_until_ge(&round)).unwrap() <= round + 1);
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(|| play(ping, ponged));
            play(pong, pinged);
        });
    }
}

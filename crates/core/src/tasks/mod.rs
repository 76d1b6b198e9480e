//! Tasks that exist once per key, such as per partition or mirror, and the rule for panics.
//!
//! [`report_panics`] logs and counts every panic in the process. The task's scope decides the rest:
//!
//! - A task for the whole broker stops the broker (`bootstrap::run`).
//! - A task in [`Tasks`] loses its place, and the next use of its key starts a new one. Stopping the
//!   broker would move the partition, and the input that caused the panic, to the next broker.
//! - A task for one request or connection fails that request or connection.

mod key;
mod mailboxes;
mod panics;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_types::sync::MutexExt;
use tokio::task::AbortHandle;
use tracing::warn;

use self::key::Key;
pub use self::mailboxes::Mailboxes;
pub(crate) use self::panics::panics;
pub use self::panics::report_panics;

/// At most one running task per key, each with a handle `H`. Dropping the set aborts its tasks.
#[derive(Debug)]
pub struct Tasks<K, H = ()>(Arc<Mutex<BTreeMap<K, Task<H>>>>);

/// What the users of a task hold, such as its mailbox.
pub trait Handle: Clone + Send + 'static {
    /// Whether the task accepts no more work, although it may not have ended yet.
    fn is_closed(&self) -> bool {
        false
    }
}

impl Handle for () {}

impl<T: Send + Sync + 'static> Handle for Arc<T> {}

#[derive(Debug)]
struct Task<H> {
    handle: H,
    abort: AbortHandle,
}

impl<K: Key, H: Handle> Tasks<K, H> {
    /// Returns the handle of the task for `key`, and calls `start` if there is no such task.
    pub fn get_or_spawn(&self, key: &K, start: impl FnOnce() -> (H, BoxFuture<'static, ()>)) -> H {
        let mut tasks = self.0.locked();
        if let Some(task) = tasks.get(key).filter(|task| !task.handle.is_closed()) {
            return task.handle.clone();
        }
        let (handle, run) = start();
        let abort = self.spawn(key.clone(), run);
        tasks.insert(key.clone(), Task { handle: handle.clone(), abort });
        handle
    }

    /// Aborts the tasks that are not wanted.
    pub fn abort_unless(&self, is_wanted: impl Fn(&K, &H) -> bool) {
        self.0.locked().retain(|key, task| {
            let is_kept = is_wanted(key, &task.handle);
            if !is_kept {
                task.abort.abort();
            }
            is_kept
        });
    }

    /// The handle of the task for `key`, if one is running.
    pub(crate) fn get(&self, key: &K) -> Option<H> {
        self.0.locked().get(key).map(|task| task.handle.clone())
    }

    /// Whether a task is running for `key`.
    pub fn contains(&self, key: &K) -> bool {
        self.0.locked().contains_key(key)
    }

    fn spawn(&self, key: K, run: BoxFuture<'static, ()>) -> AbortHandle {
        let tasks = Arc::clone(&self.0);
        let run = async move {
            if AssertUnwindSafe(run).catch_unwind().await.is_err() {
                warn!(
                    subject = key.name(),
                    "a task panicked, and will start again on its next use"
                );
            }
            let mut tasks = tasks.locked();
            // A successor may have taken the key already.
            if tasks.get(&key).is_some_and(|task| task.abort.id() == tokio::task::id()) {
                tasks.remove(&key);
            }
        };
        tokio::spawn(run.boxed()).abort_handle()
    }
}

impl<K, H> Default for Tasks<K, H> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K, H> Drop for Tasks<K, H> {
    fn drop(&mut self) {
        let tasks = std::mem::take(&mut *self.0.locked());
        tasks.values().for_each(|task| task.abort.abort());
    }
}

//! Tasks that start on first use and are reached through their mailboxes.

use futures_util::FutureExt;
use tidelog_types::sync::MutexExt;
use tokio::sync::mpsc;

use super::{Handle, Key, Tasks};

/// The number of messages that can wait for one task.
const MAILBOX_MAX: usize = 1_024;

/// Tasks that each receive messages of type `M`.
pub type Mailboxes<K, M> = Tasks<K, mpsc::Sender<M>>;

impl<M: Send + 'static> Handle for mpsc::Sender<M> {
    fn is_closed(&self) -> bool {
        Self::is_closed(self)
    }
}

impl<K: Key, M: Send + 'static> Mailboxes<K, M> {
    /// Returns the mailbox of a task, and spawns `run` if the task is not running.
    pub fn mailbox<F: Future<Output = ()> + Send + 'static>(
        &self,
        key: K,
        run: impl FnOnce(mpsc::Receiver<M>) -> F,
    ) -> mpsc::Sender<M> {
        self.get_or_spawn(&key, || {
            let (mailbox, messages) = mpsc::channel(MAILBOX_MAX);
            (mailbox, run(messages).boxed())
        })
    }

    /// Lets an idle task end, unless a message is on its way. Otherwise the old task and its
    /// successor could handle one caller's messages out of order.
    pub fn retire(&self, key: &K, messages: &mpsc::Receiver<M>) -> bool {
        let mut tasks = self.0.locked();
        let is_idle = messages.sender_strong_count() == 1 && messages.is_empty();
        is_idle && tasks.remove(key).is_some()
    }

    /// Closes the mailboxes of the tasks that are not wanted. Those still handle their messages.
    pub fn close_unless(&self, is_wanted: impl Fn(&K) -> bool) {
        self.0.locked().retain(|key, _| is_wanted(key));
    }
}

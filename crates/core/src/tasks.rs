//! A set of tasks that start on first use and are reached through their mailboxes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use futures_util::FutureExt;
use tidelog_types::sync::MutexExt;
use tokio::sync::mpsc;

/// The number of messages that can wait for one task.
const MAILBOX_MAX: usize = 1_024;

/// At most one running task per key.
#[derive(Debug)]
pub(crate) struct Tasks<K, M>(Mutex<BTreeMap<K, mpsc::Sender<M>>>);

impl<K, M> Default for Tasks<K, M> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, M> Tasks<K, M> {
    /// Returns the mailbox of a task, and spawns `run` if the task is not running.
    pub(crate) fn get_or_spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        key: K,
        run: impl FnOnce(mpsc::Receiver<M>) -> F,
    ) -> mpsc::Sender<M> {
        let mut tasks = self.0.locked();
        if let Some(running) = tasks.get(&key).filter(|mailbox| !mailbox.is_closed()) {
            return running.clone();
        }
        let (mailbox, messages) = mpsc::channel(MAILBOX_MAX);
        tokio::spawn(run(messages).boxed());
        tasks.insert(key, mailbox.clone());
        mailbox
    }

    /// Lets an idle task end, unless a message is on its way. Otherwise the old task and its
    /// successor could handle one caller's messages out of order.
    pub(crate) fn retire(&self, key: &K, messages: &mpsc::Receiver<M>) -> bool {
        let mut tasks = self.0.locked();
        let is_idle = messages.sender_strong_count() == 1 && messages.is_empty();
        is_idle && tasks.remove(key).is_some()
    }

    /// Forgets the tasks that have ended, and closes the mailboxes of those that are not wanted.
    pub(crate) fn retain(&self, is_wanted: impl Fn(&K) -> bool) {
        self.0.locked().retain(|key, mailbox| !mailbox.is_closed() && is_wanted(key));
    }
}

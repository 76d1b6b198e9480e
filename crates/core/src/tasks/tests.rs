use std::future::pending;
use std::time::Duration;

use tokio::sync::oneshot;

use super::*;

impl Key for u8 {
    fn name(&self) -> String {
        self.to_string()
    }
}

/// With the paused clock, this returns once no other task can run.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// Starts a task that never ends. The returned channel is closed unless that task is running.
fn start(tasks: &Tasks<u8>, key: u8) -> oneshot::Sender<()> {
    let (running, never) = oneshot::channel();
    tasks.get_or_spawn(&key, || ((), never.then(|_| pending()).boxed()));
    running
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_counted_and_frees_only_its_key() {
    report_panics();
    let before = panics();
    let tasks = Tasks::default();
    let other = start(&tasks, 2);
    tasks.get_or_spawn(&1, || ((), async { panic!("injected") }.boxed()));
    settle().await;
    assert!(panics() > before);
    assert!(!tasks.contains(&1) && !other.is_closed());
    assert!(!start(&tasks, 1).is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_key_has_one_task_until_it_is_unwanted_or_the_set_is_dropped() {
    let tasks = Tasks::default();
    let [first, second, repeated] = [1, 2, 2].map(|key| start(&tasks, key));
    tasks.abort_unless(|key, ()| *key == 2);
    settle().await;
    assert!(first.is_closed() && !second.is_closed() && repeated.is_closed());
    drop(tasks);
    settle().await;
    assert!(second.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_task_that_ends_late_does_not_remove_its_successor() {
    let tasks = Mailboxes::<u8, ()>::default();
    let (end, ended) = oneshot::channel::<()>();
    assert!(tasks.mailbox(1, |_| ended.map(drop)).is_closed());
    let successor = tasks.mailbox(1, async |mut messages| while messages.recv().await.is_some() {});
    drop(end);
    settle().await;
    assert!(tasks.mailbox(1, |_| pending()).same_channel(&successor));
}

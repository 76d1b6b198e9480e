//! A bounded queue with many senders and one receiver.
//!
//! Tokio's queue cycles through blocks of 32 messages, so each message lands in memory that has left
//! the CPU's caches, and an unused queue still has a block. This queue is a locked `VecDeque`. It is
//! usually empty, and then reuses its first slot.
//!
//! Unlike in Tokio's queue, a new sender can overtake one that waits for room. openraft's queues with
//! several senders hold 65,536 messages, so they fill only while a replica is stuck.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};

use futures_util::Stream;
use openraft::OptionalSend;
use openraft::async_runtime::{
    Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError,
};
use tidelog_types::sync::MutexExt;
use tokio::sync::Notify;
use tokio::sync::mpsc::error::TrySendError;
use tokio::task::coop::poll_proceed;

/// No limit: the caller must bound the queue.
pub(crate) const UNBOUNDED: usize = usize::MAX;

/// An empty queue keeps the memory for at most this many messages.
const SLOTS_KEPT: usize = 32;

/// Creates openraft's queues.
pub(crate) struct Channels;

#[derive(derive_more::Debug)]
#[debug("Sender")]
pub(crate) struct Sender<T>(Arc<Shared<T>>);

/// A sender that does not keep the queue open.
pub(crate) struct WeakSender<T>(Arc<Shared<T>>);

/// Dropping the receiver drops the queued messages.
#[derive(derive_more::Debug)]
#[debug("Receiver")]
pub(crate) struct Receiver<T>(Arc<Shared<T>>);

struct Shared<T> {
    state: Mutex<State<T>>,
    capacity: usize,
    /// Wakes all waiting senders when the queue is no longer full, or closes.
    unblocked: Notify,
}

struct State<T> {
    messages: VecDeque<T>,
    /// Set while the receiver waits.
    receiver: Option<Waker>,
    senders: usize,
    is_closed: bool,
}

/// Creates a queue for up to `capacity` messages.
pub(crate) fn channel<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    assert!(capacity > 0, "a queue must have room for a message");
    let state = State { messages: VecDeque::new(), receiver: None, senders: 1, is_closed: false };
    let shared = Arc::new(Shared { state: Mutex::new(state), capacity, unblocked: Notify::new() });
    (Sender(Arc::clone(&shared)), Receiver(shared))
}

impl<T> Sender<T> {
    /// Queues a message without waiting.
    pub(crate) fn try_send(&self, message: T) -> Result<(), TrySendError<T>> {
        let mut state = self.0.state.locked();
        if state.is_closed {
            return Err(TrySendError::Closed(message));
        }
        if state.messages.len() == self.0.capacity {
            return Err(TrySendError::Full(message));
        }
        state.messages.push_back(message);
        wake_receiver(state);
        Ok(())
    }

    /// Drops the queued messages, rejects further ones, and ends the receiver's stream.
    pub(crate) fn close(&self) {
        self.0.close();
    }

    async fn send_when_unblocked(&self, mut message: T) -> Result<(), SendError<T>> {
        loop {
            let unblocked = self.0.unblocked.notified();
            match self.try_send(message) {
                Err(TrySendError::Full(unsent)) => message = unsent,
                sent => return sent.map_err(|closed| SendError(closed.into_inner())),
            }
            unblocked.await;
        }
    }
}

impl<T> Shared<T> {
    /// Takes the oldest message. If the queue is empty, the next message wakes `waker`.
    fn pop(&self, waker: Option<&Waker>) -> Result<T, TryRecvError> {
        let mut state = self.state.locked();
        let was_full = state.messages.len() == self.capacity;
        let Some(message) = state.messages.pop_front() else {
            if state.senders == 0 || state.is_closed {
                return Err(TryRecvError::Disconnected);
            }
            if let Some(waker) = waker {
                state.receiver.get_or_insert_with(|| waker.clone()).clone_from(waker);
            }
            return Err(TryRecvError::Empty);
        };
        if state.messages.is_empty() {
            // This moves the head back to the first slot.
            state.messages.clear();
            state.messages.shrink_to(SLOTS_KEPT);
        }
        drop(state);
        if was_full {
            self.unblocked.notify_waiters();
        }
        Ok(message)
    }

    fn close(&self) {
        let mut state = self.state.locked();
        state.is_closed = true;
        // Drop the messages outside the lock, because one may own a sender of this queue.
        let _unread = std::mem::take(&mut state.messages);
        wake_receiver(state);
        self.unblocked.notify_waiters();
    }
}

fn wake_receiver<T>(mut state: MutexGuard<'_, State<T>>) {
    let receiver = state.receiver.take();
    drop(state);
    if let Some(receiver) = receiver {
        receiver.wake();
    }
}

impl<T> Stream for Receiver<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        // A receiver that always finds a message must still yield to other tasks.
        let budget = ready!(poll_proceed(cx));
        match self.0.pop(Some(cx.waker())) {
            Err(TryRecvError::Empty) => Poll::Pending,
            received => {
                budget.made_progress();
                Poll::Ready(received.ok())
            }
        }
    }
}

impl Mpsc for Channels {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        channel(capacity)
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=UNBOUNDED
    }
}

impl<T: OptionalSend> MpscSender<Channels, T> for Sender<T> {
    async fn send(&self, message: T) -> Result<(), SendError<T>> {
        // Box the rare wait, which would otherwise enlarge the future of every caller.
        let waiting = match self.try_send(message) {
            Ok(()) => return Ok(()),
            Err(unsent) => Box::pin(self.send_when_unblocked(unsent.into_inner())),
        };
        waiting.await
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::clone(&self.0))
    }
}

impl<T: OptionalSend> MpscWeakSender<Channels, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut state = self.0.state.locked();
        (state.senders > 0).then(|| {
            state.senders += 1;
            Sender(Arc::clone(&self.0))
        })
    }
}

impl<T: OptionalSend> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + OptionalSend {
        poll_fn(move |cx| Pin::new(&mut *self).poll_next(cx))
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.pop(None)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.state.locked().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.locked();
        state.senders -= 1;
        if state.senders == 0 {
            wake_receiver(state);
        }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn blocked_senders_lose_no_message_and_keep_their_order() {
        const MESSAGES: u32 = 5_000;
        let (sender, mut receiver) = channel(2);
        for (id, sender) in vec![sender; 4].into_iter().enumerate() {
            tokio::spawn(async move {
                for number in 0..MESSAGES {
                    assert!(sender.send((id, number)).await.is_ok());
                }
            });
        }
        let mut next = [0; 4];
        while let Some((id, number)) = receiver.recv().await {
            assert_eq!(number, next[id]);
            next[id] += 1;
        }
        assert_eq!(next, [MESSAGES; 4]);
    }

    #[tokio::test]
    async fn closing_drops_the_messages_and_fails_a_blocked_sender() {
        let (sender, mut receiver) = channel(1);
        let message = Arc::new(());
        sender.try_send(Arc::clone(&message)).unwrap();
        let mut blocked = Box::pin(sender.send(Arc::new(())));
        assert!((&mut blocked).now_or_never().is_none());
        sender.close();
        assert_eq!(Arc::strong_count(&message), 1);
        assert!(blocked.await.is_err());
        assert!(receiver.recv().await.is_none());
    }
}

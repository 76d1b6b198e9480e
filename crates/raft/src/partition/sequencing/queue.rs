//! The queue of batches in front of a partition's sequencer.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::requests::Append;
use crate::throttle::proposals::{Admission, ProposalSlots, Slot};

/// A partition's batches in order of arrival.
#[derive(Debug)]
pub(crate) struct AppendQueue {
    appends: mpsc::Receiver<Append>,
    slots: Arc<ProposalSlots>,
    /// The oldest batch, while the entry that it starts waits for a slot.
    waiting: Option<(Append, oneshot::Receiver<Slot>)>,
}

impl AppendQueue {
    pub(crate) const fn new(appends: mpsc::Receiver<Append>, slots: Arc<ProposalSlots>) -> Self {
        Self { appends, slots, waiting: None }
    }

    /// Waits for the first batch of the next entry, and for the slot to propose that entry. If the
    /// caller is going to reject the batch (`proposes` is false), it gets an empty slot at once.
    ///
    /// Returns `None` once all handles to the partition are dropped. Cancel safe.
    pub(super) async fn next_entry(&mut self, proposes: bool) -> Option<(Append, Slot)> {
        if self.waiting.is_none() {
            let first = self.appends.recv().await?;
            match proposes.then(|| self.slots.acquire(first.batch.len())) {
                Some(Admission::Queued(slot)) => self.waiting = Some((first, slot)),
                Some(Admission::Granted(slot)) => return Some((first, slot)),
                None => return Some((first, Slot::default())),
            }
        }
        let slot = match &mut self.waiting {
            Some((_, slot)) if proposes => slot.await.expect("every waiter gets a slot"),
            _ => Slot::default(),
        };
        self.waiting.take().map(|(first, _)| (first, slot))
    }

    /// Returns another batch for the entry that [`AppendQueue::next_entry`] began, if one is
    /// queued.
    pub(super) fn next_batch(&mut self) -> Option<Append> {
        debug_assert!(self.waiting.is_none(), "a batch would overtake an older one");
        self.appends.try_recv().ok()
    }
}

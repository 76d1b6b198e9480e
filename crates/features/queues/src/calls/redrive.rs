//! Moves dead letters back to the queues that they came from.
//!
//! Any producer can write a dead letter's headers, so the queue's leader checks them. If the queue has
//! dead-lettered the original, and the letter still equals it, the original is made unfinished again.
//! The topic's other readers then see no duplicate. Otherwise a copy is sent. The dead letter is acked
//! last, so an interrupted redrive can deliver a record twice, but never loses it.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use tidelog_core::features::Internals;
use tidelog_core::partition::headers::{number_header, text_header};
use tidelog_core::security::audit::changes::Change;
use tidelog_core::security::permit::Route;
use tidelog_core::{Error, limits};
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{QueueDelivery, Receipt, Record, ReviveOperation};
use tidelog_types::Timestamp;
use tidelog_types::queue::{self, RECORDS_PER_CALL_MAX};
use tracing::info;

use super::{Access, QueueHandle, Response};
use crate::relay::Target;
use crate::{
    Action, AfterRedrive, Held, QualifiedName, ReceiveOptions, digest, without_dead_letter_headers,
};

/// Which dead letters to move, and where.
#[derive(Clone, Debug)]
pub enum Redriven {
    /// Moves the dead letters of the named queue back to that queue.
    From(QualifiedName),
    /// Moves each dead letter back to the queue that its headers name.
    ToOrigins,
    /// Moves all records to the named queue.
    To(QualifiedName),
}

/// Which dead letters are old enough to be moved. Without a limit, a redrive would never end while
/// its records die again.
#[derive(Clone, Debug, Default)]
pub struct RedriveLimit {
    /// For each partition of the dead-letter queue, the first offset that stays. Empty for no limit.
    pub end_offsets: Vec<i64>,
    /// The latest time at which a record may have been dead-lettered. Brokers' clocks can differ, so
    /// this alone does not end a redrive.
    pub until: Option<Timestamp>,
}

impl RedriveLimit {
    fn includes(&self, receipt: Receipt, time_ms: Option<i64>) -> bool {
        // A partition that was added since has only newer records.
        let end = self.end_offsets.get(receipt.partition as usize).copied().unwrap_or_default();
        (self.end_offsets.is_empty() || receipt.offset < end)
            && self.until.is_none_or(|until| time_ms <= Some(until.0))
    }
}

impl QueueHandle {
    /// The limit that includes exactly the records that this dead-letter queue has now.
    #[inline(never)]
    pub fn redrive_limit(&self) -> Response<'_, RedriveLimit> {
        Box::pin(async move {
            self.authorize(Access::Work)?;
            let end = |target: Target| async move { target.end_offset().await };
            let end_offsets = try_join_all(self.targets().into_iter().map(end)).await?;
            Ok(RedriveLimit { end_offsets, until: None })
        })
    }

    /// Like [`QueueHandle::redrive_within`], with only a time as the limit.
    #[inline(never)]
    pub fn redrive<'a>(
        &'a self,
        which: &'a Redriven,
        max: usize,
        until: Timestamp,
    ) -> Response<'a, usize> {
        let limit = RedriveLimit { end_offsets: Vec::new(), until: Some(until) };
        Box::pin(async move { self.redrive_within(which, max, &limit).await })
    }

    /// Moves up to `max` records out of this dead-letter queue, and returns their number.
    #[inline(never)]
    pub fn redrive_within<'a>(
        &'a self,
        which: &'a Redriven,
        max: usize,
        limit: &'a RedriveLimit,
    ) -> Response<'a, usize> {
        Box::pin(async move {
            self.authorize(Access::Work)?;
            let change =
                Change::new("RedriveQueue", "Queue", &self.queue().name, format!("{which:?}"));
            let holder = self.holder();
            let moved = async {
                // Records that stay remain leased until the end, so that they are not read again.
                let (mut moved, mut staying) = (0, Vec::new());
                while moved < max {
                    let lease_ms = Some(limits::HELD_LEASE.as_millis() as u64);
                    let records_max = (max - moved).min(RECORDS_PER_CALL_MAX);
                    let options = ReceiveOptions {
                        records_max,
                        lease_ms,
                        key_runs: true,
                        ..Default::default()
                    };
                    let deliveries = self.receive(options).await?;
                    if deliveries.is_empty() {
                        break;
                    }
                    let mut by_queue: BTreeMap<_, Vec<_>> = BTreeMap::new();
                    for QueueDelivery { receipt, record, enqueue_time_ms, .. } in deliveries {
                        let receipt = receipt.unwrap_or_default();
                        let record = record.unwrap_or_default();
                        let held = holder.hold(receipt, Vec::new());
                        let is_included =
                            limit.includes(receipt, enqueue_time_ms.or(record.time_ms));
                        match self.destination(which, &record).filter(|_| is_included) {
                            Some(queue) => by_queue.entry(queue).or_default().push((record, held)),
                            None => staying.push(held),
                        }
                    }
                    for (name, letters) in by_queue {
                        moved +=
                            self.queues.open(&name, Access::Send).await?.take_back(letters).await?;
                    }
                    holder.flush().await;
                }
                Ok(moved)
            };
            let moved = self.queues.session.audited([change], moved).await;
            holder.flush().await;
            moved.inspect(|moved| info!(queue = %self.queue().name, moved, "redrove dead letters"))
        })
    }

    fn destination(&self, which: &Redriven, letter: &Record) -> Option<QualifiedName> {
        let origin =
            text_header(letter, queue::DEAD_LETTER_QUEUE).map(|it| self.queue().name.sibling(it));
        match which {
            Redriven::From(only) => origin.filter(|origin| origin == only),
            Redriven::ToOrigins => origin,
            Redriven::To(queue) => Some(queue.clone()),
        }
    }

    /// Revives or copies dead letters into this queue, and acks them.
    async fn take_back(&self, letters: Vec<(Record, Held)>) -> Result<usize, Error> {
        let count = letters.len();
        let mut by_partition: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (record, held) in letters {
            let (partition, offset) = self.original_position(&record).unzip();
            by_partition.entry(partition).or_default().push((
                offset.unwrap_or_default(),
                record,
                held,
            ));
        }
        let (mut sends, mut copied) = (Vec::new(), Vec::new());
        let mut taken = Vec::new();
        for (partition, letters) in by_partition {
            let offsets = letters.iter().map(|(offset, ..)| *offset).collect();
            let digests = letters.iter().map(|(_, letter, _)| digest(letter)).collect();
            let revived = match partition.and_then(|partition| self.partition(partition).ok()) {
                Some(target) => {
                    target
                        .call(Operation::Revive(ReviveOperation { offsets, digests }))
                        .await?
                        .results
                }
                None => Vec::new(),
            };
            for (index, (_, record, held)) in letters.into_iter().enumerate() {
                if revived.get(index) == Some(&1) {
                    taken.push(held);
                } else {
                    let copy = || self.accept_headers(without_dead_letter_headers(record));
                    sends.push(self.enqueue(self.permit(Route::Direct), copy).await);
                    copied.push(held);
                }
            }
        }
        let mut result = Ok(count);
        for (sent, held) in join_all(sends).await.into_iter().zip(copied) {
            match sent {
                Ok(_) => taken.push(held),
                Err(error) => result = Err(error),
            }
        }
        let core = &self.target.core;
        let AfterRedrive(after_redrive) = core.runtime();
        after_redrive(core, &self.target.cluster, self.queue().topic).await;
        taken.into_iter().for_each(|held| held.settle(Action::Ack));
        result
    }

    /// The position of the original record, if the dead letter has this queue's id.
    fn original_position(&self, letter: &Record) -> Option<(u32, u64)> {
        number_header::<u64>(letter, queue::DEAD_LETTER_QUEUE_ID)
            .filter(|id| *id == self.queue().id.0)?;
        number_header(letter, queue::DEAD_LETTER_PARTITION)
            .zip(number_header(letter, queue::DEAD_LETTER_OFFSET))
    }
}

//! The share session of a connection: its partitions, and the records that it has acquired.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::share_acknowledge::AcknowledgementBatch;
use tidelog_proto::v1::Receipt;
use tidelog_queues::{Action, QueueHandle, SettleOutcome};
use tidelog_types::TopicId;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use crate::errors::read_code;
use crate::session_epoch::{CLOSE, OPEN};

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// A Kafka error code and its message.
pub(super) type Refusal = (i16, String);

/// A topic and a partition's index.
pub(super) type PartitionKey = (TopicId, i32);

/// Holds a connection's session between its requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionSlot(Arc<Mutex<Option<ShareSession>>>);

#[derive(Debug)]
pub(super) struct ShareSession {
    /// The group id and the member id.
    owner: (String, String),
    epoch: i32,
    pub(super) partitions: BTreeSet<PartitionKey>,
    acquired: BTreeMap<PartitionKey, Acquired>,
}

#[derive(Debug)]
struct Acquired {
    queue: QueueHandle,
    /// By offset, with the time when the lease was last granted or renewed.
    receipts: BTreeMap<i64, (Receipt, Instant)>,
}

impl SessionSlot {
    /// Takes the session that a request continues, or opens one. Return it with
    /// [`SessionSlot::put`].
    pub(super) fn take(
        &self,
        group: &str,
        member: &str,
        epoch: i32,
    ) -> Result<ShareSession, Refusal> {
        let (owner, mut slot) = ((group.to_owned(), member.to_owned()), self.0.locked());
        match slot.as_ref().filter(|session| session.owner == owner).map(|session| session.epoch) {
            _ if epoch == OPEN => {
                *slot = None;
                Ok(ShareSession {
                    owner,
                    epoch: 1,
                    partitions: BTreeSet::new(),
                    acquired: BTreeMap::new(),
                })
            }
            Some(expected) if epoch == expected || epoch == CLOSE => {
                let mut session = slot.take().expect("the session was just found");
                session.epoch = expected.checked_add(1).unwrap_or(1);
                Ok(session)
            }
            Some(expected) => Err((
                code::INVALID_SHARE_SESSION_EPOCH,
                format!("the epoch is {epoch}, expected {expected}"),
            )),
            None => Err((
                code::SHARE_SESSION_NOT_FOUND,
                "this connection has no share session".to_owned(),
            )),
        }
    }

    /// Keeps the session for the next request, unless `epoch` has closed it.
    pub(super) async fn put(&self, mut session: ShareSession, epoch: i32) {
        if epoch == CLOSE {
            return release(std::mem::take(&mut session.acquired)).await;
        }
        // A failover extends the locks, but a client that never acks must not fill the memory.
        for Acquired { queue, receipts } in session.acquired.values_mut() {
            let kept = 2 * Duration::from_millis(queue.queue().settings.lease_ms);
            receipts.retain(|_, (_, since)| since.elapsed() < kept);
        }
        session.acquired.retain(|_, acquired| !acquired.receipts.is_empty());
        *self.0.locked() = Some(session);
    }
}

impl ShareSession {
    pub(super) fn acquire(
        &mut self,
        key: PartitionKey,
        queue: &QueueHandle,
        receipts: impl Iterator<Item = Receipt>,
    ) {
        let acquired = self
            .acquired
            .entry(key)
            .or_insert_with(|| Acquired { queue: queue.clone(), receipts: BTreeMap::new() });
        acquired.queue = queue.clone();
        acquired
            .receipts
            .extend(receipts.map(|receipt| (receipt.offset, (receipt, Instant::now()))));
    }

    /// Checks a partition's acknowledgements, and returns a future that applies them.
    pub(super) fn acknowledge(
        &mut self,
        key: PartitionKey,
        queue: QueueHandle,
        batches: &[AcknowledgementBatch],
    ) -> impl Future<Output = Result<(), Refusal>> + use<> {
        let mut none = BTreeMap::new();
        let receipts =
            self.acquired.get_mut(&key).map_or(&mut none, |acquired| &mut acquired.receipts);
        let settlements = settlements(receipts, batches, queue.queue().settings.lease_ms);
        for (receipt, action) in settlements.iter().flatten() {
            match action {
                Action::Renew { .. } => receipts.insert(receipt.offset, (*receipt, Instant::now())),
                _ => receipts.remove(&receipt.offset),
            };
        }
        async move {
            let outcomes = queue
                .settle(&settlements?)
                .await
                .map_err(|error| (read_code(&error), error.message))?;
            if outcomes.contains(&SettleOutcome::LeaseLost) { Err(not_acquired()) } else { Ok(()) }
        }
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        if let (false, Ok(runtime)) =
            (self.acquired.is_empty(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(release(std::mem::take(&mut self.acquired)));
        }
    }
}

/// If this fails, the leases time out.
async fn release(acquired: BTreeMap<PartitionKey, Acquired>) {
    for Acquired { queue, receipts } in acquired.into_values() {
        let settlements: Vec<_> =
            receipts.into_values().map(|(it, _)| (it, retry("the share session ended"))).collect();
        drop(queue.settle(&settlements).await);
    }
}

fn settlements(
    receipts: &BTreeMap<i64, (Receipt, Instant)>,
    batches: &[AcknowledgementBatch],
    lease_ms: u64,
) -> Result<Vec<(Receipt, Action)>, Refusal> {
    let invalid =
        |problem: &str| (code::INVALID_REQUEST, format!("invalid acknowledgement: {problem}"));
    let (mut settlements, mut previous) = (Vec::new(), -1);
    for &AcknowledgementBatch { first_offset: first, last_offset: last, ref acknowledge_types } in
        batches
    {
        if first <= previous || last < first {
            return Err(invalid("the offsets must ascend"));
        } else if acknowledge_types.len() != 1
            && acknowledge_types.len() as u64 != last.abs_diff(first) + 1
        {
            return Err(invalid("it must have one type, or one for each offset"));
        }
        previous = last;
        // The loop ends at the first offset that is not acquired, however long the range is.
        for (offset, kind) in (first..=last).zip(acknowledge_types.iter().cycle()) {
            let action = match *kind {
                GAP if acknowledge_types.len() == 1 => break,
                GAP => continue,
                ACCEPT => Action::Ack,
                RELEASE => retry("the consumer released the record"),
                REJECT => Action::Reject { error: "the consumer rejected the record".to_owned() },
                RENEW => Action::Renew { lease_ms },
                _ => return Err(invalid("unknown type")),
            };
            settlements.push((receipts.get(&offset).ok_or_else(not_acquired)?.0, action));
        }
    }
    Ok(settlements)
}

fn retry(error: &str) -> Action {
    Action::Retry { delay_ms: Some(0), error: error.to_owned() }
}

fn not_acquired() -> Refusal {
    (
        code::INVALID_RECORD_STATE,
        "a record is not acquired by this member, or its lock has expired".to_owned(),
    )
}

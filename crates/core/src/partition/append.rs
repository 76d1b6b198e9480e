//! Proposes batches and markers on a partition's leader, and waits for their quorum.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::Appended;
use tidelog_raft::{Partition, PendingAppend, ProposeError};
use tidelog_types::batch::{Batch, Info, TimestampType};
use tidelog_types::transaction::{Marker, TransactionNumber};
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Term, Timestamp, failpoint};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::errors::append_error;
use super::{Reserved, Writer, fresh_view, propose_error};
use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;
use crate::{Core, Error, Limit};

/// The longest that an ack is delayed to enforce `limits.partition_rate_max`. A batch whose ack
/// would have to wait longer is rejected. Rejecting keeps the rate limit effective however many
/// producers there are, and limits how long delayed acks can hold up a broker shutdown.
const ACK_DELAY_MAX: Duration = Duration::from_secs(1);

/// The acknowledgement of a batch.
#[derive(Clone, Debug)]
pub struct Ack {
    /// Where and when the batch was appended.
    pub appended: Appended,
    /// The timestamp that the broker gave the records, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<Timestamp>,
}

/// A batch that is queued at its partition and waits to be committed.
pub(crate) struct QueuedBatch {
    cluster: Arc<Cluster>,
    replica: Arc<Replica>,
    /// The term in which this broker led when it accepted the batch.
    term: Term,
    pending: PendingAppend,
    info: Info,
    records: u32,
    timestamp_type: TimestampType,
    queued_at: Instant,
    deadline: Instant,
    /// When the ack may be sent, if the partition is over its rate limit.
    ack_at: Option<Instant>,
}

impl QueuedBatch {
    /// Queues a validated batch at its partition. The order of the calls is the order in the log.
    /// `number` is the transaction that the batch may open.
    pub(crate) fn enqueue(
        core: &Core,
        reserved: Reserved,
        batch: Batch,
        number: Option<TransactionNumber>,
    ) -> Result<Self, Error> {
        let Reserved {
            cluster,
            replica,
            term,
            memory,
            deadline,
            base_offset,
            first_sequence,
            rules,
            writer,
            ..
        } = reserved;
        assert!(rules.is_transactional || number.is_none(), "only a transaction has a number");
        let partition = replica.partition().ok_or_else(|| cluster.not_leader(replica.group))?;
        let timestamp_type = batch.view().timestamp_type();
        let info = batch.info();
        let records = batch.view().records_held();
        let ack_at = apply_rate_limit(core, &replica, info.bytes as usize);
        let ack_at = ack_at.inspect_err(|_| core.counters.produce_throttled.add(1))?;
        let memory = memory.finish(info.bytes as usize);
        let pending = match (writer, base_offset) {
            (Writer::Mirror(revision), _) => partition.enqueue_mirrored(revision, batch, memory),
            _ if rules.is_transactional => {
                partition.enqueue_transactional(batch, number, first_sequence, memory)
            }
            (_, Some(base_offset)) => {
                partition.enqueue_at(base_offset, batch.into_bytes(), info, memory)
            }
            (_, None) => {
                let info = batch.info();
                partition.enqueue(batch.into_bytes(), info, first_sequence, memory)
            }
        };
        let pending = pending.map_err(|err| propose_error(core, &cluster, replica.group, &err))?;
        let queued_at = Instant::now();
        Ok(Self {
            cluster,
            replica,
            term,
            pending,
            info,
            records,
            timestamp_type,
            queued_at,
            deadline,
            ack_at,
        })
    }

    /// Waits until the batch is committed, fails or reaches its deadline.
    pub(crate) async fn outcome(self, core: &Core) -> Result<Ack, Error> {
        let Self {
            cluster,
            replica,
            term,
            pending,
            info,
            records,
            timestamp_type,
            queued_at,
            deadline,
            ack_at,
        } = self;
        let outcome = timeout_at(deadline, pending).await;
        core.counters.produce_times.record(queued_at.elapsed());
        let timed_out = |_| {
            let message = format!(
                "timed out waiting for a quorum of {}/{} to write the batch",
                replica.topic, replica.group.partition
            );
            Error::new(ErrorCode::RequestTimedOut, message)
        };
        let outcome = outcome.map_err(timed_out)?;
        if let Err(
            ProposeError::Rejected(ErrorCode::UnknownProducerId)
            | ProposeError::Sequence { code: ErrorCode::OutOfOrderSequence, .. },
        ) = outcome
        {
            // Confirm leadership before reporting a sequence error: a deposed leader may lack
            // acknowledged batches, so its error could be false. The future is boxed because this
            // case is rare, and it would otherwise enlarge the future of every batch.
            let confirmed = Box::pin(confirm(core, &cluster, &replica, term));
            timeout_at(deadline, confirmed).await.map_err(timed_out)??;
        }
        let appended =
            outcome.map_err(|err| append_error(core, &cluster, &replica, &info, &err))?;
        let counters = &core.counters;
        counters.produce_batches.add(1);
        counters.produce_records.add(records.into());
        counters.produce_bytes.add(info.bytes.into());
        replica.traffic.produced_bytes.add(info.bytes.into());
        let partition = replica.partition();
        let log_start = partition.map(|one| one.watch_watermarks().borrow().progress.log_start);
        let term = replica.leadership().map(|leadership| leadership.term);
        if let Some(ack_at) = ack_at {
            // Delay by at most half the timeout, so that the ack arrives before the producer gives
            // up.
            sleep_until(ack_at.min(queued_at + deadline.duration_since(queued_at) / 2)).await;
        }
        failpoint!("answer", "produce", Before);
        // A duplicate batch was not appended again, so report when the original batch was appended.
        // That time is close to the `LogAppendTime` timestamp in the original records.
        let stamped = if appended.duplicate { appended.append_time } else { info.max_timestamp };
        let log_append_time = (timestamp_type == TimestampType::LogAppend).then_some(stamped);
        let appended = Appended {
            base_offset: appended.base_offset.to_wire(),
            append_time_ms: appended.append_time.0,
            log_start: log_start.unwrap_or_default().to_wire(),
            duplicate: appended.duplicate,
            leader_epoch: term.unwrap_or_default().to_leader_epoch(),
        };
        Ok(Ack { appended, log_append_time })
    }
}

/// Appends a batch whose contents are checked, outside any transaction. Returns its base offset.
pub(crate) async fn append(
    core: &Core,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    batch: Bytes,
    writer: Writer,
    deadline: Instant,
) -> Result<Offset, Error> {
    let reserved = Reserved::new(
        core,
        core.client_memory().account(),
        Arc::clone(cluster),
        group,
        batch,
        writer,
        deadline,
    )?;
    let expected = reserved.base_offset;
    let batch = reserved.validate(core).await?;
    let ack = QueuedBatch::enqueue(core, reserved, batch, None)?.outcome(core).await?;
    let base = Offset(ack.appended.base_offset.unsigned_abs());
    assert!(expected.is_none_or(|at| at == base), "a batch is written only at its expected offset");
    Ok(base)
}

/// Ends a transaction in a partition that this broker leads.
pub(crate) async fn append_marker(
    cluster: &Cluster,
    partition: &Partition,
    marker: Marker,
) -> Result<(), ProposeError> {
    partition.append_marker(marker, cluster.node.now()).await
}

/// Confirms with a quorum that this broker is still the leader in `term`.
async fn confirm(
    core: &Core,
    cluster: &Cluster,
    replica: &Replica,
    term: Term,
) -> Result<(), Error> {
    let deposed = || cluster.not_leader(replica.group);
    let partition = replica.partition().ok_or_else(deposed)?;
    fresh_view(core, cluster, partition).await?;
    if replica.leadership().is_some_and(|now| now.term == term) { Ok(()) } else { Err(deposed()) }
}

/// Counts a batch against its partition's rate limit, and returns when its ack may be sent. The
/// batch itself is written at once: the delayed ack slows down the producer's next batches.
fn apply_rate_limit(
    core: &Core,
    replica: &Replica,
    bytes: usize,
) -> Result<Option<Instant>, Error> {
    let Some(throttle) = &replica.throttle else { return Ok(None) };
    let (now, free_at) = (Instant::now(), throttle.free_at());
    if free_at > now + ACK_DELAY_MAX {
        return Err(core.limits.refuse_with(
            Limit::PartitionRate,
            "the partition's produce rate exceeds limits.partition_rate_max: retry later",
        ));
    }
    throttle.take(bytes, now);
    Ok((free_at > now).then_some(free_at))
}

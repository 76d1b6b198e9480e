//! The write path: appends record batches to the partitions that this broker leads.
//!
//! A batch is admitted (`admission`), queued at its partition in arrival order (`order`), and
//! acknowledged once a quorum has written it. Its bytes are not copied unless its header must be
//! corrected.

mod admission;
mod errors;
mod order;
pub(crate) mod records;
mod transaction;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use tidelog_proto::v1::{Appended, Error, InitProducerRequest, InitProducerResponse};
use tidelog_raft::{PendingAppend, ProposeError};
use tidelog_types::batch::{Info, TimestampType};
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, Offset, ProducerEpoch, RaftGroupId, Term, Timestamp, failpoint};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout_at};

pub(crate) use self::admission::Writer;
use self::admission::{Prepared, Reserved};
use self::errors::append_error;
pub(crate) use self::errors::invalid_batch;
pub(crate) use self::errors::propose_error;
use self::order::{Admitted, Validations};
pub use self::transaction::InTransaction;
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;
use crate::partition::position::fresh_view;
use crate::request::{PartitionRef, exhausted, invalid, time};
use crate::security::quotas::RECHECK_INTERVAL;
use crate::{Session, limits};

/// The longest that an ack is delayed to enforce `limits.partition_rate_max`. A batch whose ack
/// would have to wait longer is rejected. Rejecting keeps the rate limit effective however many
/// producers there are, and limits how long delayed acks can hold up a broker shutdown.
const ACK_DELAY_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// Appends the batches of one producer connection to the partitions that this broker leads, in the
/// order of the calls.
#[derive(Debug)]
pub struct Appender {
    session: Session,
    validations: Validations,
    /// Expires when the caller may be within its quota again.
    quota_timer: Option<Pin<Box<Sleep>>>,
}

impl Session {
    /// Creates an [`Appender`].
    #[must_use]
    pub fn appender(&self) -> Appender {
        Appender { session: self.clone(), validations: Validations::default(), quota_timer: None }
    }

    /// The log start offset of the local replica of a partition that the caller may write to.
    #[must_use]
    pub fn log_start(&self, at: PartitionRef<'_>) -> Option<Offset> {
        self.is_allowed(Operation::Write, Resource::Topic(at.topic)).then_some(())?;
        let cluster = self.core.running()?;
        let replica =
            cluster.hosted.find(cluster.find(at.topic, at.partition, at.topic_id).ok()?)?;
        Some(replica.partition()?.watermarks().progress.log_start)
    }
}

impl Appender {
    /// Returns `Ready` when the connection may submit another batch. It may not while too many of
    /// its batches are waiting for validation, or while the caller is above its quota.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(timer) = &mut self.quota_timer {
                ready!(timer.poll_unpin(cx));
            }
            let delay = self.session.quota_delay(QuotaKey::ProduceRate).min(RECHECK_INTERVAL);
            self.quota_timer = (!delay.is_zero()).then(|| Box::pin(sleep(delay)));
            if delay.is_zero() {
                break;
            }
        }
        self.validations.poll_ready(cx)
    }

    /// Queues a record batch at once, and returns a future for its acknowledgement. A `timeout_ms`
    /// of 0 selects the default.
    pub fn append(
        &mut self,
        at: PartitionRef<'_>,
        batch: Bytes,
        transaction: Option<InTransaction<'_>>,
        timeout_ms: u32,
    ) -> impl Future<Output = Result<Appended, Error>> + Send + use<> {
        let admitted = self.admit(at, batch, transaction, timeout_ms);
        acknowledge(self.session.clone(), admitted).map_ok(|ack| ack.appended)
    }

    /// Waits until the caller is within its quota, which [`Appender::append_when_ready`] only
    /// charges.
    ///
    /// # Errors
    /// If that would take beyond `deadline`.
    pub async fn wait_for_quota(&mut self, deadline: Instant) -> Result<(), Error> {
        self.session.wait_for_quota(QuotaKey::ProduceRate, deadline).await
    }

    /// Like [`Appender::append`], but retries until `deadline` while a memory or queue limit
    /// rejects the batch. Once the batch is queued or has failed, returns a future for its
    /// acknowledgement.
    pub async fn append_when_ready(
        &mut self,
        at: PartitionRef<'_>,
        batch: Bytes,
        transaction: Option<InTransaction<'_>>,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Ack, Error>> {
        let mut backoff = limits::Backoff::default();
        loop {
            std::future::poll_fn(|cx| self.validations.poll_ready(cx)).await;
            let left = deadline.saturating_duration_since(Instant::now()).min(limits::TIMEOUT_MAX);
            let admitted =
                self.admit(at, batch.clone(), transaction, (left.as_millis() as u32).max(1));
            let is_limited = matches!(&admitted, Err(Rejected::Because(error)) if error.error_code() == Ok(ErrorCode::ResourceExhausted));
            if !is_limited || !backoff.wait(deadline).await {
                return acknowledge(self.session.clone(), admitted).boxed();
            }
        }
    }

    fn admit(
        &mut self,
        at: PartitionRef<'_>,
        batch: Bytes,
        transaction: Option<InTransaction<'_>>,
        timeout_ms: u32,
    ) -> Result<Admitted, Rejected> {
        let session = &self.session;
        let deadline = Instant::now() + deadline(timeout_ms)?;
        session.authorize(Operation::Write, Resource::Topic(at.topic))?;
        let cluster = session.core.cluster()?;
        let Ok(group) = cluster.find(at.topic, at.partition, at.topic_id) else {
            let (topic, topic_id) = (at.topic.into(), at.topic_id.into());
            return Err(Rejected::Unknown { cluster, topic, partition: at.partition, topic_id });
        };
        let bytes = batch.len();
        let writer = Writer::Producer(transaction);
        let reserved = Reserved::new(session, cluster, group, batch, writer, deadline)?;
        let admitted = self.validations.admit(session, reserved)?;
        session.charge(QuotaKey::ProduceRate, bytes);
        Ok(admitted)
    }
}

/// Waits for the result of a batch, and counts its error.
async fn acknowledge(session: Session, admitted: Result<Admitted, Rejected>) -> Result<Ack, Error> {
    let acked = match admitted {
        Ok(admitted) => match admitted.queued().await {
            Ok(queued) => queued.outcome(&session).await,
            Err(error) => Err(error),
        },
        Err(rejected) => Err(rejected.into_error(&session).await),
    };
    acked.map_err(|error| {
        session.core.counters.produce_errors.count(error.code);
        session.locate(error)
    })
}

/// The acknowledgement of a batch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Ack {
    /// Where and when the batch was appended.
    pub appended: Appended,
    /// The timestamp that the broker gave the records, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<Timestamp>,
}

/// A batch that is queued at its partition and waits to be committed.
struct QueuedBatch {
    cluster: Arc<Cluster>,
    replica: Arc<Replica>,
    /// The term in which this broker led when it accepted the batch.
    term: Term,
    pending: PendingAppend,
    info: Info,
    timestamp_type: TimestampType,
    queued_at: Instant,
    deadline: Instant,
    /// When the ack may be sent, if the partition is over its rate limit.
    ack_at: Option<Instant>,
}

/// Why a batch was not admitted.
enum Rejected {
    /// The batch is rejected with this error. Refreshing the metadata would not change that.
    Because(Error),
    /// This broker does not know the partition, but another broker may have just created it.
    Unknown { cluster: Arc<Cluster>, topic: Box<str>, partition: u32, topic_id: Box<str> },
}

impl From<Error> for Rejected {
    fn from(error: Error) -> Self {
        Self::Because(error)
    }
}

impl Rejected {
    /// Returns the error for the producer. For an unknown partition, first refreshes the metadata,
    /// and tells the producer to retry if the partition is then known.
    async fn into_error(self, session: &Session) -> Error {
        let (cluster, topic, partition, topic_id) = match self {
            Self::Because(error) => return error,
            Self::Unknown { cluster, topic, partition, topic_id } => {
                (cluster, topic, partition, topic_id)
            }
        };
        // If the controller is unreachable, the local metadata is the best that this broker has.
        let _ = cluster.catch_up(Instant::now() + limits::RETRY_AFTER * 10).await;
        cluster.find(&topic, partition, &topic_id).err().unwrap_or_else(|| {
            let message = format!(
                "broker {} had outdated topic metadata and has refreshed it: send the batch again",
                session.core.config.broker().0
            );
            Error::new(ErrorCode::LeaderNotAvailable, message)
        })
    }
}

/// Validates the `timeout_ms` of a produce request.
pub(crate) fn deadline(timeout_ms: u32) -> Result<std::time::Duration, Error> {
    time(timeout_ms, limits::PRODUCE_TIMEOUT_DEFAULT, limits::TIMEOUT_MAX, "timeout_ms")
}

/// Validates one batch and appends it to a partition that this broker leads.
pub(crate) async fn append(
    session: &Session,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    batch: Bytes,
    transaction: Option<InTransaction<'_>>,
    deadline: Instant,
) -> Result<Appended, Error> {
    append_as(session, cluster, group, batch, Writer::Producer(transaction), deadline).await
}

/// Like [`append`], for any kind of writer.
pub(crate) async fn append_as(
    session: &Session,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    batch: Bytes,
    writer: Writer<'_>,
    deadline: Instant,
) -> Result<Appended, Error> {
    let reserved = Reserved::new(session, Arc::clone(cluster), group, batch, writer, deadline)?;
    let batch = reserved.prepare(session).await?;
    Ok(QueuedBatch::enqueue(session, reserved, batch)?.outcome(session).await?.appended)
}

/// Counts a batch against its partition's rate limit, and returns when its ack may be sent. The
/// batch itself is written at once: the delayed ack slows down the producer's next batches.
fn apply_rate_limit(replica: &Replica, bytes: usize) -> Result<Option<Instant>, Error> {
    let Some(throttle) = &replica.throttle else { return Ok(None) };
    let (now, free_at) = (Instant::now(), throttle.free_at());
    if free_at > now + ACK_DELAY_MAX {
        return Err(exhausted(
            "the partition's produce rate exceeds limits.partition_rate_max: retry later",
        ));
    }
    throttle.take(bytes, now);
    Ok((free_at > now).then_some(free_at))
}

impl QueuedBatch {
    /// Queues a validated batch at its partition. The order of the calls is the order in the log.
    fn enqueue(session: &Session, reserved: Reserved, prepared: Prepared) -> Result<Self, Error> {
        let Reserved { cluster, replica, term, memory, deadline, transaction, base_offset, .. } =
            reserved;
        let Prepared { batch, number } = prepared;
        let partition = replica.partition().ok_or_else(|| cluster.not_leader(replica.group))?;
        let timestamp_type = batch.view().timestamp_type();
        let (info, batch) = (batch.info(), batch.into_bytes());
        let ack_at = apply_rate_limit(&replica, batch.len());
        let ack_at = ack_at.inspect_err(|_| session.core.counters.produce_throttled.add(1))?;
        let pending = match (transaction, base_offset) {
            (Some(_), _) => partition.enqueue_transactional(batch, info, number, memory),
            (None, Some(base_offset)) => partition.enqueue_at(base_offset, batch, info, memory),
            (None, None) => partition.enqueue(batch, info, memory),
        };
        let pending =
            pending.map_err(|err| propose_error(session, &cluster, replica.group, &err))?;
        let queued_at = Instant::now();
        Ok(Self {
            cluster,
            replica,
            term,
            pending,
            info,
            timestamp_type,
            queued_at,
            deadline,
            ack_at,
        })
    }

    /// Waits until the batch is committed, fails or reaches its deadline.
    async fn outcome(self, session: &Session) -> Result<Ack, Error> {
        let Self {
            cluster,
            replica,
            term,
            pending,
            info,
            timestamp_type,
            queued_at,
            deadline,
            ack_at,
        } = self;
        let outcome = timeout_at(deadline, pending).await;
        session.core.counters.produce_times.record(queued_at.elapsed());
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
            let confirmed = Box::pin(confirm(session, &cluster, &replica, term));
            timeout_at(deadline, confirmed).await.map_err(timed_out)??;
        }
        let appended =
            outcome.map_err(|err| append_error(session, &cluster, &replica, &info, &err))?;
        let counters = &session.core.counters;
        counters.produce_batches.add(1);
        counters.produce_records.add(info.count.into());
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

/// Confirms with a quorum that this broker is still the leader in `term`.
async fn confirm(
    session: &Session,
    cluster: &Cluster,
    replica: &Replica,
    term: Term,
) -> Result<(), Error> {
    let deposed = || cluster.not_leader(replica.group);
    let partition = replica.partition().ok_or_else(deposed)?;
    fresh_view(session, cluster, partition).await?;
    if replica.leadership().is_some_and(|now| now.term == term) { Ok(()) } else { Err(deposed()) }
}

/// Bumps the epoch of the given producer id. Allocates a new id if none is given or its epochs are
/// exhausted.
pub(crate) async fn init_producer(
    session: &Session,
    request: InitProducerRequest,
) -> Result<InitProducerResponse, Error> {
    session.authorize(Operation::Write, Resource::Cluster)?;
    let cluster = session.core.cluster()?;
    if let Some(held) = request.held {
        let malformed = || invalid(format!("invalid producer id or epoch: {held:?}"));
        let (id, epoch) = held.parts().ok_or_else(malformed)?;
        if let Some(epoch) = epoch.0.checked_add(1) {
            return Ok(InitProducerResponse { identity: Some((id, ProducerEpoch(epoch)).into()) });
        }
    }
    let id = cluster.producer_ids.take(&cluster, &*session.core.env.node.entropy).await?;
    Ok(InitProducerResponse { identity: Some((id, ProducerEpoch(0)).into()) })
}

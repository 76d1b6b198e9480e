//! The write path: appends record batches to the partitions that this broker leads.
//!
//! A batch is admitted (`admission`), queued at its partition in arrival order (`order`), and
//! acknowledged once a quorum has written it. Its bytes are not copied unless its header must be
//! corrected, or its topic wants another codec. `records` encodes batches for the clients that cannot, and works on any broker.

mod admission;
mod order;
pub(crate) mod records;
mod transaction;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use tidelog_proto::v1::{Appended, Error, InitProducerRequest, InitProducerResponse};
use tidelog_state::partition::FirstSequence;
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, Offset, ProducerEpoch};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, Sleep, sleep};

use self::admission::Admission;
use self::order::{Admitted, Validations};
pub use self::transaction::InTransaction;
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::route::LeaderCall;
use crate::partition::{self, Ack, AppendError};
use crate::request::{PartitionRef, invalid, time};
use crate::security::quotas::RECHECK_INTERVAL;
use crate::{Session, limits};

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
        Appender { session: self.clone(), validations: Validations::new(), quota_timer: None }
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
        let admitted = self.admit(at, batch, transaction, FirstSequence::Zero, timeout_ms);
        acknowledge(self.session.clone(), admitted).map_ok(|ack| ack.appended).err_into()
    }

    /// Waits until the caller is within its quota, which [`Appender::append_when_ready`]
    /// only charges.
    ///
    /// # Errors
    /// If that would take beyond `deadline`.
    pub async fn wait_for_quota(&mut self, deadline: Instant) -> Result<(), Error> {
        self.session.wait_for_quota(QuotaKey::ProduceRate, deadline).await
    }

    /// Like [`Appender::append`], but retries until `deadline` while a memory or queue limit
    /// rejects the batch. Once the batch is queued or has failed, returns a future for its
    /// acknowledgement. The error names any invalid records. A producer that the partition does not
    /// know may begin at `start`.
    pub async fn append_when_ready(
        &mut self,
        at: PartitionRef<'_>,
        batch: Bytes,
        transaction: Option<InTransaction<'_>>,
        start: FirstSequence,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Ack, AppendError>> {
        let mut backoff = limits::Backoff::default();
        loop {
            // One request can have thousands of batches, which this task may have to decompress.
            consume_budget().await;
            std::future::poll_fn(|cx| self.validations.poll_ready(cx)).await;
            let left = deadline.saturating_duration_since(Instant::now()).min(limits::TIMEOUT_MAX);
            let admitted =
                self.admit(at, batch.clone(), transaction, start, (left.as_millis() as u32).max(1));
            let is_limited = matches!(&admitted, Err(Rejected::Because(failed)) if failed.error.error_code() == Ok(ErrorCode::ResourceExhausted));
            if !is_limited || !backoff.wait(deadline).await {
                return acknowledge(self.session.clone(), admitted).boxed();
            }
        }
    }

    /// Whether this broker leads the partition, and does not know the producer there.
    pub async fn is_unknown(
        &self,
        at: PartitionRef<'_>,
        producer: tidelog_types::ProducerId,
    ) -> bool {
        let led = || {
            self.session.is_allowed(Operation::Write, Resource::Topic(at.topic)).then_some(())?;
            let cluster = self.session.core.cluster().ok()?;
            let group = cluster.find(at.topic, at.partition, at.topic_id).ok()?;
            crate::partition::led_partition(&cluster, group).ok()
        };
        let Some(partition) = led() else { return false };
        partition.knows(producer).boxed().await == Some(false)
    }

    fn admit(
        &mut self,
        at: PartitionRef<'_>,
        batch: Bytes,
        transaction: Option<InTransaction<'_>>,
        start: FirstSequence,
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
        let mut admission = Admission::new(session, cluster, group, batch, transaction, deadline)?;
        admission.reserved.first_sequence = start;
        let admitted = self.validations.admit(session, admission).map_err(Rejected::Because)?;
        session.charge(QuotaKey::ProduceRate, bytes);
        Ok(admitted)
    }
}

/// Waits for the result of a batch, and counts its error.
async fn acknowledge(
    session: Session,
    admitted: Result<Admitted, Rejected>,
) -> Result<Ack, AppendError> {
    let acked = match admitted {
        Ok(admitted) => match admitted.queued().await {
            Ok(queued) => queued.outcome(&session.core).await.map_err(AppendError::from),
            Err(failed) => Err(failed),
        },
        Err(rejected) => Err(rejected.into_error(&session).await),
    };
    acked.map_err(|mut failed| {
        session.core.counters.produce_errors.count(failed.error.code);
        failed.error = session.locate(failed.error);
        failed
    })
}

/// Why a batch was not admitted.
enum Rejected {
    /// The batch is rejected with this error. Refreshing the metadata would not change that.
    Because(AppendError),
    /// This broker does not know the partition, but another broker may have just created it.
    Unknown { cluster: Arc<Cluster>, topic: Box<str>, partition: u32, topic_id: Box<str> },
}

impl From<Error> for Rejected {
    fn from(error: Error) -> Self {
        Self::Because(error.into())
    }
}

impl Rejected {
    /// Returns the error for the producer. For an unknown partition, first refreshes the metadata,
    /// and tells the producer to retry if the partition is then known.
    async fn into_error(self, session: &Session) -> AppendError {
        let (cluster, topic, partition, topic_id) = match self {
            Self::Because(failed) => return failed,
            Self::Unknown { cluster, topic, partition, topic_id } => {
                (cluster, topic, partition, topic_id)
            }
        };
        // If the controller is unreachable, the local metadata is the best that this broker has.
        let _ = cluster.catch_up(Instant::now() + limits::RETRY_AFTER * 10).await;
        let error = cluster.find(&topic, partition, &topic_id).err().unwrap_or_else(|| {
            let message = format!(
                "broker {} had outdated topic metadata and has refreshed it: send the batch again",
                session.core.config.broker().0
            );
            Error::new(ErrorCode::LeaderNotAvailable, message)
        });
        error.into()
    }
}

/// Validates the `timeout_ms` of a produce request.
pub(crate) fn deadline(timeout_ms: u32) -> Result<std::time::Duration, Error> {
    time(timeout_ms, limits::PRODUCE_TIMEOUT_DEFAULT, limits::TIMEOUT_MAX, "timeout_ms")
}

/// Writes a batch that this broker has built, through whichever broker leads the partition. Returns
/// the offset of its first record. The caller has a [`Permit`](crate::security::permit::Permit).
pub async fn write(
    session: &Session,
    call: LeaderCall<'_>,
    batch: &Bytes,
    transaction: Option<InTransaction<'_>>,
) -> Result<i64, Error> {
    let local = || async {
        let cluster = session.core.cluster()?;
        let admission = Admission::new(
            session,
            cluster,
            call.group,
            batch.clone(),
            transaction,
            call.deadline,
        )?;
        let prepared = admission.prepare(session).await?;
        let ack = admission.enqueue(session, prepared)?.outcome(&session.core).await?;
        Ok(ack.appended.base_offset)
    };
    partition::write(call, batch, transaction.map_or("", |transaction| transaction.id), local).await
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

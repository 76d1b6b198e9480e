//! Counts the records that a risk affects. What cannot be counted in time is assumed to be affected.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use tidelog_core::Session;
use tidelog_core::features::Internals;
use tidelog_core::topics::risks::AtRisk;
use tidelog_proto::v1::list_offsets_result::Result as Listed;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    ChangeRisk, ListOffsetsItem, ListOffsetsRequest, OffsetBound, OffsetSpec, QueuePartition,
    RetentionLimits,
};
use tidelog_queues::{Access, QualifiedName, QueueAccess};
use tidelog_types::{Timestamp, TopicId, plural};
use tokio::time::{Instant, timeout_at};

use crate::Finding;

/// The time for all counts together. Clients wait 10 s for one broker.
const TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENCY: usize = 16;

/// A message that would expire this soon counts as affected, because an operator could not react in time.
const EXPIRY_HORIZON_MS: i64 = 60 * 60 * 1_000;

/// A record that retention would delete this soon counts as deleted at once.
const RETENTION_HORIZON_MS: i64 = 60 * 1_000;

/// What to count for a risk.
#[derive(Debug)]
pub(crate) enum Count {
    /// Records of a topic that a change to its configs affects.
    Topic(AtRisk),
    /// All records of a topic, which its first queue gets. Without any, there is no risk.
    Backlog(TopicId),
    /// The unfinished messages of a queue that will be deleted, while its topic stays.
    Unfinished(QualifiedName),
    /// The messages that leave a queue. If there are none, only a limit that drops later ones is a risk.
    Messages { queue: QualifiedName, messages: Messages, is_dropped: bool },
}

/// Which of a queue's current messages a new setting removes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Messages {
    None,
    BeyondLength(u64),
    BeyondBytes(u64),
    /// With this TTL in milliseconds.
    Expiring(u64),
    Dying,
}

pub(crate) async fn complete(session: &Session, findings: Vec<Finding>) -> Vec<ChangeRisk> {
    let deadline = Instant::now() + TIMEOUT;
    let counts = Vec::from_iter(
        findings.into_iter().map(|finding| complete_one(session, finding, deadline).boxed()),
    );
    let risks: Vec<_> = stream::iter(counts).buffered(CONCURRENCY).collect().await;
    risks.into_iter().flatten().collect()
}

async fn complete_one(
    session: &Session,
    Finding { mut risk, count }: Finding,
    deadline: Instant,
) -> Option<ChangeRisk> {
    let Some(count) = count else { return Some(risk) };
    if Instant::now() < deadline {
        risk.records = timeout_at(deadline, count.run(session).boxed()).await.ok().flatten();
    }
    let affects_some = risk.records != Some(0);
    match count {
        Count::Messages { is_dropped: false, .. } | Count::Backlog(_) if !affects_some => {
            return None;
        }
        _ => risk.needs_consent = affects_some,
    }
    risk.message += &match risk.records {
        None => " (not counted in time)".to_owned(),
        Some(0) => " (none now)".to_owned(),
        Some(records) => format!(" (up to {} now)", plural(records, "record")),
    };
    Some(risk)
}

impl Count {
    async fn run(&self, session: &Session) -> Option<u64> {
        let now = session.core.now();
        match self {
            Self::Topic(AtRisk::Records(topic)) | Self::Backlog(topic) => {
                records_before(session, *topic, Spec::Bound(OffsetBound::Latest.into())).await
            }
            Self::Topic(AtRisk::OlderThan(topic, age)) => {
                let oldest = Timestamp(now.0 + RETENTION_HORIZON_MS).saturating_sub(*age);
                let limits = RetentionLimits { appended_before_ms: Some(oldest.0), bytes: None };
                records_before(session, *topic, Spec::Retention(limits)).await
            }
            Self::Topic(AtRisk::BeyondSize(topic, bytes)) => {
                let limits = RetentionLimits { appended_before_ms: None, bytes: Some(*bytes) };
                records_before(session, *topic, Spec::Retention(limits)).await
            }
            Self::Unfinished(queue) => {
                let partitions = progress(session, queue).await?;
                Some(
                    partitions
                        .iter()
                        .map(|partition| {
                            partition.ready + partition.leased + partition.delayed + partition.dying
                        })
                        .sum(),
                )
            }
            Self::Messages { messages: Messages::None, .. } => Some(0),
            Self::Messages { queue, messages, .. } => Some(
                progress(session, queue)
                    .await?
                    .iter()
                    .map(|partition| messages.count(partition, now))
                    .sum(),
            ),
        }
    }
}

impl Messages {
    fn count(self, partition: &QueuePartition, now: Timestamp) -> u64 {
        let expires_soon = |ttl_ms| {
            partition.oldest_time_ms.unwrap_or(now.0).saturating_add_unsigned(ttl_ms)
                <= now.0 + EXPIRY_HORIZON_MS
        };
        match self {
            Self::BeyondLength(max) => partition.ready.saturating_sub(max),
            Self::BeyondBytes(max) if partition.ready_bytes_min.is_none_or(|bytes| bytes > max) => {
                partition.ready
            }
            Self::Expiring(ttl_ms) if expires_soon(ttl_ms) => partition.ready,
            Self::Dying => partition.dying,
            Self::None | Self::BeyondBytes(_) | Self::Expiring(_) => 0,
        }
    }
}

async fn progress(session: &Session, queue: &QualifiedName) -> Option<Vec<QueuePartition>> {
    session.queues().open(queue, Access::Describe).await.ok()?.progress(false).await.ok()
}

async fn records_before(session: &Session, topic: TopicId, end: Spec) -> Option<u64> {
    let starts = sum_of_offsets(session, topic, Spec::Bound(OffsetBound::Earliest.into())).await?;
    Some(sum_of_offsets(session, topic, end).await?.saturating_sub(starts))
}

async fn sum_of_offsets(session: &Session, topic: TopicId, spec: Spec) -> Option<u64> {
    let machine = session.core.cluster().ok()?.machine();
    let topic = machine.topic(topic)?;
    let item = |partition| ListOffsetsItem {
        topic: topic.name.to_string(),
        partition,
        spec: Some(OffsetSpec { spec: Some(spec) }),
    };
    let request = ListOffsetsRequest {
        items: (0..topic.partitions.len() as u32).map(item).collect(),
        ..Default::default()
    };
    let results = session.list_offsets_at_leaders(request).await.ok()?.results;
    results.into_iter().try_fold(0_u64, |sum, listed| match listed.result? {
        Listed::Found(found) => sum.checked_add_signed(found.offset),
        Listed::Error(_) => None,
    })
}

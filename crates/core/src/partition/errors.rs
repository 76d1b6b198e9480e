//! The errors that a client gets when a read or a proposal fails.

use std::time::Duration;

use tidelog_metadata::Machine;
use tidelog_proto::v1::Error;
use tidelog_raft::{ProposeError, ReadError};
use tidelog_types::batch::{BatchError, Info};
use tidelog_types::{ErrorCode, PartitionId, RaftGroupId, TopicId};

use crate::cluster::hosted::Replica;
use crate::cluster::{Cluster, rejected};
use crate::request::topic_name;
use crate::{Core, Limit, limits};

/// The retry delay suggested to the producer when the leader is briefly unable to append.
const LEADER_BUSY: Duration = Duration::from_millis(10);

/// The error for a batch that cannot be accepted.
pub fn invalid_batch(err: BatchError) -> Error {
    Error::new(err.error_code(), err.to_string())
}

/// The error for a batch that its partition did not append.
pub(super) fn append_error(
    core: &Core,
    cluster: &Cluster,
    replica: &Replica,
    batch: &Info,
    err: &ProposeError,
) -> Error {
    let (code, problem) = match *err {
        ProposeError::Rejected(code @ ErrorCode::UnknownProducerId) => {
            (code, "the partition has no state for this producer, expected sequence 0".to_owned())
        }
        ProposeError::Rejected(code @ ErrorCode::InvalidProducerEpoch) => {
            (code, "the transaction of this epoch has ended".to_owned())
        }
        ProposeError::Rejected(code @ ErrorCode::InvalidTxnState) => {
            (code, "the batch is not part of the producer's open transaction".to_owned())
        }
        ProposeError::Sequence { code, epoch, next_sequence } => {
            let problem = match code {
                ErrorCode::DuplicateSequence => format!(
                    "the batch was already written but its offset is no longer known, expected \
                     sequence {next_sequence}"
                ),
                _ if batch.producer_epoch > epoch => {
                    "expected sequence 0 for a new epoch".to_owned()
                }
                _ if batch.producer_epoch < epoch => {
                    format!(
                        "the producer has since used a newer epoch, expected epoch {} and \
                         sequence {next_sequence}",
                        epoch.0
                    )
                }
                _ => format!("expected sequence {next_sequence}"),
            };
            (code, problem)
        }
        _ => return propose_error(core, cluster, replica.group, err),
    };
    let message = format!(
        "{}/{}: producer {} sent epoch {} and sequence {}: {problem}",
        replica.topic,
        replica.group.partition,
        batch.producer_id.0,
        batch.producer_epoch.0,
        batch.base_sequence,
    );
    Error::new(code, message).with_maybe_written(code == ErrorCode::DuplicateSequence)
}

/// Converts a failed proposal into a protocol error.
pub fn propose_error(
    core: &Core,
    cluster: &Cluster,
    group: RaftGroupId,
    err: &ProposeError,
) -> Error {
    let name = || format!("{}/{}", topic_name(&cluster.machine(), group), group.partition);
    match err {
        ProposeError::NotLeader { .. } => cluster.not_leader(group),
        ProposeError::Rejected(ErrorCode::ResourceExhausted) => core.limits.refuse_with(
            Limit::Producers,
            &format!("{} already tracks the maximum number of active producers (limits.producers_per_partition)", name()),
        ),
        ProposeError::Rejected(ErrorCode::PolicyViolation) => {
            read_only(&cluster.machine(), group.topic)
        }
        ProposeError::Rejected(code) => Error::new(*code, format!("{} rejected the batch", name())),
        ProposeError::Retry => {
            Error::new(ErrorCode::LeaderNotAvailable, err.to_string()).with_retry_after(LEADER_BUSY)
        }
        ProposeError::Overloaded => core.limits.refuse_with(Limit::WriteQueue, &err.to_string()),
        ProposeError::StorageFull => {
            let (broker, floor) = (core.config.broker().0, core.config.storage.free_min);
            let message = format!(
                "the disk of broker {broker} is full or has less free space than storage.free_min \
                 = {floor}: writes are rejected until space is freed"
            );
            Error::new(ErrorCode::StorageFull, message).with_retry_after(limits::RETRY_AFTER)
        }
        ProposeError::QuorumFull { nodes } => {
            let brokers = Vec::from_iter(nodes.iter().map(|node| node.broker.to_string()));
            let message = format!(
                "too few replicas of {} have free disk space (below storage.free_min: broker {}): \
                 writes are rejected until space is freed or the partition is moved",
                name(),
                brokers.join(", ")
            );
            Error::new(ErrorCode::StorageFull, message).with_retry_after(limits::RETRY_AFTER)
        }
        // Another replica will take over leadership soon, so the producer should retry.
        ProposeError::DiskHangs => Error::new(ErrorCode::LeaderNotAvailable, err.to_string())
            .with_retry_after(limits::RETRY_AFTER),
        ProposeError::Unknown => Error::new(
            ErrorCode::RequestTimedOut,
            format!(
                "leadership of {} moved, so the batch may or may not have been written",
                name()
            ),
        ),
        other => {
            Error::new(ErrorCode::UnknownServerError, other.to_string()).with_maybe_written(true)
        }
    }
}

/// Converts a failed read into a protocol error.
pub fn read_error(err: &ReadError) -> Error {
    let code = match err {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Corrupt(_) | ReadError::Lost(_) => ErrorCode::CorruptMessage,
        _ => ErrorCode::StorageError,
    };
    let mut error = Error::new(code, err.to_string());
    // A retry can succeed, because the broker repairs corruption from the other replicas.
    error.retriable |= matches!(err, ReadError::Corrupt(_));
    error
}

/// The error for a client's write to a topic that is a mirror or read-only.
pub fn read_only(machine: &Machine, topic: TopicId) -> Error {
    machine.refuse_mirror(topic).err().map(rejected).unwrap_or_else(|| {
        let promoted_by = machine.mirrors().mode(topic).map_or("", |mode| &mode.promoted_by);
        let topic = topic_name(machine, RaftGroupId::new(topic, PartitionId(0)));
        let message = match promoted_by {
            "" => format!(
                "topic {topic} is read-only: write to its successor, or run `tidelog topic mode \
                 {topic} --writable`"
            ),
            cluster => format!(
                "topic {topic} is read-only, because it has moved to cluster {cluster}: write \
                 there or, if its promotion has not finished, run `tidelog mirror promote` there again"
            ),
        };
        Error::new(ErrorCode::PolicyViolation, message)
    })
}

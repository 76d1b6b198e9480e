//! Writes to a partition from any broker: encodes records, and forwards them to the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use tidelog_proto::v1::produce_records_result::Result as Written;
use tidelog_proto::v1::produce_response::Result as ProduceResult;
use tidelog_proto::v1::{
    Error, ProduceRecordsRequest, ProduceRecordsResponse, ProduceRecordsResult, ProduceRequest,
    Record,
};
use tidelog_types::batch::{Builder, Codec, NewRecord};
use tidelog_types::partitioner::partition_for_key;
use tidelog_types::user::QuotaKey;
use tidelog_types::{BrokerId, ErrorCode, ProducerEpoch, ProducerId, RaftGroupId, Timestamp};
use tokio::time::{Instant, sleep};

use super::{RETRY_DELAY, may_retry, remote_leader};
use crate::api::produce::{InTransaction, append, deadline, invalid_batch};
use crate::api::transactions::authorized_id;
use crate::api::{Class, Session, at_most, invalid};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::limits;

/// Extra time after a forwarded call's deadline, so that the leader's own timeout error can arrive.
const GRACE: Duration = Duration::from_millis(500);

/// The producer id, epoch and base sequence of an idempotent write.
type Sequence = (ProducerId, ProducerEpoch, i32);

pub(crate) async fn produce(
    session: &Session,
    request: ProduceRecordsRequest,
) -> Result<ProduceRecordsResponse, Error> {
    if request.records.is_empty() {
        return Err(invalid("the request contains no records"));
    }
    at_most(request.records.len(), limits::PRODUCE_RECORDS_MAX, "records")?;
    let sequence = sequence(&request)?;
    let until = Instant::now() + deadline(request.timeout_ms)?;
    session.authorize(Operation::Write, Resource::Topic(&request.topic))?;
    if !request.transactional_id.is_empty() {
        authorized_id(session, Operation::Write, &request.transactional_id)?;
    }
    // A call that waits for its quota holds a permit, because its records take memory.
    let _permit = session.admit(Class::Records)?;
    session
        .wait_for_quota(QuotaKey::ProduceRate, until.min(Instant::now() + limits::QUOTA_WAIT_MAX))
        .await?;
    session.charge(QuotaKey::ProduceRate, request.records.iter().map(Message::encoded_len).sum());
    let cluster = session.core.cluster()?;
    let first = request.partition.unwrap_or_default();
    let group = cluster.find_fresh(&request.topic, first, "").await?;
    let machine = cluster.machine();
    let partitions = machine.topic(group.topic).map_or(1, |topic| topic.partitions.len() as u32);
    let targets = choose_partitions(session, &request, partitions);

    let mut by_partition: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for (index, partition) in targets.iter().enumerate() {
        by_partition.entry(*partition).or_default().push(index);
    }
    let writes = by_partition.into_iter().map(|(partition, indexes)| {
        let (cluster, request) = (&cluster, &request);
        async move {
            let records: Vec<_> = indexes.iter().map(|n| &request.records[*n]).collect();
            let written =
                write(session, cluster, request, partition, &records, sequence, until).await;
            (indexes, written)
        }
    });
    let mut results: Vec<_> = targets
        .iter()
        .map(|partition| ProduceRecordsResult { partition: *partition, result: None })
        .collect();
    for (indexes, written) in join_all(writes).await {
        for (n, index) in indexes.into_iter().enumerate() {
            let result = written.clone().map(|base| base + n as i64);
            results[index].result = Some(result.map_or_else(Written::Error, Written::Offset));
        }
    }
    Ok(ProduceRecordsResponse { results })
}

/// Validates and returns the producer id, epoch and base sequence of a request. Returns `None` if
/// the request is not idempotent.
fn sequence(request: &ProduceRecordsRequest) -> Result<Option<Sequence>, Error> {
    let Some(sequence) = &request.sequence else {
        return match request.transactional_id.is_empty() {
            true => Ok(None),
            false => {
                Err(invalid("a request that sets `transactional_id` must also set `sequence`"))
            }
        };
    };
    if request.partition.is_none() {
        return Err(invalid(
            "a request that sets `sequence` must also set `partition`: sequence numbers are counted per partition",
        ));
    }
    let producer = sequence.producer.and_then(|producer| producer.parts());
    let (id, epoch) = producer.ok_or_else(|| {
        invalid("sequence.producer must be a producer id and epoch from InitProducer")
    })?;
    match sequence.base_sequence {
        base @ 0.. => Ok(Some((id, epoch, base))),
        base => Err(invalid(format!("sequence.base_sequence is {base}, but must not be negative"))),
    }
}

/// Chooses the partition of each record.
fn choose_partitions(
    session: &Session,
    request: &ProduceRecordsRequest,
    partitions: u32,
) -> Vec<u32> {
    if let Some(partition) = request.partition {
        return vec![partition; request.records.len()];
    }
    let keyless = ((session.core.env.node.entropy)() % u64::from(partitions)) as u32;
    let keys = request.records.iter().map(|record| record.key.as_ref());
    keys.map(|key| key.map_or(keyless, |key| partition_for_key(key, partitions))).collect()
}

/// Writes records to one partition through its leader, and returns the offset of the first. Retries
/// only while it is certain that nothing was written.
async fn write(
    session: &Session,
    cluster: &Arc<Cluster>,
    request: &ProduceRecordsRequest,
    partition: u32,
    records: &[&Record],
    sequence: Option<Sequence>,
    until: Instant,
) -> Result<i64, Error> {
    let transaction = InTransaction::native(&request.transactional_id);
    let batch = encode(records, sequence, transaction, cluster.node.now())?;
    let group = cluster.find(&request.topic, partition, "")?;
    loop {
        let written = match remote_leader(session, cluster, group) {
            None => append(session, cluster, group, batch.clone(), transaction, until)
                .await
                .map(|it| it.base_offset),
            Some(leader) => {
                let idempotent = sequence.map(|_| batch.clone());
                forward(cluster, leader, request, group, records, idempotent, until).await
            }
        };
        match written {
            Err(error) if may_retry(session, &error, until) => sleep(RETRY_DELAY).await,
            other => return other.map_err(|error| session.locate(error)),
        }
    }
}

/// Makes one attempt to write through `leader`, and returns the offset of the first record.
///
/// An idempotent write is forwarded as an encoded `batch`, whose header holds the producer id.
/// Every broker version detects duplicates from that header. Forwarding plain records would be
/// unsafe: an older leader ignores `ProduceRecordsRequest.sequence`, so it would append a retried
/// write twice.
async fn forward(
    cluster: &Cluster,
    leader: BrokerId,
    original: &ProduceRecordsRequest,
    group: RaftGroupId,
    records: &[&Record],
    batch: Option<Bytes>,
    until: Instant,
) -> Result<i64, Error> {
    let timeout = until - Instant::now();
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
    let (topic, partition) = (original.topic.clone(), group.partition.0);
    let transactional_id = original.transactional_id.clone();
    let written = if let Some(batch) = batch {
        let topic_id = group.topic.to_string();
        let request = ProduceRequest {
            correlation_id: 0,
            topic,
            partition,
            batch,
            timeout_ms,
            topic_id,
            transactional_id,
        };
        let response = cluster.forward(leader, &request, timeout + GRACE).await;
        response.map_err(|err| err.or_else(outcome_unknown))?.result.map(|result| match result {
            ProduceResult::Appended(appended) => Ok(appended.base_offset),
            ProduceResult::Error(error) => Err(error),
        })
    } else {
        let records = records.iter().copied().cloned().collect();
        let partition = Some(partition);
        let request = ProduceRecordsRequest {
            topic,
            partition,
            records,
            timeout_ms,
            sequence: None,
            transactional_id,
        };
        let response = cluster.forward(leader, &request, timeout + GRACE).await;
        let results = response.map_err(|err| err.or_else(outcome_unknown))?.results;
        results.into_iter().next().and_then(|first| first.result).map(|result| match result {
            Written::Offset(base) => Ok(base),
            Written::Error(error) => Err(error),
        })
    };
    written.unwrap_or_else(|| {
        Err(outcome_unknown(
            "the leader's response contains neither an offset nor an error".to_owned(),
        ))
    })
}

fn outcome_unknown(reason: String) -> Error {
    let message = format!("forwarding the write to the partition's leader failed: {reason}");
    Error::new(ErrorCode::RequestTimedOut, message)
}

fn encode(
    records: &[&Record],
    sequence: Option<Sequence>,
    transaction: Option<InTransaction<'_>>,
    now: Timestamp,
) -> Result<Bytes, Error> {
    let mut builder = Builder::new();
    for record in records {
        let headers: Vec<_> =
            record.headers.iter().map(|it| (it.name.as_str(), it.value.as_deref())).collect();
        let new = NewRecord {
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
            timestamp: record.time_ms.map_or(now, Timestamp),
        };
        if builder.bytes_with(&new) > limits::BATCH_BYTES_MAX {
            let max = limits::BATCH_BYTES_MAX;
            let message = format!(
                "the records for one partition exceed the batch limit of {max} bytes: send \
             fewer per call"
            );
            return Err(Error::new(ErrorCode::MessageTooLarge, message));
        }
        builder.push(&new).map_err(invalid_batch)?;
    }
    let batch = match sequence.filter(|_| transaction.is_some()) {
        Some(sequence) => builder.finish_transactional(Codec::None, sequence),
        None => builder.finish(Codec::None, sequence),
    };
    batch.map_err(invalid_batch)
}

//! `ProduceRecords`, for clients that cannot encode batches. Any broker accepts it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use prost::Message;
use tidelog_metadata::Topic;
use tidelog_proto::v1::produce_records_result::Result as Written;
use tidelog_proto::v1::{
    Error, ProduceRecordsRequest, ProduceRecordsResponse, ProduceRecordsResult, Record,
};
use tidelog_types::ErrorCode;
use tidelog_types::batch::Codec;
use tidelog_types::user::QuotaKey;
use tokio::time::Instant;

use super::{InTransaction, deadline};
use crate::auth::Operation;
use crate::cluster::route::{Policy, Repeat, is_temporary};
use crate::cluster::{Cluster, unknown_topic};
use crate::partition::{self, Sequence, invalid_batch};
use crate::request::{at_most, invalid};
use crate::security::permit::{Permit, Route};
use crate::transactions::authorized_id;
use crate::{Session, limits};

/// The client decides whether to repeat a write whose outcome is unknown.
const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Never,
    attempt_timeout: None,
    is_transient: &is_temporary,
    no_response: ErrorCode::RequestTimedOut,
};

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
    let permit = Permit::obtain(session, &request.topic, Route::Direct)?;
    if !request.transactional_id.is_empty() {
        authorized_id(session, Operation::Write, &request.transactional_id)?;
    }
    // A call that waits for its quota holds a permit, because its records take memory.
    let _permit = session.admit_records(&request.records)?;
    session
        .wait_for_quota(QuotaKey::ProduceRate, until.min(Instant::now() + limits::QUOTA_WAIT_MAX))
        .await?;
    session.charge(QuotaKey::ProduceRate, request.records.iter().map(Message::encoded_len).sum());
    let cluster = session.core.cluster()?;
    let first = request.partition.unwrap_or_default();
    let group = cluster.find_fresh(permit.topic(), first, "").await?;
    let machine = cluster.machine();
    let topic = machine.topic(group.topic).ok_or_else(|| unknown_topic(&request.topic))?;
    let targets = choose_partitions(session, &request, topic);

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
    topic: &Topic,
) -> Vec<u32> {
    if let Some(partition) = request.partition {
        return vec![partition; request.records.len()];
    }
    let keyless = ((session.core.env.node.entropy)() % topic.partitions.len() as u64) as u32;
    let keys = request.records.iter().map(|record| record.key.as_ref());
    keys.map(|key| key.map_or(keyless, |key| partition::partition_of(topic, key).0)).collect()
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
    let builder = partition::unsealed(records.iter().copied(), session.core.now())?;
    let batch = match sequence.filter(|_| transaction.is_some()) {
        Some(sequence) => builder.finish_transactional(Codec::None, sequence),
        None => builder.finish(Codec::None, sequence),
    };
    let batch = batch.map_err(invalid_batch)?;
    let group = cluster.find(&request.topic, partition, "")?;
    let call = session.leader_call(cluster, group, TO_LEADER, until);
    super::write(session, call, &batch, transaction).await.map_err(|error| session.locate(error))
}

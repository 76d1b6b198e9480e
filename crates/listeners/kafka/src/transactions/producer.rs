//! The requests of a transactional producer, other than `Produce`.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_kafka_wire::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use tidelog_kafka_wire::messages::txn_offset_commit::TxnOffsetCommitRequestPartition;
use tidelog_kafka_wire::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use tidelog_kafka_wire::{ApiKey, code};
use tidelog_listener::kafka_groups::{ByTopic, KafkaOffset};
use tidelog_listener::{Enlistment, TransactionRef};
use tidelog_types::Tree;
use tidelog_types::transaction::TransactionResult;

use super::{enlistment, error_code, identity};
use crate::{Context, groups};

/// Handles an `InitProducerId` request with the transactional id `id`.
pub(crate) async fn init_transactions(
    cx: &Context,
    id: &str,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let held =
        (request.producer_id >= 0).then(|| identity(request.producer_id, request.producer_epoch));
    let timeout = Duration::from_millis(request.transaction_timeout_ms.try_into().unwrap_or(0));
    match cx.session.init_kafka_transactions(id, held, timeout).await {
        Ok(producer) => InitProducerIdResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            ..Default::default()
        },
        Err(error) => InitProducerIdResponse {
            error_code: error_code(ApiKey::InitProducerId, cx.version, &error),
            producer_epoch: -1,
            ..Default::default()
        },
    }
}

pub(crate) async fn add_partitions_to_txn(
    cx: &Context,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let producer = identity(request.producer_id, request.producer_epoch);
    let transaction =
        TransactionRef::new(&request.transactional_id, producer, Enlistment::Explicit);
    let mut partitions = Vec::new();
    for topic in &request.topics {
        partitions.extend(topic.partitions.iter().map(|number| (topic.name.as_str(), *number)));
    }
    let (failed, others) =
        match cx.session.add_partitions_to_transaction(transaction, &partitions).await {
            Ok(failed) if failed.is_empty() => (BTreeMap::new(), code::NONE),
            Ok(failed) => (BTreeMap::from_items(failed), code::OPERATION_NOT_ATTEMPTED),
            Err(error) => {
                (BTreeMap::new(), error_code(ApiKey::AddPartitionsToTxn, cx.version, &error))
            }
        };
    let mut codes = (0..).map(|at| failed.get(&at).map_or(others, |code| code.number() as i16));
    let results = request.topics.into_iter().map(|topic| {
        let results = topic.partitions.into_iter().zip(&mut codes);
        let result = |(partition_index, error_code)| AddPartitionsToTxnPartitionResult {
            partition_index,
            error_code,
        };
        AddPartitionsToTxnTopicResult { name: topic.name, results: results.map(result).collect() }
    });
    AddPartitionsToTxnResponse { results: results.collect(), ..Default::default() }
}

pub(crate) async fn add_offsets_to_txn(
    cx: &Context,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let producer = identity(request.producer_id, request.producer_epoch);
    let transaction =
        TransactionRef::new(&request.transactional_id, producer, Enlistment::Explicit);
    let error = cx.session.add_group_to_transaction(transaction, &request.group_id).await.err();
    let error_code =
        error.map_or(code::NONE, |it| error_code(ApiKey::AddOffsetsToTxn, cx.version, &it));
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}

pub(crate) async fn end_txn(cx: &Context, request: EndTxnRequest) -> EndTxnResponse {
    let producer = identity(request.producer_id, request.producer_epoch);
    let enlistment = enlistment(ApiKey::EndTxn, cx.version);
    let transaction = TransactionRef::new(&request.transactional_id, producer, enlistment);
    let result = TransactionResult::from_committed(request.committed);
    match cx.session.end_kafka_transaction(transaction, result).await {
        Ok(next) => EndTxnResponse {
            producer_id: next.id.0,
            producer_epoch: next.epoch.0,
            ..Default::default()
        },
        Err(error) => EndTxnResponse {
            error_code: error_code(ApiKey::EndTxn, cx.version, &error),
            ..Default::default()
        },
    }
}

pub(crate) async fn txn_offset_commit(
    cx: &Context,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let offset = |it: TxnOffsetCommitRequestPartition| {
        let (offset, leader_epoch) = (it.committed_offset, it.committed_leader_epoch);
        let metadata = it.committed_metadata.unwrap_or_default();
        (it.partition_index, KafkaOffset { offset, leader_epoch, metadata })
    };
    let topics = request.topics.into_iter();
    let offsets: ByTopic<_> =
        topics.map(|it| (it.name, it.partitions.into_iter().map(offset).collect())).collect();
    let producer = identity(request.producer_id, request.producer_epoch);
    let enlistment = enlistment(ApiKey::TxnOffsetCommit, cx.version);
    let transaction = Some(TransactionRef::new(&request.transactional_id, producer, enlistment));
    let member = groups::member(&request.member_id, request.group_instance_id.as_ref());
    let (group, generation) = (&request.group_id, request.generation_id);
    let result =
        cx.session.commit_kafka_offsets(group, member, generation, &offsets, transaction).await;
    let code = result
        .as_ref()
        .map_or_else(|it| error_code(ApiKey::TxnOffsetCommit, cx.version, it), |_| code::NONE);
    let topics = groups::commit_results(offsets, result.unwrap_or_default(), code);
    TxnOffsetCommitResponse { topics, ..Default::default() }
}

//! `DescribeTransactions`, `ListTransactions` and `DescribeProducers`.

use std::collections::BTreeSet;

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::describe_producers::{
    PartitionResponse, ProducerState, TopicResponse,
};
use tidelog_kafka_wire::messages::describe_transactions::{self, TopicData};
use tidelog_kafka_wire::messages::list_transactions::ListedTransaction;
use tidelog_kafka_wire::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, ListTransactionsRequest, ListTransactionsResponse,
};
use tidelog_proto::v1::{DescribeTransactionResponse, TransactionListing, TransactionState};
use tidelog_types::Tree;

use crate::topic::partition;
use crate::{Context, errors, groups};

/// The states that a filter may name. Tidelog is never in the last two.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

pub(crate) async fn describe_transactions(
    cx: &Context,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    for transactional_id in groups::distinct_ids(request.transactional_ids) {
        transaction_states.push(
            match cx.session.describe_kafka_transaction(&transactional_id).await {
                Ok(described) => transaction_state(described),
                Err(error) => describe_transactions::TransactionState {
                    error_code: groups::error_code(&error),
                    transactional_id,
                    ..Default::default()
                },
            },
        );
    }
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

fn transaction_state(
    described: DescribeTransactionResponse,
) -> describe_transactions::TransactionState {
    let listing = described.transaction.unwrap_or_default();
    let producer = listing.producer.unwrap_or_default();
    let topics = described.partitions.chunk_by(|a, b| a.topic == b.topic).map(|same| TopicData {
        topic: same[0].topic.clone(),
        partitions: same.iter().map(|it| it.partition as i32).collect(),
    });
    describe_transactions::TransactionState {
        error_code: code::NONE,
        transaction_state: state_name(&listing).to_owned(),
        transactional_id: listing.transactional_id,
        transaction_timeout_ms: listing.timeout_ms as i32,
        transaction_start_time_ms: listing.start_time_ms.unwrap_or(-1),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch as i16,
        topics: topics.collect(),
    }
}

pub(crate) async fn list_transactions(
    cx: &Context,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let (states, producers) = (
        BTreeSet::from_items(request.state_filters),
        BTreeSet::from_items(request.producer_id_filters),
    );
    let started_before = (request.duration_filter >= 0)
        .then(|| cx.core.now().0.saturating_sub(request.duration_filter));
    let producer_id = |it: &TransactionListing| it.producer.unwrap_or_default().producer_id;
    let is_wanted = |it: &TransactionListing| {
        (states.is_empty() || states.contains(state_name(it)))
            && (producers.is_empty() || producers.contains(&producer_id(it)))
            && started_before
                .is_none_or(|before| it.start_time_ms.is_some_and(|start| start < before))
    };
    let pattern = request.transactional_id_pattern.as_deref().filter(|it| !it.is_empty());
    let listings = match cx.session.list_kafka_transactions(pattern, &is_wanted) {
        Ok(listings) => listings,
        Err(error) => {
            let error_code = match groups::error_code(&error) {
                code::NOT_COORDINATOR => code::COORDINATOR_LOAD_IN_PROGRESS,
                code => code,
            };
            return ListTransactionsResponse { error_code, ..Default::default() };
        }
    };
    let listed = |it: TransactionListing| ListedTransaction {
        producer_id: producer_id(&it),
        transaction_state: state_name(&it).to_owned(),
        transactional_id: it.transactional_id,
    };
    ListTransactionsResponse {
        transaction_states: listings.into_iter().map(listed).collect(),
        unknown_state_filters: states
            .into_iter()
            .filter(|it| !STATES.contains(&it.as_str()))
            .collect(),
        ..Default::default()
    }
}

fn state_name(listing: &TransactionListing) -> &'static str {
    match listing.state() {
        TransactionState::Unspecified | TransactionState::Empty => "Empty",
        TransactionState::Ongoing => "Ongoing",
        TransactionState::PrepareCommit => "PrepareCommit",
        TransactionState::PrepareAbort => "PrepareAbort",
        TransactionState::CompleteCommit => "CompleteCommit",
        TransactionState::CompleteAbort => "CompleteAbort",
    }
}

/// Lists only the producers that have an open transaction, which are those that tools look for.
pub(crate) async fn describe_producers(
    cx: &Context,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let (mut topics, mut seen) = (Vec::new(), BTreeSet::new());
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for index in &topic.partition_indexes {
            // A repeated partition would multiply the size of the response.
            if seen.insert((&topic.name, index)) {
                partitions.push(active_producers(cx, &topic.name, *index).await);
            }
        }
        topics.push(TopicResponse { name: topic.name.clone(), partitions });
    }
    DescribeProducersResponse { topics, ..Default::default() }
}

async fn active_producers(cx: &Context, topic: &str, partition_index: i32) -> PartitionResponse {
    let open = match partition(topic, partition_index, "") {
        Ok(at) => cx.session.open_transactions(at).await,
        Err(error) => Err(error),
    };
    let mut response = PartitionResponse { partition_index, ..Default::default() };
    match open {
        Ok(open) => {
            response.active_producers.extend(open.into_iter().map(|(id, open)| ProducerState {
                producer_id: id.0,
                producer_epoch: open.epoch.0.into(),
                last_timestamp: open.since.0,
                current_txn_start_offset: open.first.to_wire(),
                ..Default::default()
            }))
        }
        Err(error) => {
            (response.error_code, response.error_message) =
                (errors::read_code(&error), Some(error.message))
        }
    }
    response
}

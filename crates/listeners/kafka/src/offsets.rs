//! `ListOffsets` and `OffsetForLeaderEpoch`.

use futures_util::stream::{self, StreamExt};
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use tidelog_kafka_wire::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};
use tidelog_kafka_wire::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use tidelog_listener::{Found, Lookup};
use tidelog_types::transaction::Isolation;
use tidelog_types::{Term, Timestamp};

use crate::topic::{isolation, leader_epoch, partition};
use crate::{Context, errors};

/// How many of a request's offset lookups run concurrently. Each lookup waits for a response from a
/// quorum of the partition's replicas.
const CONCURRENCY_MAX: usize = 32;

/// Special timestamps with which a `ListOffsets` request asks for a position instead of a time.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

pub(crate) async fn list_offsets(cx: &Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let (mut lookups, isolation) = (Vec::new(), isolation(request.isolation_level));
    for topic in &request.topics {
        lookups
            .extend(topic.partitions.iter().map(|it| list_offset(cx, &topic.name, it, isolation)));
    }
    let mut results = run(lookups).await;
    let topics = request.topics.iter().map(|topic| ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions: results.by_ref().take(topic.partitions.len()).collect(),
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}

async fn list_offset(
    cx: &Context,
    topic: &str,
    requested: &ListOffsetsPartition,
    isolation: Isolation,
) -> ListOffsetsPartitionResponse {
    let none = ListOffsetsPartitionResponse {
        partition_index: requested.partition_index,
        ..Default::default()
    };
    let lookup = match requested.timestamp {
        LATEST => Lookup::Latest,
        EARLIEST => Lookup::Earliest,
        MAX_TIMESTAMP => Lookup::MaxTimestamp,
        EARLIEST_LOCAL if cx.version >= 8 => Lookup::EarliestLocal,
        LATEST_TIERED if cx.version >= 9 => Lookup::LatestTiered,
        time @ 0.. => Lookup::Time(Timestamp(time)),
        _ => return ListOffsetsPartitionResponse { error_code: code::UNSUPPORTED_VERSION, ..none },
    };
    let (index, epoch) = (requested.partition_index, requested.current_leader_epoch);
    let mut found = look_up(cx, topic, index, epoch, lookup, isolation).await;
    if cx.version == 0 && found == Ok(None) {
        // Clients of version 0 cannot handle a time without an offset.
        found = look_up(cx, topic, index, epoch, Lookup::Latest, isolation).await;
    }
    match found {
        Ok(Some(found)) => ListOffsetsPartitionResponse {
            timestamp: found.timestamp.map_or(-1, |time| time.0),
            offset: found.offset.to_wire(),
            leader_epoch: found.leader_epoch,
            ..none
        },
        Ok(None) => none,
        Err(error_code) => ListOffsetsPartitionResponse { error_code, ..none },
    }
}

pub(crate) async fn offset_for_leader_epoch(
    cx: &Context,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut lookups = Vec::new();
    for topic in &request.topics {
        lookups.extend(topic.partitions.iter().map(|it| epoch_end(cx, &topic.topic, it)));
    }
    let mut results = run(lookups).await;
    let topics = request.topics.iter().map(|topic| OffsetForLeaderTopicResult {
        topic: topic.topic.clone(),
        partitions: results.by_ref().take(topic.partitions.len()).collect(),
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() }
}

async fn epoch_end(
    cx: &Context,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> EpochEndOffset {
    let OffsetForLeaderPartition { partition, current_leader_epoch, leader_epoch } = *requested;
    let none = EpochEndOffset { partition, ..Default::default() };
    let Ok(epoch) = u64::try_from(leader_epoch) else { return none };
    let lookup = Lookup::EpochEnd(Term(epoch));
    match look_up(cx, topic, partition, current_leader_epoch, lookup, Isolation::ReadUncommitted)
        .await
    {
        Ok(Some(found)) => {
            EpochEndOffset { leader_epoch, end_offset: found.offset.to_wire(), ..none }
        }
        Ok(None) => none,
        Err(error_code) => EpochEndOffset { error_code, ..none },
    }
}

async fn look_up(
    cx: &Context,
    topic: &str,
    index: i32,
    current_epoch: i32,
    lookup: Lookup,
    isolation: Isolation,
) -> Result<Option<Found>, i16> {
    let found = match partition(topic, index, "") {
        Ok(at) => cx.session.look_up(at, leader_epoch(current_epoch), lookup, isolation).await,
        Err(error) => Err(error),
    };
    found.map_err(|error| errors::read_code(&error))
}

/// Runs lookups concurrently, and returns their results in order.
async fn run<T>(lookups: Vec<impl Future<Output = T>>) -> std::vec::IntoIter<T> {
    let results: Vec<T> = stream::iter(lookups).buffered(CONCURRENCY_MAX).collect().await;
    results.into_iter()
}

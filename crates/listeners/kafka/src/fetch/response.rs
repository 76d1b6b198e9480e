//! Builds the response to a fetch request.

use tidelog_kafka_wire::messages::FetchResponse;
use tidelog_kafka_wire::messages::fetch::{
    AbortedTransaction, FetchableTopicResponse, PartitionData,
};
use tidelog_kafka_wire::{Records, code};
use tidelog_types::batch::SharedBatch;
use tidelog_types::user::QuotaKey;

use super::slot::{Slot, Watermarks};
use crate::redirect::Redirects;
use crate::{Context, errors};

/// Lists `slots` in their order. Consecutive partitions of one topic share its entry.
pub(super) fn respond(cx: &Context, session_id: i32, slots: Vec<Slot>) -> FetchResponse {
    let mut redirects = Redirects::default();
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    let mut previous = None;
    for slot in slots {
        let topic = slot.key.topic.clone();
        let data = partition_data(cx, slot, &mut redirects);
        match responses.last_mut() {
            Some(last) if previous.as_ref().is_some_and(|previous| topic.is(previous)) => {
                last.partitions.push(data)
            }
            _ => responses.push(FetchableTopicResponse {
                topic: topic.name.to_string(),
                topic_id: topic.id,
                partitions: vec![data],
            }),
        }
        previous = Some(topic);
    }
    let node_endpoints = redirects.endpoints(&cx.session);
    let throttle_time_ms = cx.throttle_time_ms(QuotaKey::FetchRate);
    FetchResponse { throttle_time_ms, session_id, responses, node_endpoints, ..Default::default() }
}

fn partition_data(cx: &Context, slot: Slot, redirects: &mut Redirects) -> PartitionData {
    let watermarks = match slot.reader {
        Ok(reader) => Watermarks::of(&reader),
        Err(error) => {
            let error = cx.session.fetch_failed(error);
            let current_leader = redirects.leader(&error);
            let error_code = match errors::read_code(&error) {
                // Clients that send a `Fetch` version below 6 do not know `KAFKA_STORAGE_ERROR`.
                code::KAFKA_STORAGE_ERROR if cx.version < 6 => code::NOT_LEADER_OR_FOLLOWER,
                code => errors::unless_outdated(&cx.core, code),
            };
            return PartitionData {
                partition_index: slot.key.index,
                error_code,
                high_watermark: -1,
                current_leader,
                ..Default::default()
            };
        }
    };
    let aborted = slot.aborted.iter();
    let aborted = aborted.map(|transaction| AbortedTransaction {
        producer_id: transaction.producer.0,
        first_offset: transaction.first.to_wire(),
    });
    let mut aborted: Vec<_> = aborted.collect();
    // Some clients expect this order.
    aborted.sort_by_key(|transaction| transaction.first_offset);
    PartitionData {
        partition_index: slot.key.index,
        high_watermark: watermarks.high.to_wire(),
        last_stable_offset: watermarks.last_stable.to_wire(),
        log_start_offset: watermarks.log_start.to_wire(),
        aborted_transactions: Some(aborted),
        preferred_read_replica: slot.read_replica.map_or(-1, |broker| broker.0.cast_signed()),
        records: records(slot.batches),
        ..Default::default()
    }
}

/// Builds a partition's records for the response. Leaves out batches that compaction has emptied,
/// because a series of empty batches stalls some clients. The last batch is always kept, because
/// the client computes its next fetch offset from it.
fn records(mut batches: Vec<SharedBatch>) -> Records {
    let last = batches.pop();
    let kept = batches.into_iter().filter(SharedBatch::has_records).chain(last);
    Records(kept.flat_map(SharedBatch::into_parts).collect())
}

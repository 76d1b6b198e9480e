//! `AlterPartitionReassignments` and `ListPartitionReassignments` (KIP-455).
//!
//! For each partition, Tidelog stores the assigned replicas and the current Raft voters. A
//! reassignment is in progress while the two lists differ. Cancelling the reassignment assigns the
//! partition to its current voters.

use std::collections::BTreeMap;

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use tidelog_kafka_wire::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use tidelog_listener::Session;
use tidelog_listener::auth::Operation;
use tidelog_listener::kafka_admin::{Admin, AdminView, PartitionInfo};
use tidelog_listener::limits::ADMIN_PARTITIONS_MAX;
use tidelog_proto::v1::{MovePartitionsItem, MovePartitionsRequest};
use tidelog_types::BrokerId;

use super::failure::{Failure, fields};
use super::{all_partitions, merge, replicas};
use crate::{Context, errors};

/// The new replicas of a topic's partitions. `None` cancels a reassignment.
type Targets = BTreeMap<i32, Option<Vec<i32>>>;

pub(crate) async fn alter_partition_reassignments(
    cx: &Context,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let admin = cx.session.admin(request.timeout_ms);
    let view = match admin.view_of_cluster(Operation::Alter).await {
        Ok(view) => view,
        Err(error) => {
            let (error_code, error_message) = (errors::code(&error), Some(error.message));
            return AlterPartitionReassignmentsResponse {
                error_code,
                error_message,
                ..Default::default()
            };
        }
    };
    let mut requested: BTreeMap<String, Targets> = BTreeMap::new();
    for topic in request.topics {
        let targets = topic.partitions.into_iter().map(|it| (it.partition_index, it.replicas));
        requested.entry(topic.name).or_default().extend(targets);
    }
    let mut responses = Vec::new();
    for (name, targets) in requested {
        let partitions = reassign_topic(&cx.session, &admin, &view, &name, targets).await;
        responses.push(ReassignableTopicResponse { name, partitions });
    }
    AlterPartitionReassignmentsResponse { responses, ..Default::default() }
}

async fn reassign_topic(
    session: &Session,
    admin: &Admin,
    view: &AdminView,
    topic: &str,
    targets: Targets,
) -> Vec<ReassignablePartitionResponse> {
    let (mut responses, mut moves) = (Vec::new(), Vec::new());
    for (partition, target) in targets {
        match plan_move(view, topic, partition, target.as_deref()) {
            Ok(item) => moves.push(item),
            Err(failure) => responses.push(response(partition, &Err(failure))),
        }
    }
    for chunk in moves.chunks(ADMIN_PARTITIONS_MAX) {
        let together = move_partitions(session, admin, chunk).await;
        for item in chunk {
            // A batch of moves fails as a whole, but Kafka reports a result per partition. After a
            // failure, retry each move on its own to get its individual result.
            let result = match together {
                Err(_) if chunk.len() > 1 => {
                    move_partitions(session, admin, std::slice::from_ref(item)).await
                }
                _ => together.clone(),
            };
            responses.push(response(item.partition as i32, &result));
        }
    }
    responses
}

fn plan_move(
    view: &AdminView,
    topic: &str,
    number: i32,
    target: Option<&[i32]>,
) -> Result<MovePartitionsItem, Failure> {
    let partition = view.partition(topic, number)?;
    let target = match target {
        Some(ids) => replicas(ids)?,
        None if partition.is_reassigning() => partition.voters,
        None => {
            let message = format!("{topic}/{number} is not being reassigned");
            return Err(Failure::new(code::NO_REASSIGNMENT_IN_PROGRESS, message));
        }
    };
    let replicas = target.iter().map(|id| id.0).collect();
    Ok(MovePartitionsItem { topic: topic.to_owned(), partition: number.unsigned_abs(), replicas })
}

async fn move_partitions(
    session: &Session,
    admin: &Admin,
    items: &[MovePartitionsItem],
) -> Result<(), Failure> {
    let (items, timeout_ms) = (items.to_vec(), admin.remaining_ms()?);
    let request = MovePartitionsRequest { items, timeout_ms, validate_only: false };
    session.move_partitions(request).await?;
    Ok(())
}

fn response(partition_index: i32, result: &Result<(), Failure>) -> ReassignablePartitionResponse {
    let (error_code, error_message) = fields(result);
    ReassignablePartitionResponse { partition_index, error_code, error_message }
}

pub(crate) async fn list_partition_reassignments(
    cx: &Context,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let view = match cx.session.admin(request.timeout_ms).view_of_cluster(Operation::Describe).await
    {
        Ok(view) => view,
        Err(error) => {
            let (error_code, error_message) = (errors::code(&error), Some(error.message));
            return ListPartitionReassignmentsResponse {
                error_code,
                error_message,
                ..Default::default()
            };
        }
    };
    let requested = match request.topics {
        Some(topics) => merge(topics.into_iter().map(|it| (it.name, it.partition_indexes))),
        None => all_partitions(&view),
    };
    // As in Kafka, partitions that don't exist are left out.
    let topics = requested.into_iter().filter_map(|(name, numbers)| {
        let listed = |number| ongoing(number, &view.partition(&name, number).ok()?);
        let partitions: Vec<_> = numbers.into_iter().filter_map(listed).collect();
        (!partitions.is_empty()).then_some(OngoingTopicReassignment { name, partitions })
    });
    ListPartitionReassignmentsResponse { topics: topics.collect(), ..Default::default() }
}

fn ongoing(
    partition_index: i32,
    partition: &PartitionInfo,
) -> Option<OngoingPartitionReassignment> {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0 as i32).collect::<Vec<_>>();
    partition.is_reassigning().then(|| OngoingPartitionReassignment {
        partition_index,
        replicas: [ids(&partition.replicas), ids(&partition.removing)].concat(),
        adding_replicas: ids(&partition.adding),
        removing_replicas: ids(&partition.removing),
    })
}

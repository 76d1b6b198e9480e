//! `ElectLeaders`.
//!
//! Raft elects leaders by itself, so a preferred election is a leadership transfer. An unclean
//! election never happens: a minority of the replicas cannot elect a leader.

use futures_util::stream::{self, StreamExt};
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use tidelog_listener::auth::Operation;
use tidelog_listener::kafka_admin::{Admin, AdminView};

use super::failure::{Failure, fields};
use super::{all_partitions, merge};
use crate::{Context, errors};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// The maximum number of concurrent leadership transfers. Each transfer briefly stalls the
/// producers of its partition.
const CONCURRENT_TRANSFERS_MAX: usize = 8;

pub(crate) async fn elect_leaders(
    cx: &Context,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let admin = cx.session.admin(request.timeout_ms);
    let view = match admin.view_of_cluster(Operation::Alter).await {
        Ok(view) => view,
        Err(error) => {
            return ElectLeadersResponse { error_code: errors::code(&error), ..Default::default() };
        }
    };
    let (election, is_for_all) = (request.election_type, request.topic_partitions.is_none());
    let requested = match request.topic_partitions {
        Some(topics) => merge(topics.into_iter().map(|it| (it.topic, it.partitions))),
        None => all_partitions(&view),
    };
    let mut results = Vec::new();
    for (topic, partitions) in requested {
        let elections = stream::iter(partitions).map(|partition_id| {
            let elected = elect(&admin, &view, election, &topic, partition_id);
            async move {
                let (error_code, error_message) = fields(&elected.await);
                PartitionResult { partition_id, error_code, error_message }
            }
        });
        let mut partition_result: Vec<_> =
            elections.buffered(CONCURRENT_TRANSFERS_MAX).collect().await;
        // As in Kafka, a request for all partitions reports only those that needed an election.
        partition_result.retain(|it| !is_for_all || it.error_code != code::ELECTION_NOT_NEEDED);
        if !partition_result.is_empty() {
            results.push(ReplicaElectionResult { topic, partition_result });
        }
    }
    ElectLeadersResponse { replica_election_results: results, ..Default::default() }
}

async fn elect(
    admin: &Admin,
    view: &AdminView,
    election: i8,
    topic: &str,
    number: i32,
) -> Result<(), Failure> {
    let partition = view.partition(topic, number)?;
    let (code, message) = match (election, partition.leader, partition.electable_preferred_leader) {
        (PREFERRED, Some(leader), Some(preferred)) if preferred == leader => {
            (code::ELECTION_NOT_NEEDED, "the preferred replica is already the leader")
        }
        (PREFERRED, Some(_), Some(preferred)) => {
            let transferred = admin.transfer_leader(topic, number.unsigned_abs(), preferred).await;
            return transferred.map_err(|error| transfer_failure(error.into()));
        }
        (PREFERRED, Some(_), None) => {
            (code::PREFERRED_LEADER_NOT_AVAILABLE, "the preferred replica is down or catching up")
        }
        (PREFERRED, None, _) => {
            (code::PREFERRED_LEADER_NOT_AVAILABLE, "the partition currently has no leader")
        }
        (UNCLEAN, Some(_), _) => (code::ELECTION_NOT_NEEDED, "the partition has a leader"),
        (UNCLEAN, None, _) => (
            code::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            "an election needs a majority of the replicas: restart their brokers, or accept data \
             loss with `tidelog partition unsafe-recover`",
        ),
        _ => (code::INVALID_REQUEST, "unknown election type"),
    };
    Err(Failure::new(code, message))
}

/// Converts the error of a leadership transfer for an `ElectLeaders` response. Errors such as
/// `NOT_LEADER_OR_FOLLOWER` become `PREFERRED_LEADER_NOT_AVAILABLE`. They would mislead the client,
/// which sent its request to the controller and not to the partition's leader.
fn transfer_failure(failure: Failure) -> Failure {
    match failure.code {
        code::NOT_LEADER_OR_FOLLOWER | code::LEADER_NOT_AVAILABLE | code::INVALID_REQUEST => {
            Failure { code: code::PREFERRED_LEADER_NOT_AVAILABLE, ..failure }
        }
        _ => failure,
    }
}

//! `DescribeRemote`.

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::features::Internals;
use tidelog_core::topics::changes::find_topic;
use tidelog_core::{Error, Session};
use tidelog_metadata::{Machine, TierMode, Topic};
use tidelog_mirrors::move_reports;
use tidelog_proto::v1::{
    DescribeRemoteRequest, DescribeRemoteResponse, RemotePartition, RemoteTopic, RestorableTopic,
};
use tidelog_types::{PartitionId, RaftGroupId};

use crate::deleted::expiry;
use crate::restore::report;
use crate::status::{self, Survey};

pub(crate) async fn describe(
    session: &Session,
    request: DescribeRemoteRequest,
) -> Result<DescribeRemoteResponse, Error> {
    session.authorize(Operation::Describe, Resource::Cluster)?;
    let cluster = session.core.cluster()?;
    // An operator needs the status most while the cluster is in trouble.
    _ = cluster.refresh().await;
    let machine = cluster.machine();
    let tables = machine.tiering();
    let topics = select(session, &machine, &request.topics)?;
    let survey = status::survey(
        &session.core,
        &cluster,
        &Vec::from_iter(topics.iter().map(|topic| topic.id)),
    )
    .await;
    let deleted = tables.deleted().iter().filter(|(_, topic)| {
        request.topics.is_empty()
            && !topic.is_expired
            && session.may_describe(Resource::Topic(topic.name.as_str()))
    });
    let deleted = deleted.map(|(id, topic)| RestorableTopic {
        id: id.to_string(),
        name: topic.name.to_string(),
        deleted_time_ms: topic.time.0,
        expiry_time_ms: expiry(&session.core, topic).0,
    });
    Ok(DescribeRemoteResponse {
        url: session.core.config.remote.url.clone().unwrap_or_default(),
        topics: topics.into_iter().map(|topic| of_topic(&machine, &survey, topic)).collect(),
        deleted: deleted.collect(),
        problems: survey.problems,
        restored_from: tables.restored_from().map(|id| id.to_string()).unwrap_or_default(),
        is_restoring: tables.is_restoring_cluster(),
        has_taken_over: !tables.taken_over().is_empty(),
        reports: report::all(&machine).map(move_reports::to_proto).collect(),
    })
}

fn select<'a>(
    session: &Session,
    machine: &'a Machine,
    names: &[String],
) -> Result<Vec<&'a Topic>, Error> {
    let mut named = std::collections::BTreeSet::new();
    for name in names {
        session.authorize(Operation::Describe, Resource::Topic(name))?;
        named.insert(find_topic(machine, name)?.id);
    }
    let is_tiered = |topic: &Topic| {
        machine.may_have_objects(topic.id)
            || machine.tier_policy(topic.id).is_paused
            || machine.tiering().restoring().contains(&topic.id)
    };
    let is_selected = |topic: &&Topic| {
        named.contains(&topic.id)
            || names.is_empty()
                && is_tiered(topic)
                && session.may_describe(Resource::Topic(topic.name.as_str()))
    };
    Ok(machine.live_topics().filter(is_selected).collect())
}

fn of_topic(machine: &Machine, survey: &Survey, topic: &Topic) -> RemoteTopic {
    let is_restoring = machine.tiering().restoring().contains(&topic.id);
    let partitions = Vec::from_iter((0..topic.partitions.len() as u32).map(|number| {
        let found = survey.partition(RaftGroupId::new(topic.id, PartitionId(number)));
        RemotePartition {
            is_restoring: is_restoring && (found.is_restoring || found.remote.is_none()),
            ..found
        }
    }));
    let state = match machine.tier_policy(topic.id).mode {
        _ if is_restoring => "restoring",
        TierMode::On => "on",
        TierMode::Deleting if partitions.iter().any(|partition| partition.objects > 0) => {
            "deleting"
        }
        _ => "off",
    };
    RemoteTopic { name: topic.name.to_string(), state: state.to_owned(), partitions }
}

//! `CreateTopics`, `CreatePartitions` and `DeleteTopics`.

use std::collections::BTreeMap;

use tidelog_kafka_wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use tidelog_kafka_wire::messages::create_topics::{
    CreatableTopic, CreatableTopicConfigs, CreateTopicsRequest, TaggedResponse, TaggedResult,
};
use tidelog_kafka_wire::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use tidelog_kafka_wire::{Uuid, code};
use tidelog_listener::auth::{Operation, Resource};
use tidelog_listener::kafka_admin::{Admin, ConfigSpec, Placement, Target, TopicInfo, in_rounds};
use tidelog_types::TopicId;
use tracing::debug;

use super::configs::source_id;
use super::failure::{Failure, fields};
use super::{flag_repeats, replicas};
use crate::Context;

/// The value that a request sends to get the default partition count or replication factor.
const DEFAULT: i32 = -1;

pub(crate) async fn create_topics(cx: &Context, request: CreateTopicsRequest) -> TaggedResponse {
    let admin = &cx.session.admin(request.timeout_ms).validate_only(request.validate_only);
    let mut changes = Vec::new();
    for (topic, is_repeated) in flag_repeats(request.topics, |topic| topic.name.clone()) {
        changes.push((Target::Topic(topic.name.clone()), async move {
            let result = match is_repeated {
                true => Err(Failure::repeated()),
                false => create_topic(admin, &topic).await,
            };
            creation_result(cx, topic, result)
        }));
    }
    let response = TaggedResponse { topics: in_rounds(changes).await, ..TaggedResponse::default() };
    let created = response.topics.iter().filter(|topic| topic.error_code == code::NONE);
    let created: Vec<_> = created.map(|topic| topic.name.clone()).collect();
    wait_for_leaders(admin, &created).await;
    response
}

async fn create_topic(admin: &Admin, topic: &CreatableTopic) -> Result<TopicInfo, Failure> {
    // As in Kafka, the last value of a repeated config wins.
    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let name = &config.name;
        let no_value = || Failure::invalid_config(format!("config {name} has no value"));
        let value = config.value.as_ref().ok_or_else(no_value)?;
        let spelled = ConfigSpec::find(name).map(|it| it.from_kafka(value));
        configs.insert(name.clone(), spelled.unwrap_or_else(|| value.clone()));
    }
    Ok(admin.create_topic(&topic.name, placement(topic)?, configs.into_iter().collect()).await?)
}

fn placement(topic: &CreatableTopic) -> Result<Placement, Failure> {
    let (partitions, factor) = (topic.num_partitions, i32::from(topic.replication_factor));
    if topic.assignments.is_empty() {
        return Ok(Placement::Automatic {
            partitions: count(partitions, code::INVALID_PARTITIONS, "partition count")?,
            replication_factor: count(
                factor,
                code::INVALID_REPLICATION_FACTOR,
                "replication factor",
            )?,
        });
    }
    if (partitions, factor) != (DEFAULT, DEFAULT) {
        return Err(Failure::invalid_request(
            "with a replica assignment, the partition count and the replication factor must be -1",
        ));
    }
    let mut sorted: Vec<_> = topic.assignments.iter().collect();
    sorted.sort_by_key(|assignment| assignment.partition_index);
    if !sorted.iter().zip(0..).all(|(assignment, index)| assignment.partition_index == index) {
        let message = "the assigned partitions must be numbered consecutively from 0";
        return Err(Failure::new(code::INVALID_REPLICA_ASSIGNMENT, message));
    }
    let assignments = sorted.iter().map(|assignment| replicas(&assignment.broker_ids));
    assignments.collect::<Result<_, _>>().map(Placement::Assigned)
}

fn count(value: i32, code: i16, what: &str) -> Result<Option<u32>, Failure> {
    match value {
        DEFAULT => Ok(None),
        1.. => Ok(Some(value.unsigned_abs())),
        _ => Err(Failure::new(
            code,
            format!("the {what} must be positive, or -1 for the default, not {value}"),
        )),
    }
}

fn creation_result(
    cx: &Context,
    request: CreatableTopic,
    result: Result<TopicInfo, Failure>,
) -> TaggedResult {
    let mut outcome = TaggedResult::default();
    (outcome.error_code, outcome.error_message) = fields(&result);
    outcome.name = request.name;
    let Ok(topic) = result else { return outcome };
    outcome.topic_id = topic.id.map(|id| Uuid(id.0)).unwrap_or_default();
    // The configs include the cluster's defaults, which `Create` alone does not reveal (KIP-525).
    if !cx.session.is_allowed(Operation::DescribeConfigs, Resource::Topic(&outcome.name)) {
        outcome.topic_config_error_code = code::TOPIC_AUTHORIZATION_FAILED;
        return outcome;
    }
    // Unlike `DescribeConfigs`, this repeats a value as the request has spelled it.
    let given = |name| request.configs.iter().rfind(|config| config.name == name)?.value.clone();
    let configs = topic.configs.iter().map(|config| CreatableTopicConfigs {
        name: config.spec.name().to_owned(),
        value: given(config.spec.name()).or_else(|| Some(config.kafka_value())),
        config_source: source_id(config.source()),
        ..Default::default()
    });
    outcome.num_partitions = topic.partitions as i32;
    outcome.replication_factor = topic.replication_factor as i16;
    outcome.configs = Some(configs.collect());
    outcome
}

pub(crate) async fn create_partitions(
    cx: &Context,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let admin = &cx.session.admin(request.timeout_ms).validate_only(request.validate_only);
    let mut changes = Vec::new();
    for (topic, is_repeated) in flag_repeats(request.topics, |topic| topic.name.clone()) {
        changes.push((Target::Topic(topic.name.clone()), async move {
            let result = match is_repeated {
                true => Err(Failure::repeated()),
                false => add_partitions(admin, &topic).await,
            };
            let (error_code, error_message) = fields(&result);
            CreatePartitionsTopicResult { name: topic.name, error_code, error_message }
        }));
    }
    let results = in_rounds(changes).await;
    let grown = results.iter().filter(|topic| topic.error_code == code::NONE);
    let grown: Vec<_> = grown.map(|topic| topic.name.clone()).collect();
    wait_for_leaders(admin, &grown).await;
    CreatePartitionsResponse { results, ..Default::default() }
}

async fn add_partitions(admin: &Admin, topic: &CreatePartitionsTopic) -> Result<(), Failure> {
    // Some clients send an empty list instead of null.
    let listed = topic.assignments.as_ref().filter(|listed| !listed.is_empty());
    let assignments = listed
        .map(|listed| listed.iter().map(|one| replicas(&one.broker_ids)).collect())
        .transpose()?;
    let partitions = u32::try_from(topic.count).unwrap_or(0);
    Ok(admin.add_partitions(&topic.name, partitions, assignments).await?)
}

/// Waits for the new partitions to elect leaders, so that the client can produce as soon as it has
/// the response. The partitions exist with or without a leader, so a timeout is not an error.
async fn wait_for_leaders(admin: &Admin, topics: &[String]) {
    if let Err(err) = admin.wait_for_leaders(topics).await {
        debug!(%err, "responding before all new partitions have a leader");
    }
}

pub(crate) async fn delete_topics(
    cx: &Context,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let admin = &cx.session.admin(request.timeout_ms);
    // Before version 6, the request lists topics only by name, in `topic_names`.
    let by_name = |name| DeleteTopicState { name: Some(name), ..Default::default() };
    let topics = request.topics.into_iter().chain(request.topic_names.into_iter().map(by_name));
    let mut changes = Vec::new();
    for (mut topic, is_repeated) in
        flag_repeats(topics.collect(), |it| (it.name.clone(), it.topic_id.0))
    {
        let known =
            || cx.session.topic_name(TopicId(topic.topic_id.0)).map(|name| name.to_string());
        let target = topic.name.clone().or_else(known).map_or(Target::Other, Target::Topic);
        changes.push((target, async move {
            let result = match is_repeated {
                true => Err(Failure::repeated()),
                false => delete_topic(admin, &mut topic).await,
            };
            let (error_code, error_message) = fields(&result);
            let DeleteTopicState { name, topic_id } = topic;
            DeletableTopicResult { name, topic_id, error_code, error_message }
        }));
    }
    DeleteTopicsResponse { responses: in_rounds(changes).await, ..Default::default() }
}

/// Deletes a topic by name or by id. Fills in the missing name or id in `topic`, for the response.
async fn delete_topic(admin: &Admin, topic: &mut DeleteTopicState) -> Result<(), Failure> {
    match (&topic.name, topic.topic_id.0) {
        (Some(name), 0) => topic.topic_id = Uuid(admin.delete_topic(name).await?.0),
        (None, id @ 1..) => topic.name = Some(admin.delete_topic_by_id(TopicId(id)).await?),
        _ => return Err(Failure::invalid_request("specify either the topic's name or its id")),
    }
    Ok(())
}

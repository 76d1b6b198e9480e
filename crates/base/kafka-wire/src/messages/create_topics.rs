//! `CreateTopics`, versions 0 to 7.

use crate::schema::structs;
use crate::{ApiKey, Message, Uuid};

structs! {
    CreateTopicsRequest {
        topics: Vec<CreatableTopic>,
        timeout_ms: i32 = 60000,
        validate_only: bool [1..],
    }
    CreatableTopic {
        name: String,
        num_partitions: i32,
        replication_factor: i16,
        assignments: Vec<CreatableReplicaAssignment>,
        configs: Vec<CreatableTopicConfig>,
    }
    CreatableReplicaAssignment {
        partition_index: i32,
        broker_ids: Vec<i32>,
    }
    CreatableTopicConfig {
        name: String,
        value: Option<String>,
    }
    CreateTopicsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<CreatableTopicResult>,
    }
    CreatableTopicResult {
        name: String,
        topic_id: Uuid [7..],
        error_code: i16,
        error_message: Option<String> [1..],
        num_partitions: i32 [5..] = -1,
        replication_factor: i16 [5..] = -1,
        configs: Option<Vec<CreatableTopicConfigs>> [5..] = Some(Vec::new()),
    }
    CreatableTopicConfigs {
        name: String,
        value: Option<String>,
        read_only: bool,
        config_source: i8 = -1,
        is_sensitive: bool,
    }
    /// [`CreateTopicsResponse`] with the tagged field that [`CreatableTopicResult`] lacks. Programs
    /// construct that struct, so it cannot get another field.
    TaggedResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<TaggedResult>,
    }
    TaggedResult {
        name: String,
        topic_id: Uuid [7..],
        error_code: i16,
        error_message: Option<String> [1..],
        topic_config_error_code: i16 [5..] tag 0,
        num_partitions: i32 [5..] = -1,
        replication_factor: i16 [5..] = -1,
        configs: Option<Vec<CreatableTopicConfigs>> [5..] = Some(Vec::new()),
    }
}

impl Message for TaggedResponse {
    const API: ApiKey = ApiKey::CreateTopics;
}

//! `DeleteTopics`, versions 0 to 6.

use crate::Uuid;
use crate::schema::structs;

structs! {
    DeleteTopicsRequest {
        topics: Vec<DeleteTopicState> [6..],
        topic_names: Vec<String> [..=5],
        timeout_ms: i32,
    }
    DeleteTopicState {
        name: Option<String>,
        topic_id: Uuid,
    }
    DeleteTopicsResponse {
        throttle_time_ms: i32 [1..],
        responses: Vec<DeletableTopicResult>,
    }
    DeletableTopicResult {
        name: Option<String>,
        topic_id: Uuid [6..],
        error_code: i16,
        error_message: Option<String> [5..],
    }
}

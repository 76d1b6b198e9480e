//! `DeleteShareGroupOffsets`, version 0.

use crate::Uuid;
use crate::schema::structs;

structs! {
    DeleteShareGroupOffsetsRequest {
        group_id: String,
        topics: Vec<RequestTopic>,
    }
    RequestTopic {
        topic_name: String,
    }
    DeleteShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
        responses: Vec<ResponseTopic>,
    }
    ResponseTopic {
        topic_name: String,
        topic_id: Uuid,
        error_code: i16,
        error_message: Option<String>,
    }
}

//! `DescribeShareGroupOffsets`, versions 0 to 1.

use crate::Uuid;
use crate::schema::structs;

structs! {
    DescribeShareGroupOffsetsRequest {
        groups: Vec<RequestGroup>,
    }
    RequestGroup {
        group_id: String,
        topics: Option<Vec<RequestTopic>>,
    }
    RequestTopic {
        topic_name: String,
        partitions: Vec<i32>,
    }
    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        groups: Vec<ResponseGroup>,
    }
    ResponseGroup {
        group_id: String,
        topics: Vec<ResponseTopic>,
        error_code: i16,
        error_message: Option<String>,
    }
    ResponseTopic {
        topic_name: String,
        topic_id: Uuid,
        partitions: Vec<ResponsePartition>,
    }
    ResponsePartition {
        partition_index: i32,
        start_offset: i64,
        leader_epoch: i32,
        lag: i64 [1..] = -1,
        error_code: i16,
        error_message: Option<String>,
    }
}

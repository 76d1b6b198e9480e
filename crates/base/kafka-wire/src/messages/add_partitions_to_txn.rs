//! `AddPartitionsToTxn`, versions 0 to 3. Only Kafka's brokers send the later ones.

use crate::schema::structs;

structs! {
    AddPartitionsToTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        topics: Vec<AddPartitionsToTxnTopic>,
    }
    AddPartitionsToTxnTopic {
        name: String,
        partitions: Vec<i32>,
    }
    AddPartitionsToTxnResponse {
        throttle_time_ms: i32,
        results: Vec<AddPartitionsToTxnTopicResult>,
    }
    AddPartitionsToTxnTopicResult {
        name: String,
        results: Vec<AddPartitionsToTxnPartitionResult>,
    }
    AddPartitionsToTxnPartitionResult {
        partition_index: i32,
        error_code: i16,
    }
}

//! The limits of queues.

use tidelog_core::limits::*;
use tidelog_metadata::{BINDINGS_MAX, EXCHANGE_BYTES_MAX, EXCHANGES_MAX, QUEUES_MAX};
use tidelog_state::queue::{
    ENTRIES_PER_PARTITION_MAX, ENTRIES_PER_QUEUE_MAX, QUEUES_PER_TOPIC_MAX,
};

use super::{Row, row, size};

pub(super) fn rows() -> Vec<Row> {
    vec![
        row("queues in a cluster", QUEUES_MAX.to_string(), "`INVALID_REQUEST`")
            .reported(Limit::Metadata),
        row("queues on one topic", QUEUES_PER_TOPIC_MAX.to_string(), "`INVALID_REQUEST`")
            .reported(Limit::Metadata),
        row("AMQP exchanges in a cluster", EXCHANGES_MAX.to_string(), "the channel is closed")
            .reported(Limit::Metadata),
        row("AMQP bindings in a cluster", BINDINGS_MAX.to_string(), "the channel is closed")
            .reported(Limit::Metadata),
        row(
            "keys and arguments of all bindings of an exchange",
            size(EXCHANGE_BYTES_MAX),
            "the channel is closed",
        ),
        row("size of an AMQP message body", size(AMQP_BODY_BYTES_MAX), "the channel is closed"),
        row("keys in `CC` and `BCC`", EXTRA_KEYS_MAX.to_string(), "the channel is closed"),
        row("words in those keys", EXTRA_KEY_WORDS_MAX.to_string(), "the channel is closed"),
        row(
            "uncommitted AMQP messages of a broker",
            "`limits.receive_bytes`, apart from other requests".to_owned(),
            "the connection is closed",
        )
        .reported(Limit::ReceiveBytes),
        row(
            "uncommitted AMQP messages of one user, with ACLs enforced",
            "half of `limits.receive_bytes`".to_owned(),
            "the connection is closed",
        )
        .reported(Limit::ReceiveBytes),
        row(
            "unfinished and uncommitted messages of one AMQP connection",
            "half of `limits.receive_bytes`".to_owned(),
            "the connection is closed",
        )
        .reported(Limit::ReceiveBytes),
        row(
            "size of an SQS request that sends no message",
            size(SQS_CONTROL_BYTES_MAX),
            "status 413",
        ),
        row(
            "headers of an SQS or schema registry request",
            size(HTTP_BUFFER_BYTES_MAX),
            "status 431",
        ),
        row("JSON values in an SQS request", SQS_VALUES_MAX.to_string(), "`InvalidParameterValue`"),
        row(
            "size of a record that a queue delivers, uncompressed",
            size(tidelog_types::queue::RECORD_BYTES_MAX),
            "`MESSAGE_TOO_LARGE` on a protected topic, otherwise it is set aside",
        ),
        row(
            "leased, delayed and held-back records of one queue in a partition",
            ENTRIES_PER_QUEUE_MAX.to_string(),
            "later records wait",
        )
        .reported(Limit::QueueRecords),
        row(
            "the same for all queues of a partition",
            ENTRIES_PER_PARTITION_MAX.to_string(),
            "later records wait",
        )
        .reported(Limit::QueueRecords),
        row(
            "delayed records of one queue in a partition",
            DELAYED_RECORDS_MAX.to_string(),
            "`QUEUE_FULL`",
        )
        .reported(Limit::QueueRecords),
        row(
            "size of a record's id for deduplication",
            size(RECORD_ID_BYTES_MAX),
            "`INVALID_REQUEST`",
        ),
        row(
            "AMQP consumers and `Work` streams",
            QUEUE_CONSUMERS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        )
        .reported(Limit::QueueConsumers),
    ]
}

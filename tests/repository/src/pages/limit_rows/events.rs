//! The limits of keys, causes and schemas.

use tidelog_core::limits::*;
use tidelog_metadata::{SCHEMAS_BYTES_MAX, SUBJECTS_MAX, VERSIONS_MAX};
use tidelog_schema::DEPTH_MAX;
use tidelog_types::schema::SCHEMA_BYTES_MAX;

use super::{Row, row, size};

pub(super) fn rows() -> Vec<Row> {
    vec![
        row("concurrent `KeyService` calls", KEY_CALLS_MAX.to_string(), "`RESOURCE_EXHAUSTED`")
            .reported(Limit::KeyCalls),
        row(
            "those of them that wait for a consumer group",
            GROUP_WAITS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        )
        .reported(Limit::GroupWaits),
        row(
            "size of a page of `History` or `Scan`",
            size(KEY_PAGE_BYTES_MAX),
            "the rest comes with the next page",
        ),
        row("partitions of one `Watch`", WATCH_PARTITIONS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("concurrent `TraceEvent` calls", TRACE_CALLS_MAX.to_string(), "`RESOURCE_EXHAUSTED`")
            .reported(Limit::TraceCalls),
        row(
            "events in a causal tree",
            TRACE_EVENTS_MAX.to_string(),
            "the tree is reported as incomplete",
        ),
        row("size of a schema", size(SCHEMA_BYTES_MAX), "`INVALID_SCHEMA`"),
        row(
            "nesting of a schema (half of it for Protobuf)",
            DEPTH_MAX.to_string(),
            "`INVALID_SCHEMA`",
        ),
        row(
            "schemas that one schema refers to, directly or not",
            SCHEMA_DEPENDENCIES_MAX.to_string(),
            "`INVALID_SCHEMA`",
        ),
        row("total size of those schemas", size(SCHEMA_DEPENDENCY_BYTES_MAX), "`INVALID_SCHEMA`"),
        row("size of all schemas in a cluster", size(SCHEMAS_BYTES_MAX), "`INVALID_SCHEMA`")
            .reported(Limit::Metadata),
        row("subjects in a cluster", SUBJECTS_MAX.to_string(), "`INVALID_SCHEMA`")
            .reported(Limit::Metadata),
        row("versions of a subject", VERSIONS_MAX.to_string(), "`INVALID_SCHEMA`")
            .reported(Limit::Metadata),
        row(
            "concurrent calls that register or check a schema",
            SCHEMA_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        )
        .reported(Limit::SchemaCalls),
    ]
}

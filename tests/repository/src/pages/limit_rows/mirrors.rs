//! The limits of mirrors.

use tidelog_core::limits::*;
use tidelog_metadata::MIRRORS_MAX;
use tidelog_state::partition::MIRROR_OFFSET_MAX;

use super::{Row, row, size};

pub(super) fn rows() -> Vec<Row> {
    const REPORTED: &str = "`mirror status` names the cause";
    vec![
        row("mirrors", MIRRORS_MAX.to_string(), "`INVALID_REQUEST`").reported(Limit::Metadata),
        row("brokers of a mirror's source", MIRROR_SOURCE_BROKERS_MAX.to_string(), REPORTED),
        row("size of a source's response", size(MIRROR_RESPONSE_BYTES_MAX), REPORTED),
        row(
            "array elements in a source's response",
            MIRROR_RESPONSE_ELEMENTS_MAX.to_string(),
            REPORTED,
        ),
        row("offsets of a source", MIRROR_OFFSET_MAX.to_string(), REPORTED),
        row(
            "memory for the sources' responses above 1MiB",
            size(MIRROR_BYTES_MAX),
            "the mirror waits",
        ),
        row("offset gap of a failover", MIRROR_GAP_MAX.to_string(), "`INVALID_REQUEST`"),
    ]
}

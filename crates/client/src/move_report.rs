//! The report with which restores, promotions and failovers end.

use tidelog_proto::v1;
use tidelog_types::Timestamp;

/// What a restore, a promotion or a failover lacks. The cluster keeps its last 32 reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MoveReport {
    /// `cluster restore`, `topic restore`, `mirror promote` or `mirror failover`.
    pub command: String,
    /// The id of the lost cluster, the restored topic, or the mirror.
    pub source: String,
    /// When the command ran.
    pub time: Timestamp,
    /// Apart from `losses` and `topics_left_behind`, the cluster has every record that the source had
    /// acknowledged by this time. `None` if no such time is known.
    pub complete_to: Option<Timestamp>,
    /// What is missing or damaged.
    pub losses: Vec<String>,
    /// The topics whose records were not moved.
    pub topics_left_behind: Vec<String>,
    /// The groups that have committed offsets since `complete_to`. They skip input whose output may be missing.
    pub groups_ahead: Vec<String>,
    /// The groups that were given their offsets of that time instead.
    pub groups_rewound: Vec<String>,
    /// Whether a list was cut at 200 entries.
    pub is_truncated: bool,
}

impl MoveReport {
    pub(crate) fn from_proto(wire: v1::MoveReport) -> Self {
        Self {
            command: wire.command,
            source: wire.source,
            time: Timestamp(wire.time_ms),
            complete_to: wire.complete_time_ms.map(Timestamp),
            losses: wire.losses,
            topics_left_behind: wire.topics_left_behind,
            groups_ahead: wire.groups_ahead,
            groups_rewound: wire.groups_rewound,
            is_truncated: wire.is_truncated,
        }
    }
}

//! Which version of each format this build reads and writes.

use tidelog_log::formats;
use tidelog_state::{group, partition};

use crate::identity;

/// A versioned file or wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    /// The format's name.
    pub name: &'static str,
    /// The newest version that this build reads. It also reads all earlier versions.
    /// It writes this version unless the cluster's feature level requires an older one.
    pub version: u32,
}

/// Lists the broker's formats. Each version constant is defined next to the code that writes it.
#[must_use]
pub fn formats() -> Vec<Format> {
    let format = |name, version| Format { name, version };
    vec![
        format("segment", formats::SEGMENT),
        format("start point", formats::CHECKPOINT),
        format("votes", formats::VOTES),
        format("journal", formats::JOURNAL),
        format("metadata snapshot", tidelog_metadata::SNAPSHOT_VERSION.into()),
        format("partition snapshot", partition::SNAPSHOT_VERSION.into()),
        format("group snapshot", group::SNAPSHOT_VERSION.into()),
        format("archive", tidelog_state::archive::VERSION_MAX.into()),
        format("identity", identity::FORMAT),
        format("protocol", tidelog_proto::PROTOCOL),
    ]
}

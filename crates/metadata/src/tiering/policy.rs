//! The topic configs of tiered storage, which are Kafka's (KIP-405, KIP-950) and the upload interval.

use std::time::Duration;

pub(crate) const COPY_DISABLE: &str = "remote.log.copy.disable";
pub(crate) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub(crate) const ENABLE: &str = "remote.storage.enable";
pub(crate) const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
pub(crate) const LOCAL_RETENTION_MS: &str = "local.retention.ms";
pub(crate) const UPLOAD_INTERVAL_MS_DEFAULT: i64 = 600_000;

/// What a topic does with the object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TierMode {
    /// It uploads and evicts nothing. Earlier uploads stay readable until retention deletes them.
    #[default]
    Off,
    /// It uploads its records.
    On,
    /// It deletes its uploads.
    Deleting,
}

/// The effective configs of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierPolicy {
    /// The mode.
    pub mode: TierMode,
    /// Whether the mode is `Off` only because of `remote.log.copy.disable`.
    pub is_paused: bool,
    /// The age at which an uploaded segment is evicted. `None` leaves it to retention.
    pub local_retention: Option<Duration>,
    /// The size of the local log above which uploaded segments are evicted.
    pub local_retention_bytes: Option<u64>,
    /// The age at which a record is uploaded, even if its object is not full.
    pub upload_interval: Duration,
}

impl TierPolicy {
    /// Whether the topic's records are meant to be in the backup.
    #[must_use]
    pub fn is_backed_up(self) -> bool {
        self.mode == TierMode::On || self.is_paused
    }
}

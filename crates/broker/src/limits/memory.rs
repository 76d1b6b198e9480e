//! What the memory of a broker adds up to at most, out of its limits.

use super::{
    CONNECTION_WINDOW_BYTES, HTTP_CONNECTIONS_MAX, INFLATE_BYTES_MAX, INFLATING_MAX,
    KEYS_SEARCHING_MAX, SMALL_BATCH_BYTES_MAX, SUBSCRIBE_BYTES_MAX, SUBSCRIBE_PIECE_BYTES_LEAST,
    SUBSCRIPTION_PIECES_MAX, SUBSCRIPTIONS_MAX,
};
use crate::config::Config;
use tidelog_log::cache::UNFLUSHED_BYTES_MAX;
use tidelog_raft::COMPACT_INFLATE_BYTES_MAX;

/// What a broker takes before it does anything, in bytes.
pub(super) const MEMORY_BASE: u64 = 64 << 20;

/// How often the bytes of a batch stand in memory until its ack: as received, and once on their way
/// to each of two followers.
pub(super) const IN_FLIGHT_COPIES: u64 = 3;

/// How often the bytes of an answer stand in memory: as read, and as sent.
pub(super) const FETCH_COPIES: u64 = 2;

/// How often what a batch inflates to stands in memory: while it grows it is copied.
const INFLATE_COPIES: usize = 2;

/// How many small compressed batches are validated at once: on half of `storage.read_threads`, so that
/// the other half stays free for reads.
#[must_use]
pub fn validations_max(config: &Config) -> usize {
    (config.storage.read_threads as usize / 2).max(KEYS_SEARCHING_MAX)
}

/// The most decompressed bytes in memory at once, for `FetchRecords` and for validation.
pub(super) fn decompressed_bytes(config: &Config) -> u64 {
    let small = validations_max(config) * SMALL_BATCH_BYTES_MAX;
    (INFLATE_COPIES * (INFLATING_MAX * INFLATE_BYTES_MAX + small)) as u64
}

/// What a call takes beside its messages, in bytes: headers, tasks, queues.
pub(super) const CALL_BYTES: u64 = 32 << 10;

/// What a fetch stream may hold even when `limits.fetch_bytes` are used up, in bytes: a response of
/// one small batch.
pub(super) const FETCH_STREAM_BYTES: u64 = 128 << 10;

/// What compacting a log takes beside its keys, in bytes: a batch as it was inflated, what is left of
/// it, and an entry of the log.
pub(super) const COMPACT_BYTES: u64 = 3 * COMPACT_INFLATE_BYTES_MAX as u64;

/// What all subscriptions hold at most, in bytes, most of it by the last of their pieces each.
pub(super) const SUBSCRIPTIONS_BYTES: u64 = (SUBSCRIBE_BYTES_MAX
    + SUBSCRIPTIONS_MAX * SUBSCRIPTION_PIECES_MAX * SUBSCRIBE_PIECE_BYTES_LEAST)
    as u64;

/// What the memory of a broker with this configuration adds up to at most, in bytes, as long as
/// topics keep the default of `max.message.bytes`. Partitions that it hosts come on top, see
/// [`MEMORY_PER_REPLICA`].
#[must_use]
pub fn memory_bytes_max(config: &Config) -> u64 {
    let limits = &config.limits;
    MEMORY_BASE
        + config.storage.tail_cache.0
        + UNFLUSHED_BYTES_MAX
        + IN_FLIGHT_COPIES * limits.in_flight_bytes.0
        + FETCH_COPIES * limits.fetch_bytes.0
        + limits.receive_bytes.0
        + u64::from(limits.connections) * u64::from(CONNECTION_WINDOW_BYTES)
        + u64::from(limits.calls) * CALL_BYTES
        + u64::from(limits.fetch_streams) * FETCH_STREAM_BYTES
        + decompressed_bytes(config)
        + FETCH_COPIES * SUBSCRIPTIONS_BYTES
        + config.storage.compact_keys.0
        + COMPACT_BYTES
}

/// What a replica takes, in bytes.
pub const MEMORY_PER_REPLICA: u64 = 512 << 10;

/// Files that a replica has open at most, as a rule: the segment that takes entries, and a closed one that
/// is read. One that sleeps has the first alone.
pub const OPEN_FILES_PER_REPLICA: u64 = 2;

/// Open files beside replicas and connections: the votes, the view, the runtime, the log, and what is
/// open for a moment.
pub(super) const OPEN_FILES_BASE: u64 = 256;

/// The open files of a broker with this configuration at most, connections among them, while it hosts so
/// many replicas.
#[must_use]
pub fn open_files_max(config: &Config, replicas: u64) -> u64 {
    OPEN_FILES_BASE
        + u64::from(config.limits.connections)
        + HTTP_CONNECTIONS_MAX as u64
        + replicas * OPEN_FILES_PER_REPLICA
}

/// The connections of clients that are taken: as configured, but never more than half of the files that the process
/// may open: without the other half there would be none for logs.
#[must_use]
pub fn connections_max(config: &Config, files: Option<u64>) -> usize {
    let half = files.map_or(u64::MAX, |files| files / 2);
    u64::from(config.limits.connections).min(half) as usize
}

/// How many log files are kept open if the process may open `files` files; `None` for no limit. The rest
/// is reserved for client connections, other brokers, monitoring and the runtime.
#[must_use]
pub fn log_files_max(config: &Config, files: Option<u64>) -> Option<usize> {
    let allowed = files?;
    let reserve = (OPEN_FILES_BASE + HTTP_CONNECTIONS_MAX as u64).min(allowed / 4);
    let left = allowed - connections_max(config, files) as u64 - reserve;
    Some(usize::try_from(left).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_files_grow_with_connections_and_replicas() {
        let mut config = Config::default();
        let few = open_files_max(&config, 0);
        assert!(few > u64::from(config.limits.connections), "{few}");
        assert_eq!(open_files_max(&config, 1_000) - few, 2_000);
        config.limits.connections += 5;
        assert_eq!(open_files_max(&config, 0) - few, 5);
    }

    #[test]
    fn logs_leave_files_for_connections() {
        let config = Config::default();
        assert_eq!(log_files_max(&config, None), None);
        assert_eq!(log_files_max(&config, Some(128)), Some(32));
        assert_eq!(log_files_max(&config, Some(1024)), Some(256));
        assert_eq!(log_files_max(&config, Some(open_files_max(&config, 1_000))), Some(2_000));
    }

    #[test]
    fn connections_leave_files_for_logs() {
        let config = Config::default();
        assert_eq!(connections_max(&config, None), config.limits.connections as usize);
        assert_eq!(connections_max(&config, Some(1_000_000)), config.limits.connections as usize);
        assert_eq!(connections_max(&config, Some(1024)), 512);
    }
}

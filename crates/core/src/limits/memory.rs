//! Derives a broker's maximum memory use and open files from its limits.

use tidelog_log::cache::UNSTORED_BYTES_MAX;
use tidelog_raft::COMPACT_DECOMPRESS_BYTES_MAX;
use tidelog_text::Endpoint;

use super::{
    DECOMPRESSED_BYTES_MAX, DECOMPRESSIONS_MAX, HTTP_CONNECTIONS_MAX, INTERNAL_CONNECTIONS_MAX,
    SMALL_BATCH_BYTES_MAX, SUBSCRIBE_BYTES_MAX, SUBSCRIBE_CHUNK_BYTES_MIN, SUBSCRIPTION_CHUNKS_MAX,
    VALIDATIONS_MIN,
};
use crate::config::{Config, TlsMode};

/// The memory of an idle broker, in bytes.
pub const MEMORY_BASE: u64 = 64 << 20;

/// How many copies of a produced batch are in memory until it is acked: the received one, and one
/// for each of two followers.
pub const IN_FLIGHT_COPIES: u64 = 3;

/// How many copies of a fetch response are in memory: the data read from the log, and the data
/// being sent.
pub const FETCH_COPIES: u64 = 2;

/// How many copies of a decompressed batch can be in memory: two, because its buffer is copied when
/// it grows.
const INFLATE_COPIES: usize = 2;

/// How many small batches the broker can decompress while it decompresses a large one. It is half of
/// `storage.read_threads`, but at least [`VALIDATIONS_MIN`].
#[must_use]
pub fn validations_max(config: &Config) -> usize {
    (config.storage.read_threads as usize / 2).max(VALIDATIONS_MIN)
}

/// The maximum memory for decompressed batches, in bytes. The broker decompresses them to serve
/// `FetchRecords` and to validate produced records.
pub fn decompressed_bytes(config: &Config) -> u64 {
    (INFLATE_COPIES * decompression_budget(config)) as u64
}

/// The most bytes that the batches which are being decompressed may grow to, in total.
pub fn decompression_budget(config: &Config) -> usize {
    DECOMPRESSIONS_MAX * DECOMPRESSED_BYTES_MAX + validations_max(config) * SMALL_BATCH_BYTES_MAX
}

/// The default memory for clients grows with `limits.connections` up to this many. Further
/// connections share it.
const SIZED_CONNECTIONS_MAX: u32 = 1_024;

/// The default of `limits.client_bytes` without TLS.
pub fn default_client_bytes(config: &Config) -> u64 {
    let share = |count: u32, count_max: u32, bytes: u64| u64::from(count.min(count_max)) * bytes;
    (128 << 20)
        + share(config.limits.connections, SIZED_CONNECTIONS_MAX, 2 << 20)
        + share(config.limits.calls, 4_096, 32 << 10)
        + share(config.limits.fetch_streams, 1_024, 128 << 10)
}

/// The effective value of `limits.client_bytes`.
pub(crate) fn client_bytes(settings: &Config) -> u64 {
    settings
        .limits
        .client_bytes
        .map_or_else(|| default_client_bytes(settings) + tls_bytes(settings), |bytes| bytes.0)
}

/// The memory that compaction needs in addition to its table of record keys, in bytes: a
/// decompressed batch, its retained records and a log entry.
pub const COMPACT_BYTES: u64 = 3 * COMPACT_DECOMPRESS_BYTES_MAX as u64;

/// What a subscription takes from `limits.client_bytes`: the small reads that it may still make when
/// the subscriptions' own budget is exhausted.
pub const SUBSCRIPTION_BYTES: usize =
    FETCH_COPIES as usize * SUBSCRIPTION_CHUNKS_MAX * SUBSCRIBE_CHUNK_BYTES_MIN;

/// The maximum memory use of a broker with these settings, in bytes, if topics keep the default
/// `max.message.bytes`. Each hosted replica adds [`MEMORY_PER_REPLICA`].
#[must_use]
pub fn total_memory_bytes_max(settings: &Config) -> u64 {
    let amqp_transactions = settings.amqp.bind.as_ref().map(|_| settings.limits.receive_bytes.0);
    let fetch_sessions = settings.kafka.bind.as_ref().map(|_| settings.limits.fetch_bytes.0);
    memory_bytes_max(settings) - default_client_bytes(settings)
        + client_bytes(settings)
        + amqp_transactions.unwrap_or_default()
        + fetch_sessions.unwrap_or_default()
        + settings.remote.memory_bytes_max()
}

/// What TLS adds to the default of `limits.client_bytes`.
fn tls_bytes(settings: &Config) -> u64 {
    let (mut clients, mut others) = (0, 0);
    for (id, _) in settings.tls_of_listeners().filter(|(_, tls)| tls.mode != TlsMode::Off) {
        match id.endpoint {
            Endpoint::Internal => others += INTERNAL_CONNECTIONS_MAX,
            Endpoint::Http => others += HTTP_CONNECTIONS_MAX,
            _ => clients = settings.limits.connections.min(SIZED_CONNECTIONS_MAX) as usize,
        }
    }
    ((clients + others) * tidelog_tls::CONNECTION_BYTES) as u64
}

/// Like [`total_memory_bytes_max`], for a broker without TLS and without a Kafka or AMQP
/// listener.
#[must_use]
pub fn memory_bytes_max(config: &Config) -> u64 {
    let limits = &config.limits;
    MEMORY_BASE
        + config.storage.tail_cache.0.max(UNSTORED_BYTES_MAX)
        + IN_FLIGHT_COPIES * limits.in_flight_bytes.0
        + FETCH_COPIES * limits.fetch_bytes.0
        + limits.receive_bytes.0
        + default_client_bytes(config)
        + decompressed_bytes(config)
        + FETCH_COPIES * SUBSCRIBE_BYTES_MAX as u64
        + config.storage.compact_keys.0
        + COMPACT_BYTES
}

/// The memory to plan for one replica, in bytes. It leaves room for the queues of a busy one.
pub const MEMORY_PER_REPLICA: u64 = 1 << 20;

/// The memory for each ACL and each user, with the copies that a change and a snapshot make.
pub const MEMORY_PER_ACL: u64 = 4 << 10;

/// The files that a replica normally has open at most: its active segment, and a closed segment
/// that is being read. An idle replica has only its active segment open.
pub const OPEN_FILES_PER_REPLICA: u64 = 2;

/// The open files other than those of replicas and connections: the file of Raft votes, the
/// metadata's key-value store, the runtime, log output and short-lived files.
pub const OPEN_FILES_BASE: u64 = 256;

/// The most file descriptors, including connections, that a broker with this configuration needs to
/// host `replicas` replicas.
#[must_use]
pub fn open_files_max(config: &Config, replicas: u64) -> u64 {
    let connections = u64::from(config.limits.connections);
    let others = OPEN_FILES_BASE + HTTP_CONNECTIONS_MAX as u64 + replicas * OPEN_FILES_PER_REPLICA;
    // Connections get at most half of the files.
    connections + others.max(connections)
}

/// The maximum number of client connections: `limits.connections`, capped at half of the process's
/// open file limit so that descriptors remain for logs.
#[must_use]
pub fn connections_max(config: &Config, files: Option<u64>) -> usize {
    let half = files.map_or(u64::MAX, |files| files / 2);
    u64::from(config.limits.connections).min(half) as usize
}

/// How many log files may be open at once, given the process's open file limit `files`. Returns
/// `None` if there is no limit. The remaining file descriptors are reserved for client connections,
/// other brokers, monitoring and the runtime.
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
    fn the_stated_open_files_suffice_for_all_connections_and_replicas() {
        let config = Config::default();
        for replicas in [0, 1_000, 10_000] {
            let files = Some(open_files_max(&config, replicas));
            assert_eq!(connections_max(&config, files), config.limits.connections as usize);
            assert!(log_files_max(&config, files) >= Some(2 * replicas as usize));
        }
    }

    #[test]
    fn lower_limits_of_calls_lower_the_memory_bound() {
        let mut config = Config::default();
        assert_eq!(memory_bytes_max(&config), 3584 << 20);
        config.limits.calls = 1024;
        config.limits.fetch_streams = 256;
        assert_eq!(memory_bytes_max(&config), 3392 << 20);
    }

    #[test]
    fn logs_leave_files_for_connections() {
        let config = Config::default();
        assert_eq!(log_files_max(&config, None), None);
        assert_eq!(log_files_max(&config, Some(128)), Some(32));
        assert_eq!(log_files_max(&config, Some(1024)), Some(256));
        assert_eq!(log_files_max(&config, Some(open_files_max(&config, 5_000))), Some(10_000));
    }

    #[test]
    fn connections_leave_files_for_logs() {
        let config = Config::default();
        assert_eq!(connections_max(&config, None), config.limits.connections as usize);
        assert_eq!(connections_max(&config, Some(1_000_000)), config.limits.connections as usize);
        assert_eq!(connections_max(&config, Some(1024)), 512);
    }
}

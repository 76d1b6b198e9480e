//! Generates `docs/limits.md`.

mod table;

use std::fmt::Write;

use tidelog_log::cache::UNFLUSHED_BYTES_MAX;

use self::table::{Row, rows};
use super::memory::{
    CALL_BYTES, COMPACT_BYTES, FETCH_COPIES, FETCH_STREAM_BYTES, IN_FLIGHT_COPIES, MEMORY_BASE,
    OPEN_FILES_BASE, SUBSCRIPTIONS_BYTES, decompressed_bytes,
};
use super::*;
use crate::config::{ByteSize, Config, RemoteConfig};

/// Generates `docs/limits.md`, the reference of all limits.
#[must_use]
pub fn reference() -> String {
    let mut page = "# Broker limits

Exceeding a limit has a defined result and does not harm the broker. Limits with a key are configurable;
see `config.md`. The others are fixed by the protocol or the code. The limits on topics, names and clusters
are defined in `tidelog-state`. This page is generated from the code.

| limit | value | key | when exceeded |
|---|---|---|---|
"
    .to_owned();
    for Row { name, value, key, beyond } in rows() {
        let key = if key.is_empty() { String::new() } else { format!("`{key}`") };
        writeln!(page, "| {name} | {value} | {key} | {beyond} |")
            .expect("writing to a string cannot fail");
    }
    let size = |bytes: u64| ByteSize(bytes).to_string();
    write!(
        page,
        "
## Memory

These limits bound a broker's memory. The maximum is the sum of:

- {} for the broker itself
- `storage.tail_cache`, and {} for entries that wait for a slow disk
- {IN_FLIGHT_COPIES} x `limits.in_flight_bytes`, {FETCH_COPIES} x `limits.fetch_bytes` and `limits.receive_bytes`
- `limits.receive_bytes` again for uncommitted messages, if the AMQP listener is on
- `limits.fetch_bytes` again for fetch sessions, if the Kafka listener is on
- `remote.cache`, and one object of up to {} for each of `remote.uploads`, if `remote.url` is set
- an HTTP/2 window or Kafka buffers of {} for each of `limits.connections`
- {} for each connection that a listener with TLS allows, including the internal one
- {} for each of `limits.calls`, and {} for each of `limits.fetch_streams`
- {} for decompression, and {} for subscriptions
- `storage.compact_keys` and {} for compaction
- {} for each replica

With the defaults and no replicas the sum is {}. Most of that is reached only if all connections fill their
windows at once. The metric `tidelog_memory_bytes_max` reports the sum for the effective configuration.
If a topic allows larger batches than the default, add one such batch per fetch stream. Queues add
up to 400 bytes per leased, delayed or held-back record. The index adds up to 256MiB with 10,000,000 keys,
if any topic has `key.index` or any queue has a deduplication window. Registered schemas add their size,
and the parsed form of at most 8MiB of them. Mirrors add the memory for their sources' responses.
Traffic between brokers is not included, because clients have no access to the internal listener.

## Open files

A broker raises its limit of open files to the hard limit, and divides it. Client connections get
`limits.connections`, but at most half. Other brokers, monitoring and the runtime get {}, but at most a
quarter. Log files get the rest. A replica normally needs at most {OPEN_FILES_PER_REPLICA}. If there are more log
files than that share, the broker logs one warning, closes idle files and reopens them on demand. It syncs a
file that has unsynced writes before it closes it, so a low limit costs throughput and not durability.
",
        size(MEMORY_BASE),
        size(UNFLUSHED_BYTES_MAX),
        size(RemoteConfig::OBJECT_BYTES_MAX),
        size(CONNECTION_WINDOW_BYTES.into()),
        size(tidelog_tls::CONNECTION_BYTES as u64),
        size(CALL_BYTES),
        size(FETCH_STREAM_BYTES),
        size(decompressed_bytes(&Config::default())),
        size(FETCH_COPIES * SUBSCRIPTIONS_BYTES),
        size(COMPACT_BYTES),
        size(MEMORY_PER_REPLICA),
        size(memory_bytes_max(&Config::default())),
        OPEN_FILES_BASE + HTTP_CONNECTIONS_MAX as u64,
    )
    .expect("writing to a string cannot fail");
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docs_test::assert_page;

    #[test]
    fn generated_page_is_up_to_date() {
        assert_page("docs/limits.md", &reference());
    }
}

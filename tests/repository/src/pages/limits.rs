//! Generates `docs/limits.md`.

use std::fmt::Write;

use tidelog_core::config::{ByteSize, Config, RemoteConfig};
use tidelog_core::limits::client_memory::{
    BUFFERED_CONNECTION_BYTES, CALL_BYTES, CONNECTION_BYTES,
};
use tidelog_core::limits::fair::Sharing;
use tidelog_core::limits::memory::{
    COMPACT_BYTES, FETCH_COPIES, IN_FLIGHT_COPIES, MEMORY_BASE, OPEN_FILES_BASE, decompressed_bytes,
};
use tidelog_core::limits::*;
use tidelog_log::cache::UNSTORED_BYTES_MAX;

use super::limit_rows::{Row, rows};

/// Generates `docs/limits.md`, the reference of all limits.
fn reference() -> String {
    let mut page = "# Broker limits

Exceeding a limit has a defined result and does not harm the broker. Limits with a key are configurable;
see `config.md`. The others are fixed by the protocol or the code.
This page is generated from the code.

A limit with a label is shared by all clients. A broker that reaches it [reports that](runbook.md#a-broker-has-reached-a-limit)
in its log, in `tidelog_limit_reached_total` and in `cluster health`.

| limit | value | key | when exceeded | label |
|---|---|---|---|---|
"
    .to_owned();
    for Row { name, value, key, beyond, limit } in rows() {
        let label = limit.map(|limit| format!("`{}`", limit.label())).unwrap_or_default();
        let key = if key.is_empty() { String::new() } else { format!("`{key}`") };
        writeln!(page, "| {name} | {value} | {key} | {beyond} | {label} |")
            .expect("writing to a string cannot fail");
    }
    let size = |bytes: u64| ByteSize(bytes).to_string();
    write!(
        page,
        "
## Memory

These limits bound a broker's memory. The maximum is the sum of:

- {} for the broker itself
- `storage.tail_cache`, or {} for entries that wait for a slow disk if that is more
- {IN_FLIGHT_COPIES} x `limits.in_flight_bytes`, {FETCH_COPIES} x `limits.fetch_bytes` and `limits.receive_bytes`
- `limits.receive_bytes` again for uncommitted messages, if the AMQP listener is on
- `limits.fetch_bytes` again for fetch sessions, if the Kafka listener is on
- `remote.cache`, and one object of up to {} for each of `remote.uploads`, if `remote.url` is set
- `limits.client_bytes`
- {} for decompression, and {} for subscriptions
- `storage.compact_keys` and {} for compaction
- {} for each replica
- {} for each user and each ACL

With the defaults and no replicas the sum is {}. The metric `tidelog_memory_bytes_max` reports the sum for the effective configuration.
Each idempotent producer that a partition remembers adds about 150 bytes, and as much again on the leader. Queues add
up to 400 bytes per leased, delayed or held-back record. The index adds up to 256MiB with 10,000,000 keys,
if any topic has `key.index` or any queue has a deduplication window. Registered schemas add their size,
and the parsed form of at most 8MiB of them. Mirrors add the memory for their sources' responses.
Traffic between brokers is not included, because clients have no access to the internal listener.

If the broker's cgroup has a `memory.max` or `memory.high` below the sum, the broker lowers the keys above that are not configured, all by the
same share, and logs their values. It stops once they total about half of the limit. If the sum still exceeds the limit, as it does
below about 1.25GiB, the broker logs a warning. `tidelog server --print-config` shows the effective values.

All clients share `limits.client_bytes`. A gRPC or Kafka connection takes {}, any other {}, and TLS adds {}.
A gRPC call or stream takes {}, and a subscription {} more. Data takes its size while it waits for the broker or for the client. A sixteenth is
set aside for frames that are arriving. When the rest runs low, the broker stops reading ahead. When it is used up, the broker
refuses everything but administration. New connections are refused earlier, so that the running ones keep their room.

## Fair shares

A *client* is all connections of one user. Without a login, it is all connections with the same address and
client id, apart from a number or a UUID at the id's end. Sixteen or more ids of one length from one address are one client too.
So give each application its own user or id.

A client that is alone may fill any limit. When another client then
lacks room, the broker looks for holders that have more than twice as much, and at least a thirty-second of the whole:

1. Such a holder may not take the last quarter of a memory limit, or the last thirty-second of a count, until the limit has been calm for a minute.
2. If the other client still lacks room after a second, the broker closes as many of the largest holder's *stalled* connections
   as it must. A stalled connection has released less than a quarter of its holdings in two seconds. One that
   holds only its own cost is stalled if it has had no traffic but heartbeats.

Meanwhile, a new connection or consumer waits up to five seconds for its place. A call that another broker has forwarded, and a message
on its way into a queue's partition, count as the broker's own work, which is never limited this way.

| Labels | How they are shared |
|---|---|
{}
## Open files

A broker raises its limit of open files to the hard limit, and divides it. Client connections get
`limits.connections`, but at most half. Other brokers, monitoring and the runtime get {}, but at most a
quarter. Log files get the rest. A replica normally needs at most {OPEN_FILES_PER_REPLICA}. If there are more log
files than that share, the broker logs one warning, closes idle files and reopens them on demand. It syncs a
file that has unsynced writes before it closes it, so a low limit costs throughput and not durability.
",
        size(MEMORY_BASE),
        size(UNSTORED_BYTES_MAX),
        size(RemoteConfig::OBJECT_BYTES_MAX),
        size(decompressed_bytes(&Config::default())),
        size(FETCH_COPIES * SUBSCRIBE_BYTES_MAX as u64),
        size(COMPACT_BYTES),
        size(MEMORY_PER_REPLICA),
        size(MEMORY_PER_ACL),
        size(memory_bytes_max(&Config::default())),
        size(CONNECTION_BYTES as u64),
        size(BUFFERED_CONNECTION_BYTES as u64),
        size(tidelog_tls::CONNECTION_BYTES as u64),
        size(CALL_BYTES as u64),
        size(SUBSCRIPTION_BYTES as u64),
        sharing_rows(),
        OPEN_FILES_BASE + HTTP_CONNECTIONS_MAX as u64,
    )
    .expect("writing to a string cannot fail");
    page
}

fn sharing_rows() -> String {
    let mut rows: Vec<(String, Vec<String>)> = Vec::new();
    for limit in Limit::ALL {
        let how = match limit.sharing() {
            Sharing::Count | Sharing::Bytes => "Both steps".to_owned(),
            Sharing::Passing => "Only the first step".to_owned(),
            Sharing::ReadAhead => {
                "What stalled connections hold, and a client with more than half, \
                                   counts only against `limits.client_bytes`"
                    .to_owned()
            }
            Sharing::Exempt(reason) => format!("First come, first served: {reason}"),
        };
        let label = format!("`{}`", limit.label());
        match rows.iter_mut().find(|(known, _)| *known == how) {
            Some((_, labels)) => labels.push(label),
            None => rows.push((how, vec![label])),
        }
    }
    rows.iter().map(|(how, labels)| format!("| {} | {how} |\n", labels.join(", "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::assert_page;

    #[test]
    fn every_limit_that_asks_for_a_retry_is_reported() {
        for row in rows().filter(|row| row.beyond.contains("RESOURCE_EXHAUSTED")) {
            assert!(row.limit.is_some(), "{}", row.name);
        }
    }

    #[test]
    fn generated_page_is_up_to_date() {
        assert_page("docs/limits.md", &reference());
    }
}

//! The limits of memory, connections and messages.

use tidelog_core::config::Config;
use tidelog_core::limits::*;
use tidelog_types::batch::{HEADERS_MAX, RECORDS_MAX};

use super::{Row, keyed, row, size, time};

pub(super) fn rows() -> Vec<Row> {
    let limits = Config::default().limits;
    vec![
        keyed(
            "bytes of batches waiting for an ack, across all partitions",
            limits.in_flight_bytes.to_string(),
            "limits.in_flight_bytes",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::InFlightBytes),
        keyed(
            "bytes of batches waiting for an ack, per partition",
            limits.in_flight_bytes_per_partition.to_string(),
            "limits.in_flight_bytes_per_partition",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::PartitionBytes),
        keyed(
            "bytes read for consumers but not sent yet",
            limits.fetch_bytes.to_string(),
            "limits.fetch_bytes",
            "smaller responses, which wait if `limits.client_bytes` is low too",
        )
        .reported(Limit::FetchBytes),
        keyed(
            "bytes of partially received requests and large unsent responses",
            limits.receive_bytes.to_string(),
            "limits.receive_bytes",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::ReceiveBytes),
        keyed(
            "client connections",
            limits.connections.to_string(),
            "limits.connections",
            "`RESOURCE_EXHAUSTED` for gRPC; other connections are closed",
        )
        .reported(Limit::Connections),
        row(
            "further connections, for administration, the console and clients that wait for [room](#fair-shares)",
            format!("{RESERVED_CONNECTIONS_MAX}, at most an eighth of the open files"),
            "an application's is closed, or else the oldest",
        ),
        keyed(
            "memory of connections, calls and their buffers",
            size(tidelog_core::limits::memory::default_client_bytes(&Config::default()) as usize),
            "limits.client_bytes",
            "`RESOURCE_EXHAUSTED`, or the connection is closed or read later",
        )
        .reported(Limit::ClientBytes),
        keyed(
            "concurrent client calls, including streams",
            limits.calls.to_string(),
            "limits.calls",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::Calls),
        keyed(
            "open fetch streams",
            limits.fetch_streams.to_string(),
            "limits.fetch_streams",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::FetchStreams),
        row(
            "size of a record batch, regardless of topic config",
            size(BATCH_BYTES_MAX),
            "`MESSAGE_TOO_LARGE`",
        ),
        row("records per batch", RECORDS_MAX.to_string(), "`INVALID_RECORD`"),
        row("record headers per batch", HEADERS_MAX.to_string(), "`INVALID_RECORD`"),
        row("size of a gRPC request or response", size(MESSAGE_BYTES_MAX), "status `OUT_OF_RANGE`"),
        row(
            "size of a message between brokers",
            size(RAFT_MESSAGE_BYTES_MAX),
            "status `OUT_OF_RANGE`",
        ),
        row(
            "concurrent calls per client connection",
            STREAMS_PER_CONNECTION_MAX.to_string(),
            "HTTP/2 makes the client wait",
        )
        .reported(Limit::CallsPerConnection),
        row(
            "concurrent calls per connection between brokers",
            INTERNAL_STREAMS_PER_CONNECTION_MAX.to_string(),
            "HTTP/2 makes the broker wait",
        ),
        row(
            "connections on the internal listener",
            INTERNAL_CONNECTIONS_MAX.to_string(),
            "new connections wait in the listen backlog",
        )
        .reported(Limit::InternalConnections),
        row(
            "HTTP/2 window of a stream",
            size(STREAM_WINDOW_BYTES as usize),
            "the client must wait for a window update, and is disconnected if it sends more",
        ),
        row(
            "HTTP/2 window of a connection",
            size(CONNECTION_WINDOW_BYTES as usize),
            "the client must wait for a window update, and is disconnected if it sends more",
        ),
        row("named networks of a broker", NETWORKS_MAX.to_string(), "the broker does not start"),
        row("PROXY protocol header", size(PROXY_HEADER_BYTES_MAX), "the connection is closed"),
        row("HTTP/2 frame", size(FRAME_BYTES_MAX as usize), "the connection is closed"),
        row("size of request headers", size(HEADERS_BYTES_MAX as usize), "the call is rejected"),
        row(
            "time for the TLS handshake, and again to start the HTTP/2 handshake",
            time(HANDSHAKE_TIMEOUT),
            "the connection is closed",
        ),
        row("list elements in a gRPC request", GRPC_ELEMENTS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("time to receive a complete message", time(MESSAGE_TIMEOUT), "`REQUEST_TIMED_OUT`"),
        row("idle time of a connection", time(KEEPALIVE_INTERVAL), "a keepalive ping is sent"),
        row("time to answer a keepalive ping", time(KEEPALIVE_TIMEOUT), "the connection is closed"),
    ]
}

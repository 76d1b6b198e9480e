//! The Kafka front end. `docs/kafka.md` lists its APIs and its differences from Kafka.
//!
//! One task serves each connection, using these modules:
//!
//! - `incoming` reads requests with the help of `receive`, and `connection` writes the responses in
//!   order.
//! - `sasl` authenticates the client. Without a session, a client can send only `ApiVersions` and
//!   SASL requests.
//! - `dispatch` passes each request to its handler. The handler calls methods of a [`Session`] and
//!   converts their results to a Kafka response.
//! - `errors` maps the errors of `tidelog-core` to Kafka's error codes.
//!
//! # Invariants
//!
//! - Responses are sent in request order.
//! - Produce requests overlap, but their batches enter the log in request order. Any other request
//!   waits for the earlier responses and runs alone.
//! - Produce, fetch, group and transaction requests are never forwarded. The client is redirected
//!   instead. Only the records of share groups are relayed.
//! - While the memory budget is exhausted, the broker stops reading from the connection, because
//!   Kafka has no error code that asks a client to slow down.
//! - A request that cannot be decoded closes its connection, as in Kafka.

mod admin;
mod connection;
mod dispatch;
mod errors;
mod fetch;
mod groups;
mod incoming;
mod metadata;
mod offsets;
mod operations;
mod pending;
mod produce;
mod receive;
mod redirect;
mod resends;
mod sasl;
mod session_epoch;
mod share;
mod topic;
mod topic_partitions;
mod transactions;
mod versions;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tidelog_listener::{Acceptor, Core, Session};
use tidelog_types::user::QuotaKey;

/// What a handler knows about a request apart from its body.
#[derive(Clone, Debug)]
struct Context {
    core: Arc<Core>,
    session: Session,
    /// The API version from the request's header, which the response must use too.
    version: i16,
    /// The client's IP address after a slash, as Kafka's tools show it. Empty if it is unknown.
    client_host: Arc<str>,
    fetch_session: fetch::FetchSessionSlot,
    share_session: share::SessionSlot,
}

impl Context {
    /// How long the client should wait before its next request, to stay within the quota `key`.
    fn throttle_time_ms(&self, key: QuotaKey) -> i32 {
        self.session.quota_delay(key).as_millis() as i32
    }
}

/// Serves the Kafka listener until the broker stops.
pub fn serve(core: Arc<Core>, acceptor: Acceptor) -> BoxFuture<'static, ()> {
    Box::pin(acceptor.serve_each(core, connection::serve))
}

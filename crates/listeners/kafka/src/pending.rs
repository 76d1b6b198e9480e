//! A response that waits for its turn on a connection.

use futures_util::future::BoxFuture;
use tidelog_kafka_wire::Frame;
use tidelog_listener::Reservation;
use tokio::sync::oneshot;

use crate::receive::Closed;

/// A response that is ready to be sent.
#[derive(Debug, Default)]
pub(crate) struct Response {
    /// Empty for a produce request with `acks=0`.
    pub(crate) frame: Frame,
    /// The memory reserved for the fetched record batches in `frame`, held until it has been sent.
    pub(crate) memory: Vec<Reservation>,
}

impl From<Frame> for Response {
    fn from(frame: Frame) -> Self {
        Self { frame, memory: Vec::new() }
    }
}

/// A request whose response is queued behind the responses to earlier requests.
pub(crate) struct Pending {
    pub(crate) response: BoxFuture<'static, Result<Response, Closed>>,
    /// The memory reserved for the decoded request, released once the response has been sent.
    pub(crate) _memory: Option<Reservation>,
    /// Dropped once the response is sent, which tells the reading half that the request is done.
    pub(crate) _sent: oneshot::Sender<()>,
}

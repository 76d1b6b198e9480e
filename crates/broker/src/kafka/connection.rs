//! Serves one Kafka connection. The reading half decodes requests and queues a future for each
//! response. The writing half awaits those futures and sends the responses in request order.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::future::{BoxFuture, FutureExt, ready, try_join};
use tidelog_core::{Core, Endpoint, Reservation, limits};
use tidelog_kafka::{
    ApiKey, Decoded, Frame, Request, RequestError, decode_request, encode_response,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::produce::Producer;
use super::receive::{Closed, Frames, Rejection, UNRESERVED_BYTES, reserve};
use super::{Context, dispatch, versions};
use crate::listener::Accepted;

/// The memory that each pipelined produce request may use without reserving it from the broker's
/// memory budget.
const UNRESERVED_PRODUCE_BYTES: usize = 2 * UNRESERVED_BYTES / limits::KAFKA_PIPELINE_MAX;

/// A response that is ready to be sent.
#[derive(Debug, Default)]
pub(super) struct Response {
    /// Empty for a produce request with `acks=0`.
    pub(super) frame: Frame,
    /// The memory reserved for the fetched record batches in `frame`, held until it has been sent.
    pub(super) memory: Vec<Reservation>,
}

impl From<Frame> for Response {
    fn from(frame: Frame) -> Self {
        Self { frame, memory: Vec::new() }
    }
}

/// A request whose response is queued behind the responses to earlier requests.
struct Pending {
    response: BoxFuture<'static, Result<Response, Closed>>,
    /// The memory reserved for the decoded request, released once the response has been sent.
    _memory: Option<Reservation>,
    /// Dropped once the response is sent, which tells the reading half that the request is done.
    _sent: oneshot::Sender<()>,
}

/// Serves a connection until the client or the broker ends it.
pub(super) async fn serve(core: Arc<Core>, Accepted { io, peer, permit: _permit, .. }: Accepted) {
    let _open = core.kafka_counters().open_connection();
    let (incoming, outgoing) = tokio::io::split(io);
    let (queue, pending) = mpsc::channel(limits::KAFKA_PIPELINE_MAX);
    let mut cx = Context {
        core: Arc::clone(&core),
        session: core.session(Endpoint::Kafka, ""),
        version: 0,
        client_id: String::new(),
        client_host: peer.map(|peer| format!("/{}", peer.ip())).unwrap_or_default().into(),
    };
    let reading = read_requests(&mut cx, Frames::new(Arc::clone(&core), incoming), queue);
    let ended = tokio::select! {
        biased;
        ended = try_join(reading, write_responses(&core, outgoing, pending)) => ended,
        () = core.closed() => return,
    };
    let (peer, client_id) = (peer.map(tracing::field::display), format!("{:.255}", cx.client_id));
    match ended {
        Ok(_) => {}
        Err(Closed::Rejected(err)) => {
            core.kafka_counters().count_rejected_request();
            warn!(peer, client_id, %err, "closing a Kafka connection after a bad request");
        }
        Err(err) => debug!(peer, client_id, err = err.to_string(), "closing a Kafka connection"),
    }
}

/// Reads and admits requests until the client has no more or the broker stops.
async fn read_requests(
    cx: &mut Context,
    mut frames: Frames<impl AsyncRead + Unpin>,
    queue: mpsc::Sender<Pending>,
) -> Result<(), Closed> {
    let mut stopped = std::pin::pin!(cx.core.stopped());
    let mut producer = None;
    loop {
        let has_next = tokio::select! {
            biased;
            () = &mut stopped => false,
            has_next = frames.has_next() => has_next?,
        };
        if !has_next {
            return Ok(());
        }
        let (frame, frame_memory) = frames.next().await?;
        let (sent, is_sent) = oneshot::channel();
        let (pending, runs_alone) = admit(cx, &mut producer, frame, sent).await?;
        // Release the memory reserved for a produce request's frame now, because its batches count
        // against the separate budget for in-flight batches. For any other request, keep the memory
        // reserved until the request has finished.
        let _frame_memory = runs_alone.then_some(frame_memory);
        if queue.send(pending).await.is_err() {
            return Ok(());
        }
        if runs_alone {
            // Wait until the response has been sent. `write_responses` signals that by dropping
            // `sent`, so this receiver is expected to return an error.
            let _ = is_sent.await;
        }
    }
}

/// Decodes a request and creates the future for its response. For a produce request, also queues
/// the batches. The returned flag tells whether the request must finish before the next one is
/// read, which is true for everything but `Produce`.
async fn admit(
    cx: &mut Context,
    producer: &mut Option<Producer>,
    frame: Bytes,
    _sent: oneshot::Sender<()>,
) -> Result<(Pending, bool), Closed> {
    let frame_bytes = frame.len();
    let Decoded { header, request, memory, .. } = match decode_request(frame) {
        Ok(decoded) => decoded,
        Err(RequestError::UnsupportedVersion {
            api: ApiKey::ApiVersions, correlation_id, ..
        }) => {
            let frame = encode_response(correlation_id, 0, &versions::unsupported());
            let response = ready(Ok(frame.into())).boxed();
            return Ok((Pending { response, _memory: None, _sent }, true));
        }
        Err(err) => return Err(Rejection::from(err).into()),
    };
    cx.core.kafka_counters().count_request(request.api().name());
    cx.version = header.version;
    if header.client_id != cx.client_id {
        cx.session = cx.core.session(Endpoint::Kafka, &header.client_id);
        cx.client_id = header.client_id;
    }
    let runs_alone = request.api() != ApiKey::Produce;
    let unreserved = if runs_alone { UNRESERVED_BYTES } else { UNRESERVED_PRODUCE_BYTES };
    let _memory = Some(reserve(&cx.core, memory, unreserved).await?);
    let response = match request {
        Request::Produce(request) => {
            let producer = producer.get_or_insert_with(|| Producer::new(&cx.session));
            producer.admit(cx, header.correlation_id, request, frame_bytes).await
        }
        request => dispatch::handle(cx.clone(), header.correlation_id, request),
    };
    Ok((Pending { response, _memory, _sent }, runs_alone))
}

/// Awaits each queued response and sends it, in request order. Returns once the reading half has
/// ended and the queue is empty.
async fn write_responses(
    core: &Core,
    mut io: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Pending>,
) -> Result<(), Closed> {
    while let Some(mut pending) = queue.recv().await {
        let Response { mut frame, mut memory } = (&mut pending.response).await?;
        if memory.is_empty() {
            // Reserve memory for the response, which stays in memory until the client has read it.
            // A response that describes many topics or groups can be large.
            memory.push(reserve(core, frame.remaining(), UNRESERVED_BYTES).await?);
        }
        let write = async {
            io.write_all_buf(&mut frame).await?;
            // TLS keeps the last bytes in its buffer if the socket is full.
            io.flush().await
        };
        let written = timeout(limits::MESSAGE_TIMEOUT, write).await;
        written
            .map_err(|_| Closed::Failed("the client read a response too slowly".to_owned()))??;
    }
    Ok(())
}

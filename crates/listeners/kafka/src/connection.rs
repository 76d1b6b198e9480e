//! Serves one Kafka connection. The reading half decodes requests and queues a future for each
//! response. The writing half awaits those futures and sends the responses in request order.

use std::sync::Arc;

use bytes::Buf;
use futures_util::future::try_join;
use tidelog_listener::{Accepted, ClientMemory, Core, limits};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::incoming::Incoming;
use crate::pending::{Pending, Response};
use crate::receive::{Closed, Frames, reserve_single};

/// Serves a connection until the client or the broker ends it.
pub(crate) async fn serve(core: Arc<Core>, accepted: Accepted) {
    let (authenticator, accepted) = accepted.register(&core);
    let Accepted { io, peer, permit: _permit, .. } = accepted;
    let _open = core.kafka_counters().open_connection();
    let (incoming, outgoing) = tokio::io::split(io);
    let (queue, pending) = mpsc::channel(limits::KAFKA_PIPELINE_MAX);
    let client_host = peer.map(|peer| format!("/{}", peer.ip())).unwrap_or_default().into();
    let own = Arc::clone(authenticator.client_memory());
    let mut reader = Incoming::new(Arc::clone(&core), authenticator, client_host);
    let reading =
        reader.read_requests(Frames::new(Arc::clone(&core), Arc::clone(&own), incoming), queue);
    let ended = tokio::select! {
        biased;
        ended = try_join(reading, write_responses(&core, &own, outgoing, pending)) => ended,
        () = core.closed() => return,
    };
    let (peer, client_id) =
        (peer.map(tracing::field::display), format!("{:.255}", reader.client_id));
    match ended {
        Ok(_) => {}
        Err(Closed::Rejected(err)) => {
            core.kafka_counters().count_rejected_request();
            warn!(peer, client_id, %err, "closing a Kafka connection after a bad request");
        }
        Err(err) => debug!(peer, client_id, err = err.to_string(), "closing a Kafka connection"),
    }
}

/// Awaits each queued response and sends it, in request order. Returns once the reading half has
/// ended and the queue is empty.
async fn write_responses(
    core: &Core,
    own: &ClientMemory,
    mut io: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Pending>,
) -> Result<(), Closed> {
    while let Some(mut pending) = queue.recv().await {
        let Response { mut frame, mut memory } = (&mut pending.response).await?;
        if memory.is_empty() {
            // Reserve memory for the response, which stays in memory until the client has read it.
            // A response that describes many topics or groups can be large.
            memory.push(reserve_single(core, own, frame.remaining()).await?);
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

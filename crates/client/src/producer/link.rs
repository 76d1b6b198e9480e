//! A produce stream to one broker, shared by all partitions that the broker leads.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_proto::framing::PRODUCE;
use tidelog_proto::v1::produce_response::Result as Outcome;
use tidelog_proto::v1::{self, ProduceRequest, ProduceResponse};
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::completion::Written;
use crate::Error;
use crate::cluster::{BATCH_MESSAGE_BYTES_MAX, Channel, Cluster};

/// The timeout for opening a produce stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// A produce response, with the correlation id of its request.
#[derive(Debug)]
pub(super) struct BatchResponse {
    pub(super) request: u64,
    pub(super) outcome: Result<Written, v1::Error>,
}

/// The state of a produce stream. A stream that has failed is never reopened.
#[derive(Clone, Debug)]
enum State {
    Opening,
    Open,
    Failed(Error),
}

/// One produce stream. Dropping the link closes the stream.
pub(super) struct Link {
    address: String,
    pub(super) channel: Channel,
    shared: Arc<Shared>,
    // This unbounded channel cannot grow without limit, because every queued batch counts against
    // the producer's buffer size.
    requests: mpsc::UnboundedSender<ProduceRequest>,
    task: AbortHandle,
}

struct Shared {
    state: watch::Sender<State>,
    /// The requests in flight, by correlation id. Each value is the channel that delivers the
    /// response to the task that sent the request.
    waiting: Mutex<HashMap<u64, mpsc::UnboundedSender<BatchResponse>>>,
    /// When the broker last responded for any partition, or else when the link was opened.
    last_response: Mutex<Instant>,
    /// When a partition last probed whether the broker is alive.
    last_probe: Mutex<Option<Instant>>,
}

impl Link {
    fn open(cluster: &Cluster, address: &str) -> Result<Arc<Self>, Error> {
        let channel = cluster.dial(address)?;
        let (requests, outgoing) = mpsc::unbounded_channel();
        let (state, waiting) = (watch::Sender::new(State::Opening), Mutex::default());
        let (last_response, last_probe) = (Mutex::new(Instant::now()), Mutex::default());
        let shared = Arc::new(Shared { state, waiting, last_response, last_probe });
        let run = run(Arc::clone(&shared), address.to_owned(), channel.clone(), outgoing);
        let task = tokio::spawn(run).abort_handle();
        Ok(Arc::new(Self { address: address.to_owned(), channel, shared, requests, task }))
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Waits until the broker has accepted the stream.
    pub(super) async fn opened(&self) -> Result<(), Error> {
        let mut state = self.shared.state.subscribe();
        // `wait_for` cannot fail, because `self` keeps the watch channel's sender alive.
        let state = state.wait_for(|state| !matches!(state, State::Opening)).await;
        match state.as_deref() {
            Ok(State::Failed(error)) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Waits until the stream has failed.
    pub(super) async fn failed(&self) -> Error {
        let mut state = self.shared.state.subscribe();
        let state = state.wait_for(|state| matches!(state, State::Failed(_))).await;
        match state.as_deref() {
            Ok(State::Failed(error)) => error.clone(),
            _ => Error::protocol(&self.address, "the produce stream ended unexpectedly"),
        }
    }

    /// When the broker last responded for any partition.
    pub(super) fn last_response(&self) -> Instant {
        *self.shared.last_response.locked()
    }

    /// Returns whether the caller should probe the broker, which is the case once per `interval`
    /// among all partitions.
    pub(super) fn claim_probe(&self, interval: Duration) -> bool {
        let mut last = self.shared.last_probe.locked();
        let is_due = last.is_none_or(|last| last.elapsed() >= interval);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    fn has_failed(&self) -> bool {
        matches!(*self.shared.state.borrow(), State::Failed(_))
    }

    /// Sends a request. Its response goes to `responses`, unless the link fails first.
    pub(super) fn send(
        &self,
        request: ProduceRequest,
        responses: &mpsc::UnboundedSender<BatchResponse>,
    ) {
        self.shared.waiting.locked().insert(request.correlation_id, responses.clone());
        // If this fails, the produce stream has broken, and the caller gets the error from
        // `Link::failed`.
        let _ = self.requests.send(request);
    }

    /// Closes the stream, and reports `error` to all partitions that use it.
    pub(super) fn fail(&self, error: Error) {
        self.task.abort();
        self.shared.fail(error);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    fn fail(&self, error: Error) {
        self.state.send_if_modified(|state| {
            let alive = !matches!(state, State::Failed(_));
            if alive {
                *state = State::Failed(error);
            }
            alive
        });
        self.waiting.locked().clear();
    }

    fn on_response(&self, address: &str, response: ProduceResponse) -> Result<(), Error> {
        *self.last_response.locked() = Instant::now();
        let request = response.correlation_id;
        let waiting = self.waiting.locked().remove(&request);
        let waiting = waiting
            .ok_or_else(|| Error::protocol(address, format!("unknown correlation id {request}")))?;
        let outcome = match response.result {
            Some(Outcome::Appended(appended)) => {
                let wire = appended.base_offset;
                let invalid = || Error::protocol(address, format!("invalid base offset {wire}"));
                let base_offset = Offset::from_wire(wire).ok_or_else(invalid)?;
                Ok(Written { base_offset, append_time: Timestamp(appended.append_time_ms) })
            }
            Some(Outcome::Error(error)) => Err(error),
            None => return Err(Error::protocol(address, "the produce result is missing")),
        };
        // Ignore a failed send: it means that the task that sent this batch has ended.
        let _ = waiting.send(BatchResponse { request, outcome });
        Ok(())
    }
}

async fn run(
    shared: Arc<Shared>,
    address: String,
    channel: Channel,
    outgoing: mpsc::UnboundedReceiver<ProduceRequest>,
) {
    let error = match run_stream(&shared, &address, channel, outgoing).await {
        Ok(()) => Error::unavailable(&address, "it closed the produce stream"),
        Err(error) => error,
    };
    shared.fail(error);
}

/// Sends requests and dispatches responses until the stream ends.
async fn run_stream(
    shared: &Shared,
    address: &str,
    channel: Channel,
    outgoing: mpsc::UnboundedReceiver<ProduceRequest>,
) -> Result<(), Error> {
    let requests = UnboundedReceiverStream::new(outgoing);
    let opened = PRODUCE.call(channel.clone(), requests, BATCH_MESSAGE_BYTES_MAX);
    let ended = |status| Error::from_status(address, &status);
    let mut responses = channel.wait(OPEN_TIMEOUT, opened).await?.map_err(ended)?;
    shared.state.send_replace(State::Open);
    while let Some(response) = responses.message().await.map_err(ended)? {
        shared.on_response(address, response)?;
    }
    Ok(())
}

/// The produce streams of one producer, by broker address.
#[derive(Default)]
pub(super) struct Links {
    links: Mutex<HashMap<String, Arc<Link>>>,
}

impl Links {
    /// Returns the produce stream to the broker at `address`. Opens a new one if there is none or
    /// it has failed.
    pub(super) fn to(&self, cluster: &Cluster, address: &str) -> Result<Arc<Link>, Error> {
        let mut links = self.links.locked();
        if let Some(link) = links.get(address).filter(|link| !link.has_failed()) {
            return Ok(Arc::clone(link));
        }
        let link = Link::open(cluster, address)?;
        links.insert(address.to_owned(), Arc::clone(&link));
        Ok(link)
    }

    /// Closes all streams.
    pub(super) fn close(&self) {
        self.links.locked().clear();
    }
}

//! The client side of one multiplexed stream to a peer.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tidelog_proto::framing::EXCHANGE;
use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::{
    Beat, EndStream, ExchangeRequest, ExchangeResponse, RaftRequest, RaftResponse, StreamHello,
};
use tidelog_types::sync::MutexExt;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt;
use tonic::transport::Channel;

use super::batches::batches;
use super::window::{Position, Urgency, Window};
use super::{LINK_BYTES_MAX, MESSAGE_BYTES_MAX};
use crate::environment::hooks::{Hooks, SimulationHooks};
use crate::runtime::mpsc;

/// The stream id of the requests for receipts. Those of calls and append streams start above it.
const RECEIPTS: u64 = 0;

/// The stream has closed. The caller should retry on the next connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("connection to the broker was lost")]
pub(crate) struct ConnectionLost;

/// A caller that waits for the responses tagged with its stream id. The id identifies either a
/// single request or one Raft group's stream of append requests.
#[derive(Debug)]
enum Waiter {
    Call(oneshot::Sender<RaftResponse>),
    Stream(mpsc::Sender<RaftResponse>),
}

/// One gRPC stream to a peer, shared by all Raft groups. Dropping the last handle closes it.
#[derive(Debug)]
pub(crate) struct Session {
    queue: mpsc::Sender<Queued>,
    /// `None` after the stream has closed, so that later calls fail immediately.
    waiters: Mutex<Option<HashMap<u64, Waiter>>>,
    next_stream: AtomicU64,
    budget: Arc<Semaphore>,
    pub(super) window: Window,
    last_heard: Mutex<Instant>,
    ended: Notify,
    reader: Mutex<Option<AbortHandle>>,
    hooks: Hooks,
}

#[derive(Debug)]
struct Queued {
    request: RaftRequest,
    bytes: usize,
    /// This request's share of the limit on queued bytes. It is released when the request is handed
    /// to HTTP/2.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Session {
    /// Opens a stream on `channel` and starts its reader task. When the stream closes,
    /// all outstanding calls fail and [`Session::ended`] completes.
    pub(crate) async fn open(
        channel: Channel,
        hello: StreamHello,
        hooks: Hooks,
    ) -> Result<Arc<Self>, tonic::Status> {
        // This queue needs no bound of its own. `budget` limits the queued log entries to
        // `LINK_BYTES_MAX` bytes, and other requests are small. If the queue stops draining, the
        // liveness probes time out and the connection is closed.
        let (queue, queued) = mpsc::channel::<Queued>(mpsc::UNBOUNDED);
        let first = ExchangeRequest { hello: Some(hello), requests: Vec::new() };
        let messages = batches(queued, |queued| queued.bytes).map(|batch| ExchangeRequest {
            hello: None,
            requests: batch.into_iter().map(|queued| queued.request).collect(),
        });
        let exchange =
            EXCHANGE.call(channel, tokio_stream::once(first).chain(messages), MESSAGE_BYTES_MAX);
        let responses = exchange.await?;

        let session = Arc::new(Self {
            queue,
            waiters: Mutex::new(Some(HashMap::new())),
            next_stream: AtomicU64::new(RECEIPTS + 1),
            budget: Arc::new(Semaphore::new(LINK_BYTES_MAX)),
            window: Window::new(),
            last_heard: Mutex::new(Instant::now()),
            ended: Notify::new(),
            reader: Mutex::default(),
            hooks,
        });
        let reader = tokio::spawn(read(Arc::downgrade(&session), responses)).abort_handle();
        *session.reader.locked() = Some(reader);
        Ok(session)
    }

    /// When the last response arrived, for any Raft group.
    pub(crate) fn last_heard(&self) -> Instant {
        *self.last_heard.locked()
    }

    /// Completes when the stream has closed. Only the task that maintains the connection to the
    /// peer may wait on this.
    pub(crate) async fn ended(&self) {
        self.ended.notified().await;
    }

    /// Sends one request and waits for its response. If cancelled, the response is discarded.
    pub(crate) async fn call(
        self: &Arc<Self>,
        group: Vec<u8>,
        body: RequestBody,
    ) -> Result<RaftResponse, ConnectionLost> {
        let (response, receiver) = oneshot::channel();
        let stream = self.register(Waiter::Call(response));
        let _registered = Registered { session: Arc::clone(self), stream };
        self.push(RaftRequest { group: group.into(), stream, body: Some(body) }, 0, None)?;
        receiver.await.map_err(|_| ConnectionLost)
    }

    /// Opens an append stream for one Raft group.
    pub(crate) fn stream(self: &Arc<Self>, group: Vec<u8>) -> AppendStream {
        // This channel never holds more than `STREAM_WINDOW` responses, because the peer sends one
        // per outstanding request.
        let (responses, receiver) = mpsc::channel(mpsc::UNBOUNDED);
        let stream = self.register(Waiter::Stream(responses));
        let registered = Registered { session: Arc::clone(self), stream };
        AppendStream { registered, group: group.into(), receiver }
    }

    /// Turns on the window, and asks for a receipt if one is due. Call this several times a second, if
    /// the peer supports [`Beat::confirms_read`].
    pub(super) fn keep_alive(&self) {
        self.window.enable();
        if self.window.tick() {
            // The task that maintains the connection notices if it has closed.
            let _ = self.request_receipt();
        }
    }

    /// The peer responds to a heartbeat for no Raft group as soon as it reads it.
    fn request_receipt(&self) -> Result<(), ConnectionLost> {
        let body = Some(RequestBody::Beat(Beat { confirms_read: true, ..Beat::default() }));
        self.push(RaftRequest { group: Default::default(), stream: RECEIPTS, body }, 0, None)
    }

    fn register(&self, waiter: Waiter) -> u64 {
        let stream = self.next_stream.fetch_add(1, Ordering::Relaxed);
        // If the stream has closed, dropping the waiter fails its call immediately.
        if let Some(waiters) = self.waiters.locked().as_mut() {
            waiters.insert(stream, waiter);
        }
        stream
    }

    fn push(
        &self,
        request: RaftRequest,
        bytes: usize,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<(), ConnectionLost> {
        if let Some(hooks) = self.hooks {
            self.duplicate(hooks, &request);
        }
        self.queue.try_send(Queued { request, bytes, _permit: permit }).map_err(|_| ConnectionLost)
    }

    /// Sends `request` again later if the simulator asks for that. The duplicate has its own stream
    /// id, whose responses are ignored.
    fn duplicate(&self, hooks: &dyn SimulationHooks, request: &RaftRequest) {
        if matches!(request.body, Some(RequestBody::End(_) | RequestBody::Probe(_)) | None) {
            return;
        }
        let Some(delay) = hooks.duplicate_after() else { return };
        let stream = self.next_stream.fetch_add(1, Ordering::Relaxed);
        let body = Some(RequestBody::End(EndStream {}));
        let end = RaftRequest { group: request.group.clone(), stream, body };
        let requests = [RaftRequest { stream, ..request.clone() }, end];
        let queue = self.queue.clone();
        tokio::spawn(async move {
            sleep(delay).await;
            for request in requests {
                // The connection may have closed in the meantime.
                drop(queue.try_send(Queued { request, bytes: 0, _permit: None }));
            }
        });
    }

    /// Fails all outstanding and future calls.
    pub(crate) fn close(&self) {
        self.budget.close();
        self.window.close();
        *self.waiters.locked() = None;
        self.ended.notify_one();
        self.queue.close();
        if let Some(reader) = self.reader.locked().take() {
            reader.abort();
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.close();
    }
}

/// Delivers each of the peer's responses to the caller that waits for it. This task holds only a
/// weak reference to the session, so that dropping the last handle closes the stream.
async fn read(session: Weak<Session>, mut responses: tonic::Streaming<ExchangeResponse>) {
    // Stop on a stream error as on a clean close: either way, the waiting callers only need to know
    // that the connection is lost.
    while let Some(Ok(message)) = responses.next().await {
        let Some(session) = session.upgrade() else { return };
        *session.last_heard.locked() = Instant::now();
        let mut waiters = session.waiters.locked();
        let Some(waiters) = waiters.as_mut() else { return };
        for response in message.responses {
            match waiters.get(&response.stream) {
                // The waiter may have been dropped in the meantime.
                Some(Waiter::Stream(responses)) => drop(responses.try_send(response)),
                Some(Waiter::Call(_)) => {
                    if let Some(Waiter::Call(call)) = waiters.remove(&response.stream) {
                        drop(call.send(response));
                    }
                }
                None if response.stream == RECEIPTS => session.window.record_receipt(),
                None => {}
            }
        }
    }
    if let Some(session) = session.upgrade() {
        session.close();
    }
}

/// A caller's registration to receive the responses tagged with one stream id. Once it is dropped,
/// the session discards further responses with that id.
#[derive(Debug)]
struct Registered {
    session: Arc<Session>,
    stream: u64,
}

impl Drop for Registered {
    fn drop(&mut self) {
        if let Some(waiters) = self.session.waiters.locked().as_mut() {
            waiters.remove(&self.stream);
        }
    }
}

/// An ordered stream of one Raft group's append requests to one follower, and their responses.
#[derive(Debug)]
pub(crate) struct AppendStream {
    registered: Registered,
    group: bytes::Bytes,
    receiver: mpsc::Receiver<RaftResponse>,
}

impl AppendStream {
    /// Queues a request, after waiting until its `bytes` of payload fit within the limit on queued
    /// bytes. Returns its position in the window.
    pub(crate) async fn send(
        &self,
        body: RequestBody,
        bytes: usize,
        urgency: Urgency,
    ) -> Result<Position, ConnectionLost> {
        let session = &self.registered.session;
        let permit =
            Arc::clone(&session.budget).acquire_many_owned(bytes.min(LINK_BYTES_MAX) as u32);
        let permit = permit.await.map_err(|_| ConnectionLost)?;
        session.push(self.request(body), bytes, Some(permit))?;
        let (position, needs_receipt) = session.window.record_sent(bytes, urgency);
        if needs_receipt {
            session.request_receipt()?;
        }
        Ok(position)
    }

    pub(super) fn session(&self) -> &Arc<Session> {
        &self.registered.session
    }

    fn request(&self, body: RequestBody) -> RaftRequest {
        RaftRequest { group: self.group.clone(), stream: self.registered.stream, body: Some(body) }
    }

    /// Returns the next response, or `ConnectionLost` if the connection has closed. Cancel safe.
    pub(crate) async fn next_response(&mut self) -> Result<RaftResponse, ConnectionLost> {
        self.receiver.next().await.ok_or(ConnectionLost)
    }
}

impl Drop for AppendStream {
    fn drop(&mut self) {
        let end = self.request(RequestBody::End(tidelog_proto::v1::EndStream {}));
        // If the connection has closed, the peer has already dropped the stream.
        let _ = self.registered.session.push(end, 0, None);
    }
}

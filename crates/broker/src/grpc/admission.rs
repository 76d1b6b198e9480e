//! Admission control for the client listener: limits concurrent calls and the memory held by
//! partially received messages.
//!
//! HTTP/2 delivers a message in frames, which are buffered until the last one arrives. A client
//! that starts many messages and never finishes them could exhaust the broker's memory. So the
//! buffered bytes count against the memory budget `limits.receive_bytes`. A call fails if the
//! budget is exhausted or if its message takes too long to arrive.
//!
//! A large response also holds memory until the client has read it. It counts against the same
//! budget, unless the gRPC service that built it has already reserved memory for it.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame};
use tidelog_proto::framing::HEAD_BYTES;
use tidelog_proto::v1::Error;
use tidelog_types::ErrorCode;
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tower::Service;

use tidelog_core::{Budget, Core, Reservation, Session, exhausted, limits};

use super::lists::ListGuard;

/// The gRPC methods that take a stream of requests. Their clients may stay idle between messages.
/// For all other methods, the client must send one message and then end the request.
const STREAMS: [&str; 5] = ["Produce", "Fetch", "Subscribe", "Work", "ServerReflectionInfo"];

/// Middleware that limits the number of concurrent gRPC calls to `limits.calls`.
#[derive(Clone, Debug)]
pub(crate) struct Admission<S> {
    pub(super) core: Arc<Core>,
    pub(super) inner: S,
}

/// Memory reservations and permits that must be held until a response has been sent. A gRPC service
/// attaches them to its response as an HTTP extension.
#[derive(Clone, Debug)]
pub(crate) struct ResponseGuard {
    _held: Arc<dyn Send + Sync + std::fmt::Debug>,
}

impl ResponseGuard {
    pub(crate) fn new(held: impl Send + Sync + std::fmt::Debug + 'static) -> Self {
        Self { _held: Arc::new(held) }
    }
}

impl<S> Service<Request<Body>> for Admission<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let admitted = match request.extensions().get::<Session>() {
            Some(_) => self.core.admit_call().map(|permit| (permit, self.core.receive_budget())),
            None => self.core.admit_open_call(),
        };
        let (permit, received) = match admitted {
            Ok((permit, budget)) => (permit, Arc::clone(budget)),
            Err(error) => return Box::pin(async move { Ok(Status::from(error).into_http()) }),
        };
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let streams = STREAMS.contains(&method);
        let memory = (!streams).then(|| received.empty());
        let lists = ListGuard::new(request.uri().path());
        let request =
            request.map(|body| Body::new(RequestBody::new(body, received, streams, lists)));
        let response = self.inner.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            // Don't wrap an empty body. A call that fails before its first response sends its
            // status in the HTTP/2 headers frame ("trailers-only"). gRPC requires the END_STREAM
            // flag on that frame, and hyper sets the flag only if the body reports that it has
            // ended.
            if response.body().is_end_stream() {
                return Ok(response);
            }
            let held = response.extensions_mut().remove::<ResponseGuard>();
            let memory = memory.filter(|_| held.is_none());
            let guards = (held, permit);
            Ok(response.map(|body| Body::new(ResponseBody::new(body, memory, guards))))
        })
    }
}

/// A request body that reserves memory for partially received messages. For a unary call, the
/// memory stays reserved until the body ends, because tonic processes the message only then.
struct RequestBody {
    body: Body,
    streams: bool,
    cursor: Cursor,
    lists: ListGuard,
    memory: Reservation,
    /// The timer that fails the request if the rest of a partly received message arrives too late.
    timeout: Option<Pin<Box<Sleep>>>,
    rejected: bool,
}

impl RequestBody {
    fn new(body: Body, budget: Arc<Budget>, streams: bool, lists: ListGuard) -> Self {
        let memory = budget.empty();
        Self {
            body,
            streams,
            cursor: Cursor::default(),
            lists,
            memory,
            timeout: None,
            rejected: false,
        }
    }

    fn reserve(&mut self, bytes: &[u8]) -> Result<(), Status> {
        let whole = self.cursor.advance(bytes, &mut self.lists)?;
        if whole && self.streams {
            self.timeout = None;
        }
        if !self.memory.grow(bytes.len()) {
            return Err(exhausted(
                "too many bytes in partially received requests (limits.receive_bytes); retry later",
            )
            .into());
        }
        Ok(())
    }

    fn late(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        if self.cursor.pending == 0 && self.streams {
            return None;
        }
        let timer = || Box::pin(sleep(limits::MESSAGE_TIMEOUT));
        self.timeout.get_or_insert_with(timer).as_mut().poll(cx).is_ready().then(|| {
            let message = "timed out waiting for the rest of the request message";
            Error::new(ErrorCode::RequestTimedOut, message).with_maybe_written(false).into()
        })
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.rejected {
            return Poll::Ready(None);
        }
        // tonic polls this body again only after it has consumed all complete messages, so the
        // memory reserved for those messages can be released now.
        if this.streams {
            this.memory.shrink_to(this.cursor.pending);
        }
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        if polled.is_pending() {
            let Some(late) = this.late(cx) else { return Poll::Pending };
            this.rejected = true;
            return Poll::Ready(Some(Err(late)));
        }
        let Some(frame) = ready!(polled).transpose()? else { return Poll::Ready(None) };
        if let Some(bytes) = frame.data_ref()
            && let Err(rejected) = this.reserve(bytes)
        {
            this.rejected = true;
            return Poll::Ready(Some(Err(rejected)));
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.rejected || self.body.is_end_stream()
    }
}

/// Tracks message boundaries in a gRPC byte stream.
#[derive(Debug, Default)]
struct Cursor {
    head: [u8; HEAD_BYTES],
    /// The bytes received of the current incomplete message, including its header.
    pending: usize,
}

impl Cursor {
    /// Advances over `bytes`, and shows the messages to `lists`. Returns whether one was completed.
    fn advance(&mut self, mut bytes: &[u8], lists: &mut ListGuard) -> Result<bool, Error> {
        let mut completed = false;
        while !bytes.is_empty() {
            if self.pending < HEAD_BYTES {
                self.head[self.pending] = bytes[0];
                self.pending += 1;
                bytes = &bytes[1..];
            } else {
                let step = bytes.len().min(self.left());
                lists.add(&bytes[..step], self.length())?;
                self.pending += step;
                bytes = &bytes[step..];
            }
            if self.pending >= HEAD_BYTES && self.left() == 0 {
                self.pending = 0;
                completed = true;
            }
        }
        Ok(completed)
    }

    /// The bytes still missing from the current message. Its header must be complete.
    fn left(&self) -> usize {
        (self.length() + HEAD_BYTES).saturating_sub(self.pending)
    }

    fn length(&self) -> usize {
        let [_, length @ ..] = self.head;
        u32::from_be_bytes(length) as usize
    }
}

/// The largest chunk of a response that is passed to HTTP/2 at once.
const CHUNK_BYTES_MAX: usize = 128 * 1024;

/// A response body that keeps the call's memory reservations until the body has been sent.
struct ResponseBody<T> {
    body: Body,
    /// The unsent rest of a frame that is sent in chunks.
    rest: Bytes,
    /// The memory reserved for `rest`. `None` for a streaming call, or if the gRPC service has
    /// already reserved memory for the response.
    memory: Option<Reservation>,
    rejected: bool,
    _guards: T,
}

impl<T> ResponseBody<T> {
    fn new(body: Body, memory: Option<Reservation>, guards: T) -> Self {
        Self { body, rest: Bytes::new(), memory, rejected: false, _guards: guards }
    }

    /// Stores a response frame, which is then passed to HTTP/2 in chunks. The first chunk goes out
    /// immediately, so only the rest needs a memory reservation. Fails if the memory budget cannot
    /// cover the rest.
    fn take(&mut self, frame: Bytes) -> Result<(), Status> {
        let rest = frame.len().saturating_sub(CHUNK_BYTES_MAX);
        if self.memory.as_mut().is_some_and(|memory| !memory.grow(rest)) {
            let message =
                "too many bytes in responses that clients have not read (limits.receive_bytes)";
            let rejected = Error::new(ErrorCode::ResourceExhausted, message);
            // The call has already taken effect. Only its response is lost.
            return Err(rejected.with_maybe_written(true).into());
        }
        self.rest = frame;
        Ok(())
    }
}

impl<T: Unpin> HttpBody for ResponseBody<T> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.rejected {
            return Poll::Ready(None);
        }
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()?.map(Frame::into_data)
            {
                Some(Ok(data)) => {
                    if let Err(rejected) = self.take(data) {
                        self.rejected = true;
                        let mut trailers = HeaderMap::new();
                        rejected.add_header(&mut trailers)?;
                        return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                    }
                }
                Some(Err(frame)) => return Poll::Ready(Some(Ok(frame))),
                None => return Poll::Ready(None),
            }
        }
        // Pass the response to HTTP/2 in chunks. HTTP/2 would buffer a frame of any size as soon as
        // its flow control window has one free byte. With chunks, the data that a slow client has
        // not read stays here, where it counts against the memory budget.
        let bytes = self.rest.len().min(CHUNK_BYTES_MAX);
        let piece = self.rest.split_to(bytes);
        let left = self.rest.len();
        if let Some(memory) = &mut self.memory {
            memory.shrink_to(left);
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        // Never report the end of the body in advance. HTTP/2 would drop the body, and so release
        // its memory reservations, before the data has been sent.
        false
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use futures_util::future::poll_fn;

    use super::*;

    /// A body that yields these chunks and then stays pending.
    struct Pieces(VecDeque<Vec<u8>>);

    impl HttpBody for Pieces {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            match self.0.pop_front() {
                Some(piece) => Poll::Ready(Some(Ok(Frame::data(piece.into())))),
                None => Poll::Pending,
            }
        }
    }

    fn message(length: u32) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend(length.to_be_bytes());
        bytes.resize(HEAD_BYTES + length as usize, 7);
        bytes
    }

    fn request_body(pieces: &[&[u8]], budget: &Arc<Budget>) -> RequestBody {
        let pieces = pieces.iter().map(|piece| piece.to_vec()).collect();
        RequestBody::new(Body::new(Pieces(pieces)), Arc::clone(budget), true, ListGuard::new(""))
    }

    async fn next(body: &mut RequestBody) -> Result<usize, Status> {
        let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await;
        Ok(frame.expect("a frame")?.data_ref().expect("data").len())
    }

    #[tokio::test(start_paused = true)]
    async fn partial_messages_reserve_memory_and_time_out() {
        let budget = Budget::new(100);
        let stream = [message(20), message(0), message(30)].concat();
        let mut body = request_body(&[&stream[..3], &stream[3..35], &stream[35..]], &budget);
        next(&mut body).await.unwrap();
        assert_eq!(budget.used(), 3);
        // The first two messages are now complete, and five bytes of the third have arrived.
        next(&mut body).await.unwrap();
        assert_eq!(budget.used(), 35);
        next(&mut body).await.unwrap();
        assert_eq!(budget.used(), 5 + 30);
        let nothing = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await;
        assert!(nothing.is_pending());
        assert_eq!(budget.used(), 0);
        drop(body);

        let mut body = request_body(&[&stream[..24]], &budget);
        next(&mut body).await.unwrap();
        let late = next(&mut body).await.unwrap_err();
        let code = Error::from_status(&late).unwrap().error_code();
        assert_eq!(code, Ok(ErrorCode::RequestTimedOut));
        drop(body);
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn unary_request_holds_memory_until_it_ends_or_times_out() {
        let budget = Budget::new(100);
        let mut body = RequestBody { streams: false, ..request_body(&[&message(20)], &budget) };
        next(&mut body).await.unwrap();
        let late = next(&mut body).await.unwrap_err();
        assert_eq!(budget.used(), 25);
        assert_eq!(Error::from_status(&late).unwrap().error_code(), Ok(ErrorCode::RequestTimedOut));
        drop(body);
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn unsent_response_reserves_memory_or_is_rejected() {
        let budget = Budget::new(2 * CHUNK_BYTES_MAX);
        let response_body = || {
            let body = Body::new(Pieces([vec![0; 3 * CHUNK_BYTES_MAX]].into()));
            ResponseBody::new(body, Some(budget.empty()), ())
        };
        let mut first = response_body();
        for left in [2, 1, 0] {
            let frame = poll_fn(|cx| Pin::new(&mut first).poll_frame(cx)).await;
            assert_eq!(frame.unwrap().unwrap().into_data().unwrap().len(), CHUNK_BYTES_MAX);
            assert_eq!(budget.used(), left * CHUNK_BYTES_MAX);
            if left == 1 {
                let mut second = response_body();
                let frame = poll_fn(|cx| Pin::new(&mut second).poll_frame(cx)).await;
                let trailers = frame.unwrap().unwrap().into_trailers().unwrap();
                let rejected = Status::from_header_map(&trailers).unwrap();
                let rejected = Error::from_status(&rejected).unwrap();
                let found = (rejected.error_code(), rejected.maybe_written);
                assert_eq!(found, (Ok(ErrorCode::ResourceExhausted), true));
                assert!(poll_fn(|cx| Pin::new(&mut second).poll_frame(cx)).await.is_none());
            }
        }
    }

    #[tokio::test]
    async fn partial_messages_over_the_budget_are_rejected() {
        let budget = Budget::new(50);
        let half = &message(100)[..40];
        let mut first = request_body(&[half], &budget);
        next(&mut first).await.unwrap();
        let mut second = request_body(&[half, half], &budget);
        let rejected = Error::from_status(&next(&mut second).await.unwrap_err()).unwrap();
        assert_eq!(rejected.error_code(), Ok(ErrorCode::ResourceExhausted));
        assert!(rejected.retry_after().is_some());
        assert!(poll_fn(|cx| Pin::new(&mut second).poll_frame(cx)).await.is_none());
        drop(first);
        next(&mut request_body(&[half], &budget)).await.unwrap();
    }
}

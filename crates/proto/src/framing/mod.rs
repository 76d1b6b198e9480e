//! gRPC framing for the streams that carry record batches, with fewer copies than tonic's.
//!
//! tonic encodes each message into one buffer and reassembles it in another, so it copies a batch
//! once or twice on each side of a connection. This module instead hands a large batch to HTTP/2 as
//! its own frame. The receiver uses that frame directly, or copies it once if the sender is
//! untrusted; see [`Caller`]. A batch that arrives in several frames, because of its size or flow
//! control, is copied once more.
//!
//! The bytes on the wire are standard, uncompressed gRPC (`PROTOCOL-HTTP2.md` in the gRPC
//! repository), so either side can also be a generated stub.

mod carrier;
mod frames;
mod incoming;
mod outgoing;

use std::convert::Infallible;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::task::{Context, Poll};

use bytes::Bytes;
use prost::Message;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codec::BufferSettings;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{self, HeaderValue, Request, Response, Uri, Version};
use tonic::codegen::tokio_stream::{Stream, StreamExt};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Code, Status, Streaming};
use tonic_prost::ProstDecoder;

pub use self::carrier::{Carrier, Outbound, Pieces, SharedFetchResponse};
pub use self::incoming::Incoming;
use self::outgoing::{Outgoing, Side};
use crate::v1;

/// The size of gRPC's message prefix: a compression flag and a 4-byte length.
pub const HEAD_BYTES: usize = 5;

/// Batches of at least this size are sent as their own HTTP/2 frame, without a copy. A lower
/// threshold would cause more system calls. A higher one would copy the batches that producers send
/// with their default settings.
const LARGE_BYTES: usize = 128 * 1024;

/// The kind of peer that calls a method, which determines whether its frames are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An untrusted client, whose frames are copied once. An uncopied frame would keep the
    /// connection's whole read buffer in memory. By padding its HTTP/2 frames, a client could then
    /// make the broker use 16 times more memory than its budget counts.
    Anybody,
    /// Another broker, whose large frames are used without a copy.
    Broker,
}

/// A bidirectional streaming method with requests `Q` and responses `A`.
#[derive(Debug)]
pub struct Method<Q, A> {
    path: &'static str,
    caller: Caller,
    messages: PhantomData<fn(Q) -> A>,
}

/// `LogService.Produce`.
pub const PRODUCE: Method<v1::ProduceRequest, v1::ProduceResponse> =
    Method::at("/tidelog.v1.LogService/Produce", Caller::Anybody);

/// `LogService.Fetch`.
pub const FETCH: Method<v1::FetchRequest, v1::FetchResponse> =
    Method::at("/tidelog.v1.LogService/Fetch", Caller::Anybody);

/// [`FETCH`] as a broker serves it. The bytes on the wire are the same.
pub const SHARED_FETCH: Method<v1::FetchRequest, SharedFetchResponse> =
    Method::at(FETCH.path, FETCH.caller);

/// `RaftService.Exchange`.
#[cfg(feature = "raft")]
pub const EXCHANGE: Method<v1::ExchangeRequest, v1::ExchangeResponse> =
    Method::at("/tidelog.v1.RaftService/Exchange", Caller::Broker);

impl<Q, A> Method<Q, A> {
    const fn at(path: &'static str, caller: Caller) -> Self {
        Self { path, caller, messages: PhantomData }
    }

    /// The method's HTTP/2 path.
    #[must_use]
    pub const fn path(&self) -> &'static str {
        self.path
    }
}

impl<Q: Carrier, A: Carrier> Method<Q, A> {
    /// Calls the method over `channel`, with messages limited to `bytes_max` bytes. Returns once
    /// the server has sent its response headers.
    ///
    /// # Errors
    /// If the connection fails or the server rejects the call.
    pub async fn call<C: GrpcService<Body, ResponseBody = Body>>(
        &self,
        mut channel: C,
        requests: impl Stream<Item = Q> + Send + 'static,
        bytes_max: usize,
    ) -> Result<Streaming<A>, Status> {
        let requests = Outgoing::new(requests.map(Ok), Side::Client, bytes_max);
        let mut request = Request::new(Body::new(requests));
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = Uri::from_static(self.path);
        *request.version_mut() = Version::HTTP_2;
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        request.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);

        let broken = |error: C::Error| Status::from_error(error.into());
        poll_fn(|cx| channel.poll_ready(cx)).await.map_err(broken)?;
        let (head, body) = channel.call(request).await.map_err(broken)?.into_parts();
        let decoder = ProstDecoder::new(BufferSettings::default());
        match Status::from_header_map(&head.headers) {
            None => Ok(Streaming::new_response(decoder, body, head.status, None, Some(bytes_max))),
            Some(status) if status.code() == Code::Ok => Ok(Streaming::new_empty(decoder, body)),
            Some(status) => Err(status),
        }
    }
}

impl<Q: Carrier, A: Outbound> Method<Q, A> {
    /// Creates a service that passes each call to `handler`, with messages limited to `bytes_max`
    /// bytes.
    pub fn served_by<H, F, S>(&self, bytes_max: usize, handler: H) -> Served<Q, H>
    where
        H: Fn(Incoming<Q>) -> F,
        F: Future<Output = Result<S, Status>>,
        S: Stream<Item = Result<A, Status>>,
    {
        Served { handler, caller: self.caller, bytes_max, requests: PhantomData }
    }
}

/// The service for one [`Method`]. Route requests for [`Method::path`] to it.
#[derive(Clone, Debug)]
pub struct Served<Q, H> {
    handler: H,
    caller: Caller,
    bytes_max: usize,
    requests: PhantomData<fn(Q)>,
}

impl<B, Q, A, H, F, S> Service<Request<B>> for Served<Q, H>
where
    B: http_body::Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
    Q: Message + Default,
    A: Outbound,
    H: Fn(Incoming<Q>) -> F,
    F: Future<Output = Result<S, Status>> + Send + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Response<Body>, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        if let Some(rejection) = reject_compression(&request) {
            return Box::pin(std::future::ready(Ok(rejection)));
        }
        let ((head, body), bytes_max) = (request.into_parts(), self.bytes_max);
        let requests = Incoming::new(Body::new(body), self.caller, bytes_max);
        let responses = (self.handler)(requests.with_head(head));
        Box::pin(async move {
            Ok(responses.await.map_or_else(Status::into_http, |responses| {
                let responses = Outgoing::new(responses, Side::Server, bytes_max);
                let mut response = Response::new(Body::new(responses));
                response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
                response
            }))
        })
    }
}

/// Returns an error response if the call uses gRPC compression, as gRPC's `compression.md`
/// specifies.
fn reject_compression<B>(request: &Request<B>) -> Option<Response<Body>> {
    request.headers().get("grpc-encoding").filter(|encoding| *encoding != "identity")?;
    let message = "gRPC compression is not supported: compress the record batches instead";
    let mut rejection = Status::unimplemented(message).into_http();
    rejection.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
    Some(rejection)
}

fn too_large(bytes: usize, bytes_max: usize) -> Status {
    Status::out_of_range(format!("the message has {bytes} bytes, but the limit is {bytes_max}"))
}

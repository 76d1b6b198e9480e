//! The streams that carry record batches, framed without copying the batches.
//!
//! tonic encodes each message into one buffer and gathers each message in another, so a batch is copied once or twice
//! on either side of each connection. Here a large batch goes to HTTP/2 as a frame of its own, and is handed on in the
//! frame in which it has come, or in one copy of that; see [`Caller`]. One that comes in several frames, by flow control
//! or for its size, is copied once more. The bytes on the wire are gRPC's as ever
//! (`PROTOCOL-HTTP2.md` of its repository), without compression: either end may as well be a generated stub.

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

pub use self::carrier::{Carrier, Pieces};
pub use self::incoming::Incoming;
use self::outgoing::{Outgoing, Side};
use crate::v1;

/// gRPC's head of a message: whether it is compressed, and its length in four bytes.
pub const HEAD_BYTES: usize = 5;

/// From this size on a batch is a frame of its own. Smaller: more system calls. Larger: batches of the default size are
/// copied.
const LARGE_BYTES: usize = 128 * 1024;

/// Who sends the requests of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Its frames are copied once. A frame lies in a buffer of its connection, whose size nobody tells and which the
    /// caller could pad to 16 times as much, beyond all budgets.
    Anybody,
    /// Its large frames are kept as they come.
    Broker,
}

/// A method with a stream of requests `Q` and a stream of answers `A`.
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

/// `RaftService.Exchange`.
#[cfg(feature = "raft")]
pub const EXCHANGE: Method<v1::ExchangeRequest, v1::ExchangeResponse> =
    Method::at("/tidelog.v1.RaftService/Exchange", Caller::Broker);

impl<Q, A> Method<Q, A> {
    const fn at(path: &'static str, caller: Caller) -> Self {
        Self { path, caller, messages: PhantomData }
    }

    /// Where requests for it go.
    #[must_use]
    pub const fn path(&self) -> &'static str {
        self.path
    }
}

impl<Q: Carrier, A: Carrier> Method<Q, A> {
    /// Calls it over `channel`; no message may have more than `bytes_max` bytes. Completes when the server has taken
    /// the call.
    ///
    /// # Errors
    /// The connection fails, or the server refuses.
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

    /// The service that has `handler` answer each call; no message may have more than `bytes_max` bytes.
    pub fn served_by<H, F, S>(&self, bytes_max: usize, handler: H) -> Served<Q, H>
    where
        H: Fn(Incoming<Q>) -> F,
        F: Future<Output = Result<S, Status>>,
        S: Stream<Item = Result<A, Status>>,
    {
        Served { handler, caller: self.caller, bytes_max, requests: PhantomData }
    }
}

/// The service of one [`Method`], to be routed to by its path.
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
    A: Carrier,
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
        if let Some(refusal) = refuse_compression(&request) {
            return Box::pin(std::future::ready(Ok(refusal)));
        }
        let (body, bytes_max) = (Body::new(request.into_body()), self.bytes_max);
        let answers = (self.handler)(Incoming::new(body, self.caller, bytes_max));
        Box::pin(async move {
            Ok(answers.await.map_or_else(Status::into_http, |answers| {
                let answers = Outgoing::new(answers, Side::Server, bytes_max);
                let mut response = Response::new(Body::new(answers));
                response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
                response
            }))
        })
    }
}

/// The answer to a call whose messages may be compressed, as `compression.md` of gRPC has it.
fn refuse_compression<B>(request: &Request<B>) -> Option<Response<Body>> {
    request.headers().get("grpc-encoding").filter(|encoding| *encoding != "identity")?;
    let message = "messages are not taken compressed, compress the batches instead";
    let mut refusal = Status::unimplemented(message).into_http();
    refusal.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
    Some(refusal)
}

fn too_large(bytes: usize, bytes_max: usize) -> Status {
    Status::out_of_range(format!("a message has {bytes} bytes, at most {bytes_max} are allowed"))
}

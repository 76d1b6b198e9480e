//! Unary calls that share one copy of tonic's code.
//!
//! tonic is generic over the request and the response, so each of about 100 methods would compile
//! its own encoder, decoder and call logic, in every crate that uses them. The generated stubs hide
//! the message types behind [`AnyCodec`] instead. No message is copied: it is encoded directly into
//! tonic's buffer, and decoded from a slice that shares tonic's buffer.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{BoxFuture, StdError, http};
use tonic::server::UnaryService;
use tonic::{Request, Response, Status, client, server};

/// A message of any type that is ready to be sent.
#[derive(derive_more::Debug)]
#[debug("AnyMessage {{ .. }}")]
pub struct AnyMessage(Box<dyn FnOnce(&mut EncodeBuf<'_>) + Send + Sync>);

impl AnyMessage {
    fn new(message: impl Message + 'static) -> Self {
        Self(Box::new(move |buffer| message.encode(buffer).expect("the buffer grows as needed")))
    }

    /// A message that is already encoded.
    #[must_use]
    pub fn encoded(message: Vec<u8>) -> Self {
        Self(Box::new(move |buffer| buffer.put_slice(&message)))
    }
}

/// Sends an [`AnyMessage`], and receives a message without decoding it.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct AnyCodec;

impl Codec for AnyCodec {
    type Encode = AnyMessage;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for AnyCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, message: AnyMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (message.0)(buffer);
        Ok(())
    }
}

impl Decoder for AnyCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Replaces [`client::Grpc::unary`] in the generated clients.
pub async fn call<T, R: Message + Default>(
    grpc: &mut client::Grpc<T>,
    request: Request<impl Message + 'static>,
    path: PathAndQuery,
    codec: AnyCodec,
) -> Result<Response<R>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: http_body::Body + Send + 'static,
    <T::ResponseBody as http_body::Body>::Error: Into<StdError>,
{
    let response = grpc.unary(request.map(AnyMessage::new), path, codec).await?;
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, decode(message)?, extensions))
}

/// Replaces [`server::Grpc::unary`] in the generated servers.
pub fn serve<'a, Q, S, B>(
    grpc: &'a mut server::Grpc<AnyCodec>,
    mut method: S,
    request: http::Request<B>,
) -> PendingResponse<'a>
where
    Q: Message + Default,
    S: UnaryService<Q, Response: Message + 'static, Future: Send + 'static> + Send + 'static,
    B: http_body::Body + Send + 'static,
    B::Error: Into<StdError> + Send,
{
    let method = AnyMethod(Box::new(move |request| {
        let (metadata, extensions, message) = request.into_parts();
        let pending = decode(message)
            .map(|message| method.call(Request::from_parts(metadata, extensions, message)));
        Box::pin(async move {
            let pending = pending?;
            Ok(pending.await?.map(AnyMessage::new))
        })
    }));
    Box::pin(grpc.unary(method, request))
}

type PendingResponse<'a> =
    std::pin::Pin<Box<dyn Future<Output = http::Response<Body>> + Send + 'a>>;
type PendingMessage = BoxFuture<Response<AnyMessage>, Status>;

/// A server's method, including the decoding of its request.
struct AnyMethod(Box<dyn FnMut(Request<Bytes>) -> PendingMessage + Send>);

impl UnaryService<Bytes> for AnyMethod {
    type Response = AnyMessage;
    type Future = PendingMessage;

    fn call(&mut self, request: Request<Bytes>) -> PendingMessage {
        (self.0)(request)
    }
}

/// gRPC prescribes the status `INTERNAL` for a message that cannot be parsed.
fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|err| Status::internal(err.to_string()))
}

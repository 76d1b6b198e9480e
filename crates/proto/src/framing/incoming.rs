//! Decodes an HTTP/2 request body into gRPC messages.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use http_body::Body as _;
use prost::Message;
use tonic::body::Body;
use tonic::codegen::http::Extensions;
use tonic::codegen::http::request::Parts;
use tonic::codegen::tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::frames::Frames;
use super::{Caller, HEAD_BYTES, too_large};

/// The stream of requests in a call. It ends after the first error, or without an error if the
/// client cancels.
///
/// It reads from the body only when no complete message is buffered, which preserves backpressure.
/// It allocates only for bytes that have arrived, whatever length a message claims.
#[derive(Debug)]
pub struct Incoming<M> {
    /// `None` once the stream has ended.
    body: Option<Body>,
    metadata: MetadataMap,
    extensions: Extensions,
    frames: Frames,
    /// The length of the current message, once its prefix has been read.
    expected: Option<usize>,
    bytes_max: usize,
    messages: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Incoming<M> {
    /// Decodes `body` into messages of at most `bytes_max` bytes each.
    #[must_use]
    pub fn new(body: Body, caller: Caller, bytes_max: usize) -> Self {
        let (body, frames) = (Some(body), Frames::of(caller));
        let (metadata, extensions) = Default::default();
        Self {
            body,
            metadata,
            extensions,
            frames,
            expected: None,
            bytes_max,
            messages: PhantomData,
        }
    }

    pub(super) fn with_head(self, head: Parts) -> Self {
        let (metadata, extensions) = (MetadataMap::from_headers(head.headers), head.extensions);
        Self { metadata, extensions, ..self }
    }

    /// The values that the server's middleware attached to the call.
    #[must_use]
    pub const fn extensions(&self) -> &Extensions {
        &self.extensions
    }

    /// The request headers of the call.
    #[must_use]
    pub const fn metadata(&self) -> &MetadataMap {
        &self.metadata
    }

    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<M>, Status>> {
        loop {
            if let Some(message) = self.decode()? {
                return Poll::Ready(Ok(Some(message)));
            }
            let Some(body) = &mut self.body else { return Poll::Ready(Ok(None)) };
            match ready!(Pin::new(body).poll_frame(cx)) {
                // gRPC requests have no trailers, so ignore any that arrive.
                Some(Ok(frame)) => self.frames.push(frame.into_data().unwrap_or_default()),
                Some(Err(status)) if status.code() == Code::Cancelled => {
                    return Poll::Ready(Ok(None));
                }
                Some(Err(status)) => return Poll::Ready(Err(status)),
                None if self.expected.is_some() || self.frames.has_remaining() => {
                    return Poll::Ready(Err(Status::internal("the stream ended mid-message")));
                }
                None => return Poll::Ready(Ok(None)),
            }
        }
    }

    /// Decodes the next message, if it has arrived completely.
    fn decode(&mut self) -> Result<Option<M>, Status> {
        if self.expected.is_none() && self.frames.remaining() >= HEAD_BYTES {
            let (compressed, bytes) = (self.frames.get_u8(), self.frames.get_u32() as usize);
            if compressed != 0 {
                return Err(Status::internal("compressed message without a grpc-encoding header"));
            }
            if bytes > self.bytes_max {
                return Err(too_large(bytes, self.bytes_max));
            }
            self.expected = Some(bytes);
        }
        let Some(bytes) = self.expected.take_if(|bytes| *bytes <= self.frames.remaining()) else {
            return Ok(None);
        };
        let message = M::decode((&mut self.frames).take(bytes));
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<M: Message + Default> Stream for Incoming<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.poll_message(cx)).transpose();
        if !matches!(next, Some(Ok(_))) {
            let left = self.frames.remaining();
            self.frames.advance(left);
            (self.body, self.expected) = (None, None);
        }
        Poll::Ready(next)
    }
}

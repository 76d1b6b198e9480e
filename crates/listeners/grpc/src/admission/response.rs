//! Bounds the memory of a response that the client has not read yet.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use tidelog_listener::{ClientMemory, Error, Limit, Reservation};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::HeaderMap;

/// The largest chunk of a response that is passed to HTTP/2 at once.
pub(super) const CHUNK_BYTES_MAX: usize = 128 * 1024;

/// A chunk that counts against the clients' memory until HTTP/2 has written it.
struct Chunk {
    piece: Bytes,
    _memory: Reservation,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

/// A response body that keeps the call's memory reservations until the body has been sent.
pub(super) struct ResponseBody<T> {
    body: Body,
    /// The unsent rest of a frame that is sent in chunks.
    rest: Bytes,
    /// The memory reserved for `rest`. `None` for a streaming call, or if the gRPC service has
    /// already reserved memory for the response.
    memory: Option<Reservation>,
    shared: Arc<ClientMemory>,
    is_administration: bool,
    rejected: bool,
    _guards: T,
}

impl<T> ResponseBody<T> {
    pub(super) fn new(
        body: Body,
        memory: Option<Reservation>,
        shared: Arc<ClientMemory>,
        is_administration: bool,
        guards: T,
    ) -> Self {
        Self {
            body,
            rest: Bytes::new(),
            memory,
            shared,
            is_administration,
            rejected: false,
            _guards: guards,
        }
    }

    /// Stores a response frame, which is then passed to HTTP/2 in chunks. The first chunk goes out
    /// immediately, so only the rest needs a memory reservation. Fails if the memory budget cannot
    /// cover the rest.
    fn take(&mut self, frame: Bytes) -> Result<(), Status> {
        let rest = frame.len().saturating_sub(CHUNK_BYTES_MAX);
        // The call has already taken effect. Only its response is lost.
        let lost = |error: Error| error.with_maybe_written(true);
        if self.memory.as_mut().is_some_and(|memory| !memory.grow(rest)) {
            return Err(lost(self.shared.limits().refuse(Limit::ReceiveBytes)).into());
        }
        self.shared.hold_for(frame.len() - rest, self.is_administration).map_err(lost)?;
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
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_owner(Chunk {
            _memory: self.shared.hold_anyway(bytes),
            piece,
        })))))
    }

    fn is_end_stream(&self) -> bool {
        // Never report the end of the body in advance. HTTP/2 would drop the body, and so release
        // its memory reservations, before the data has been sent.
        false
    }
}

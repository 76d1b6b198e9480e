//! Encodes gRPC messages into an HTTP/2 request or response body.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::Frame;
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use tonic::codegen::tokio_stream::Stream;

use super::carrier::{Outbound, Pieces};
use super::too_large;

/// Which side of the call is sending. A server ends its stream with a gRPC status in the trailers,
/// and a client sends no trailers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Client,
    Server,
}

/// An HTTP/2 body made from a stream of messages. It applies backpressure: after a message with
/// large batches, it polls for the next message only once HTTP/2 has taken those batches.
pub(super) struct Outgoing<S> {
    state: State<S>,
    pieces: Pieces,
    side: Side,
    bytes_max: usize,
}

enum State<S> {
    Open(Pin<Box<S>>),
    /// The message stream has ended with this result, which is reported after the remaining buffers
    /// have been sent.
    Ending(Result<(), Status>),
    Ended,
}

impl<M: Outbound, S: Stream<Item = Result<M, Status>>> Outgoing<S> {
    pub(super) fn new(messages: S, side: Side, bytes_max: usize) -> Self {
        Self { state: State::Open(Box::pin(messages)), pieces: Pieces::default(), side, bytes_max }
    }

    /// Encodes the messages that are ready, until there is enough to send.
    fn encode(&mut self, cx: &mut Context<'_>) {
        while !self.pieces.is_due()
            && let State::Open(messages) = &mut self.state
            && let Poll::Ready(next) = messages.as_mut().poll_next(cx)
        {
            match next.map(|message| self.push(message?)) {
                Some(Ok(())) => {}
                Some(Err(status)) => self.state = State::Ending(Err(status)),
                None => self.state = State::Ending(Ok(())),
            }
        }
    }

    fn push(&mut self, message: M) -> Result<(), Status> {
        let bytes = message.encoded_bytes();
        let allowed = u32::try_from(bytes).ok().filter(|_| bytes <= self.bytes_max);
        self.pieces.push(message, allowed.ok_or_else(|| too_large(bytes, self.bytes_max))?);
        Ok(())
    }
}

impl<M: Outbound, S: Stream<Item = Result<M, Status>>> http_body::Body for Outgoing<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.encode(cx);
        if let Some(piece) = self.pieces.pop() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        if matches!(self.state, State::Open(_)) {
            return Poll::Pending;
        }
        Poll::Ready(match (std::mem::replace(&mut self.state, State::Ended), self.side) {
            (State::Ending(outcome), Side::Server) => Some(trailers(outcome)),
            (State::Ending(outcome), Side::Client) => outcome.err().map(Err),
            (State::Open(_) | State::Ended, _) => None,
        })
    }
}

fn trailers(outcome: Result<(), Status>) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    outcome.err().unwrap_or_else(|| Status::ok("")).add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}

//! Bounds the memory and the time of a request that is arriving.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use tidelog_listener::{Error, Limit, LimitLog, Reservation, limits};
use tidelog_proto::framing::HEAD_BYTES;
use tidelog_types::ErrorCode;
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

use crate::lists::ListGuard;

/// A request body that reserves memory for partially received messages. For a unary call, the
/// memory stays reserved until the body ends, because tonic processes the message only then.
pub(super) struct RequestBody {
    body: Body,
    streams: bool,
    cursor: Cursor,
    lists: ListGuard,
    limits: Arc<LimitLog>,
    memory: Reservation,
    /// The timer that fails the request if the rest of a partly received message arrives too late.
    timeout: Option<Pin<Box<Sleep>>>,
    rejected: bool,
}

impl RequestBody {
    pub(super) fn new(
        body: Body,
        memory: Reservation,
        streams: bool,
        lists: ListGuard,
        limits: Arc<LimitLog>,
    ) -> Self {
        Self {
            body,
            streams,
            cursor: Cursor::default(),
            lists,
            limits,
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
            return Err(self.limits.refuse(Limit::ReceiveBytes).into());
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

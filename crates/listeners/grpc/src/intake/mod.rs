//! Charges a gRPC connection for the request data that HTTP/2 has buffered.
//!
//! Every client gets flow-control windows that fill a long link. They cost nothing while the broker
//! keeps up, but HTTP/2 buffers whatever a stalled call does not read, and does not say how much that
//! is. So [`Intake`] counts the `DATA` frames at the socket, and [`CountedBody`] subtracts what the calls
//! read. While memory is low, a connection with unread data is not read further, and TCP slows the
//! client down.
//!
//! HTTP/2 discards the data of a call that has ended, so the count can be too high. It returns to zero
//! whenever all calls are waiting for data.

mod frames;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::task::AtomicWaker;
use hyper::body::{Body as HttpBody, Frame};
use tidelog_listener::{ClientMemory, FrameMemory, Limit, Reservation, limits};
use tidelog_types::sync::MutexExt;
use tokio::io::ReadBuf;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

use self::frames::{Cost, FRAME_OVERHEAD, FrameScanner};

/// The length of the preface that an HTTP/2 client sends first (RFC 9113, 3.4).
pub(crate) const PREFACE_BYTES: usize = 24;

/// A frame up to this size, and this much unread data, are part of a connection's own cost.
const FREE_BYTES: usize = 8 << 10;

/// The h2 crate closes a connection whose unread small frames have an overhead of half its window.
const SMALL_FRAMES_MAX: usize = limits::CONNECTION_WINDOW_BYTES as usize / 4 / FRAME_OVERHEAD;

/// How long a new call may take to reach [`Unread::count`]. Until then it may have unread data.
const CALL_START_MAX: Duration = Duration::from_secs(1);

/// The data that a connection's calls have not read yet.
#[derive(Debug)]
pub(crate) struct Unread {
    shared: Arc<ClientMemory>,
    cost: Mutex<(Cost, Reservation)>,
    /// The calls that may have data to read.
    undrained: AtomicUsize,
    socket: AtomicWaker,
}

impl Unread {
    pub(crate) fn new(shared: &Arc<ClientMemory>) -> Arc<Self> {
        let cost = Mutex::new((Cost::default(), shared.hold_anyway(0)));
        Arc::new(Self {
            shared: Arc::clone(shared),
            cost,
            undrained: AtomicUsize::new(0),
            socket: AtomicWaker::new(),
        })
    }

    /// Wraps the request body of a new call.
    pub(crate) fn count(self: &Arc<Self>, body: Body) -> Body {
        let call = Arc::new(Call {
            unread: Arc::clone(self),
            is_undrained: AtomicBool::new(false),
            task: AtomicWaker::new(),
        });
        call.set_undrained(true);
        Body::new(CountedBody { body, call })
    }

    fn add(&self, added: Cost) -> io::Result<()> {
        let (cost, memory) = &mut *self.cost.locked();
        cost.add(added);
        self.shared
            .resize(memory, cost.bytes.saturating_sub(FREE_BYTES))
            .map_err(|error| io::Error::other(error.message))
    }

    fn subtract(&self, read: Cost) {
        let (cost, memory) = &mut *self.cost.locked();
        cost.subtract(read);
        memory.shrink_to(cost.bytes.saturating_sub(FREE_BYTES));
        self.socket.wake();
    }

    /// Tiny frames take far more memory than window, so the window alone is no bound.
    fn must_pause(&self) -> bool {
        let Cost { bytes, small_frames } = self.cost.locked().0;
        small_frames > SMALL_FRAMES_MAX
            || bytes > 2 * limits::CONNECTION_WINDOW_BYTES as usize
            || (bytes > FREE_BYTES && self.shared.is_low())
    }
}

/// Decides when a connection's socket may be read.
pub(crate) struct Intake {
    unread: Arc<Unread>,
    frames: FrameScanner,
    last_call: Instant,
    /// The memory for the frame that is arriving, or the wait for it.
    frame_memory: Option<FrameMemory>,
    frame_wait: Option<BoxFuture<'static, FrameMemory>>,
    /// The start of a frame that has no memory yet. HTTP/2 would allocate on seeing its length.
    withheld: Bytes,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Intake {
    pub(crate) fn new(unread: Arc<Unread>) -> Self {
        Self {
            unread,
            frames: FrameScanner::new(),
            last_call: Instant::now(),
            frame_memory: None,
            frame_wait: None,
            withheld: Bytes::new(),
            pause: None,
        }
    }

    /// Fills `buffer` for HTTP/2, with `read` for the socket.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        read: impl FnOnce(&mut Context<'_>, &mut ReadBuf<'_>) -> Poll<io::Result<()>>,
    ) -> Poll<io::Result<()>> {
        // HTTP/2 has passed all complete frames to their calls by now.
        if self.unread.undrained.load(Ordering::SeqCst) == 0
            && self.last_call.elapsed() > CALL_START_MAX
        {
            self.unread.subtract(Cost::ALL);
        }
        ready!(self.poll_ready(cx));
        if !self.withheld.is_empty() {
            buffer.put_slice(&self.withheld.split_to(self.withheld.len().min(buffer.remaining())));
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        ready!(read(cx, buffer))?;
        self.record(&buffer.filled()[before..])?;
        if self.frames.arriving() > FREE_BYTES && self.poll_ready(cx).is_pending() {
            let kept = buffer.filled().len().saturating_sub(self.frames.arrived()).max(before);
            self.withheld = Bytes::copy_from_slice(&buffer.filled()[kept..]);
            buffer.set_filled(kept);
            if kept == before {
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Ready once the socket may be read.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // A frame that has its memory must be completed, or it would keep other frames waiting.
        if self.frame_memory.is_some() {
            return Poll::Ready(());
        }
        if self.frame_wait.is_none() {
            ready!(self.poll_unread(cx));
        }
        let bytes = self.frames.arriving().min(limits::FRAME_BYTES_MAX as usize);
        if bytes > FREE_BYTES {
            let wait = self
                .frame_wait
                .get_or_insert_with(|| self.unread.shared.frame(bytes as u32).boxed());
            self.frame_memory = Some(ready!(wait.poll_unpin(cx)));
            self.frame_wait = None;
        }
        Poll::Ready(())
    }

    fn poll_unread(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if !self.unread.must_pause() {
                self.pause = None;
                return Poll::Ready(());
            }
            self.unread.socket.register(cx.waker());
            if self.unread.must_pause() {
                ready!(
                    self.pause
                        .get_or_insert_with(|| Box::pin(sleep(limits::RETRY_AFTER)))
                        .poll_unpin(cx)
                );
                self.pause = None;
                self.unread.shared.limits().report(Limit::ClientBytes, None);
            }
        }
    }

    /// Records bytes from the socket. Fails if there is no memory left for them.
    fn record(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(completed) = self.frames.scan(bytes) else { return Ok(()) };
        self.frame_memory = None;
        if completed.has_headers {
            self.last_call = Instant::now();
        }
        self.unread.add(completed.data)
    }
}

/// Notices when HTTP/2 has data for a call, even if the call is not reading.
struct Call {
    unread: Arc<Unread>,
    is_undrained: AtomicBool,
    task: AtomicWaker,
}

impl Call {
    fn set_undrained(&self, is_undrained: bool) {
        match (self.is_undrained.swap(is_undrained, Ordering::SeqCst), is_undrained) {
            (false, true) => _ = self.unread.undrained.fetch_add(1, Ordering::SeqCst),
            (true, false) => _ = self.unread.undrained.fetch_sub(1, Ordering::SeqCst),
            _ => {}
        }
    }
}

impl Wake for Call {
    fn wake(self: Arc<Self>) {
        self.set_undrained(true);
        self.task.wake();
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.set_undrained(false);
    }
}

struct CountedBody {
    body: Body,
    call: Arc<Call>,
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { body, call } = self.get_mut();
        call.task.register(cx.waker());
        // The call counts as undrained during the poll too. A wake-up in that time must not be lost.
        call.unread.undrained.fetch_add(1, Ordering::SeqCst);
        call.set_undrained(false);
        let polled =
            Pin::new(body).poll_frame(&mut Context::from_waker(&Waker::from(Arc::clone(call))));
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            call.set_undrained(true);
            call.unread.subtract(Cost::of_frame(frame.data_ref().map_or(0, Bytes::len)));
        }
        call.unread.undrained.fetch_sub(1, Ordering::SeqCst);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

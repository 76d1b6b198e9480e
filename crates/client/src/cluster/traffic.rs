//! Tells a slow connection from a dead one, by the bytes that move on it.
//!
//! A download shows its progress: a read ends in the middle of an HTTP/2 frame, and the time until the
//! next read is spent on the link. Timeouts don't count that time. An upload shows none, because socket
//! buffers hide it. So after one upload has timed out, later ones get time in proportion to their size.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::peer::Peer;
use crate::BoxedIo;

/// A connection that receives nothing for this long is pinged.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(5);
/// It is closed if it then receives nothing for this long.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The most that moving bytes add to a timeout.
pub(super) const EXTENSION_MAX: Duration = Duration::from_secs(60);
/// The slowest upload that gets enough time.
const UPLOAD_BYTES_PER_SECOND: u64 = 16 << 10;
/// A timeout is blamed on an upload if that may have needed this much longer.
const UPLOAD_SUSPECT: Duration = Duration::from_secs(1);

/// The recent traffic of a channel's current connection.
#[derive(Debug)]
pub(super) struct Traffic {
    pub(super) peer: Arc<Peer>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    last_read: Option<Instant>,
    is_mid_frame: bool,
    /// When the slowest link would have carried all bytes written so far.
    uploaded_at: Option<Instant>,
}

impl Traffic {
    pub(super) fn new(peer: Arc<Peer>) -> Self {
        Self { peer, state: Mutex::default() }
    }

    /// Awaits `response` for `base`, plus the time that the network takes. Returns the time waited
    /// if that is not enough.
    pub(super) async fn wait<F: Future>(
        &self,
        base: Duration,
        response: F,
    ) -> Result<F::Output, Duration> {
        let (started, transferred) = (Instant::now(), self.peer.transfer_time());
        let mut response = std::pin::pin!(response);
        let mut deadline = started + base;
        loop {
            tokio::select! {
                biased;
                output = &mut response => return Ok(output),
                () = sleep_until(deadline) => {}
            }
            let state = *self.state.locked();
            let receiving = state.last_read.filter(|_| state.is_mid_frame);
            let downloads = started + (self.peer.transfer_time() - transferred);
            let moved = downloads.max(receiving.max(self.upload_end(&state)).unwrap_or(started));
            deadline = moved.min(started + EXTENSION_MAX) + base + self.peer.slack();
            if deadline <= Instant::now() {
                self.blame_upload(&state);
                return Err(deadline - started);
            }
        }
    }

    /// Returns whether the connection has received nothing since `time`, although a response had
    /// enough time to arrive.
    pub(super) fn is_silent_since(&self, time: Instant, base: Duration) -> bool {
        self.state.locked().last_read < Some(time) && time.elapsed() >= base + self.peer.slack()
    }

    /// Returns whether a large request may still be on its way over a slow link.
    pub(super) fn is_uploading(&self) -> bool {
        let state = *self.state.locked();
        self.upload_end(&state).is_some_and(|end| Instant::now() < end)
    }

    /// Records that the caller gives up on the connection.
    pub(super) fn give_up(&self) {
        let state = *self.state.locked();
        self.blame_upload(&state);
    }

    fn upload_end(&self, state: &State) -> Option<Instant> {
        state.uploaded_at.filter(|_| state.last_read.is_some() && self.peer.has_slow_uploads())
    }

    fn blame_upload(&self, state: &State) {
        if state.uploaded_at.is_some_and(|at| at > Instant::now() + UPLOAD_SUSPECT) {
            self.peer.note_slow_upload();
        }
    }
}

/// A connection that records its traffic, and fails if a ping gets no response.
pub(super) struct Metered {
    io: BoxedIo,
    traffic: Arc<Traffic>,
    frames: Frames,
    /// When the connection was first used, minus the time that it took to connect.
    dialled_at: Instant,
    check: Pin<Box<Sleep>>,
    has_read: bool,
    /// Whether the other side has closed the connection, or it has failed.
    has_ended: bool,
}

impl Metered {
    pub(super) fn new(io: BoxedIo, dial_time: Duration, traffic: Arc<Traffic>) -> Self {
        *traffic.state.locked() = State::default();
        traffic.peer.shared().open.fetch_add(1, Ordering::Relaxed);
        let dialled_at = Instant::now().checked_sub(dial_time).unwrap_or_else(Instant::now);
        let check = Box::pin(sleep(PING_INTERVAL + PING_TIMEOUT));
        Self {
            io,
            traffic,
            frames: Frames::default(),
            dialled_at,
            check,
            has_read: false,
            has_ended: false,
        }
    }

    fn on_read(&mut self, bytes: &[u8]) {
        self.has_read = true;
        let (now, peer) = (Instant::now(), &self.traffic.peer);
        peer.shared().bytes_received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let mut state = self.traffic.state.locked();
        match state.last_read.replace(now) {
            None => peer.note_handshake(now - self.dialled_at),
            Some(last) if state.is_mid_frame => peer.add_transfer_time(now - last),
            Some(_) => {}
        }
        state.is_mid_frame = self.frames.ends_mid_frame(bytes);
    }

    fn on_write(&self, bytes: usize) -> Poll<io::Result<usize>> {
        self.traffic.peer.shared().bytes_sent.fetch_add(bytes as u64, Ordering::Relaxed);
        let (mut state, now) = (self.traffic.state.locked(), Instant::now());
        let time = Duration::from_micros(bytes as u64 * 1_000_000 / UPLOAD_BYTES_PER_SECOND);
        let start = state.uploaded_at.map_or(now, |at| at.max(now));
        state.uploaded_at = Some((start + time).min(now + EXTENSION_MAX));
        Poll::Ready(Ok(bytes))
    }

    /// Resolves when the connection has been silent for too long.
    fn poll_dead(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.check.as_mut().poll(cx));
            let (state, now) = (*self.traffic.state.locked(), Instant::now());
            let heard = state.last_read.unwrap_or(self.dialled_at);
            let uploaded = self.traffic.upload_end(&state).unwrap_or(heard);
            let pinged = (heard + PING_INTERVAL).max(uploaded.min(heard + EXTENSION_MAX));
            let mut deadline = pinged + PING_TIMEOUT + self.traffic.peer.slack();
            // The application has blocked the runtime, so the ping may not have been sent yet.
            if now > self.check.deadline() + PING_TIMEOUT / 3 {
                deadline = deadline.max(now + PING_TIMEOUT);
            }
            if deadline <= now {
                self.traffic.blame_upload(&state);
                let reason = format!("it sent nothing for {} s", (now - heard).as_secs());
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
            self.check.as_mut().reset(deadline);
        }
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        let peer = &self.traffic.peer;
        peer.shared().open.fetch_sub(1, Ordering::Relaxed);
        if self.has_ended && !self.has_read {
            peer.fail(
                io::ErrorKind::ConnectionAborted,
                "the connection ended without a response".to_owned(),
            );
        }
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = match Pin::new(&mut self.io).poll_read(cx, buffer) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(ready!(self.poll_dead(cx))),
        };
        if buffer.filled().len() > before {
            self.on_read(&buffer.filled()[before..]);
        } else {
            self.has_ended = true;
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, bytes))?;
        self.on_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices))?;
        self.on_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Finds the boundaries of HTTP/2 frames: a 3-byte length, 6 more header bytes, and the payload.
#[derive(Debug, Default)]
struct Frames {
    length: usize,
    length_bytes: u8,
    /// The bytes of the current frame that follow its length, and have not arrived yet.
    left: usize,
}

impl Frames {
    fn ends_mid_frame(&mut self, mut bytes: &[u8]) -> bool {
        loop {
            let skipped = self.left.min(bytes.len());
            self.left -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return self.left > 0 || self.length_bytes > 0;
            };
            (bytes, self.length) = (rest, self.length << 8 | usize::from(*byte));
            self.length_bytes += 1;
            if self.length_bytes == 3 {
                *self = Self { left: 6 + self.length, ..Self::default() };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_boundaries_are_found_in_reads_of_any_size() {
        let frame = |length: u16| {
            [&[0][..], &length.to_be_bytes(), &vec![7; 6 + usize::from(length)]].concat()
        };
        let stream = [frame(0), frame(300), frame(1)].concat();
        for size in 1..=stream.len() {
            let (mut frames, mut at) = (Frames::default(), 0);
            for read in stream.chunks(size) {
                at += read.len();
                assert_eq!(
                    frames.ends_mid_frame(read),
                    ![9, 318, 328].contains(&at),
                    "{size} {at}"
                );
            }
        }
    }
}

//! Paces the entries that followers need to catch up, by the measured rate of the link to their broker.
//!
//! A connection delivers in order, so whatever waits in its buffers delays all later requests. The
//! sender therefore asks for a *receipt* after each chunk, which the peer returns as soon as it has read
//! that far. Receipts don't wait for any disk, so a slow Raft group cannot close the window.
//!
//! - Committed entries wait until less than the window is in transit. The window follows the rate, so
//!   that it queues for about [`QUEUE_TARGET`]. Entries that a producer waits for never wait here.
//! - A request's timeout starts only when it has arrived.
//! - A connection has failed only if no receipt and no other byte arrives.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::sync::{Mutex as Turnstile, Notify, OwnedMutexGuard};
use tokio::time::Instant;

use super::LINK_BYTES_MAX;

/// The queueing delay that the window aims for. A lower one wastes bandwidth whenever a broker stalls.
const QUEUE_TARGET: Duration = Duration::from_millis(200);

const LIMIT_MIN: u64 = 32 * 1024;
const LIMIT_FIRST: u64 = 128 * 1024;

/// With several receipts per window, the link stays busy while one returns.
const CHUNKS_PER_WINDOW: u64 = 4;

/// What a request counts for besides its entries.
const REQUEST_BYTES: u64 = 64;

/// How often a sender of less than a chunk asks for a receipt, and how often an idle one does.
const RECEIPT_EVERY: Duration = Duration::from_secs(1);
const IDLE_RECEIPT_EVERY: Duration = Duration::from_secs(5);

/// A connection has stalled if a receipt takes this long, beyond the time for its chunk at [`RATE_MIN`].
const STALLS_AFTER: Duration = Duration::from_secs(3);

/// The slowest supported link, in bytes per second.
const RATE_MIN: u64 = 16 * 1024;

/// How long `bytes` may take on the slowest supported link.
pub(super) const fn transit_max(bytes: u64) -> Duration {
    Duration::from_secs(bytes / RATE_MIN)
}

/// Whether a request may be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    Live,
    CatchUp,
}

/// A count of the bytes on a stream.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    all: u64,
    catch_up: u64,
}

/// A request for a receipt.
#[derive(Debug)]
struct Mark {
    position: Position,
    at: Instant,
    /// The bytes that were in transit then, and when the first of them could start to move.
    ahead: u64,
    since: Instant,
}

/// The window of one stream. It has no effect until it is enabled.
#[derive(Debug)]
pub(crate) struct Window {
    state: Mutex<State>,
    turnstile: Arc<Turnstile<()>>,
    opened: Notify,
}

#[derive(Debug)]
struct State {
    is_enabled: bool,
    limit: u64,
    sent: Position,
    received: Position,
    marks: VecDeque<Mark>,
    last_receipt: Instant,
    /// The later of the last receipt and the end of an idle period.
    busy_since: Instant,
    round_trip: Duration,
    /// The bytes that other calls are sending on the same connection.
    uploading: u64,
}

impl Window {
    pub(super) fn new() -> Self {
        let (sent, received, marks) = Default::default();
        let state = Mutex::new(State {
            is_enabled: false,
            limit: LIMIT_FIRST,
            sent,
            received,
            marks,
            last_receipt: Instant::now(),
            busy_since: Instant::now(),
            round_trip: Duration::MAX,
            uploading: 0,
        });
        Self { state, turnstile: Arc::default(), opened: Notify::new() }
    }

    /// Call this once the peer is known to return receipts.
    pub(super) fn enable(&self) {
        self.state.locked().is_enabled = true;
    }

    /// The size to which a request for a catch-up is split.
    pub(super) fn chunk_bytes(&self) -> usize {
        let state = self.state.locked();
        if state.is_enabled { state.chunk_bytes() as usize } else { usize::MAX }
    }

    /// Waits for room, in turn with the other Raft groups. Send one chunk, and then drop the result.
    pub(super) async fn admit(&self) -> OwnedMutexGuard<()> {
        let turn = Arc::clone(&self.turnstile).lock_owned().await;
        loop {
            let opened = self.opened.notified();
            if self.state.locked().has_room() {
                return turn;
            }
            opened.await;
        }
    }

    /// Whether a request of `bytes` needs neither to be split nor to wait.
    pub(super) fn admits_now(&self, bytes: usize) -> bool {
        bytes <= self.chunk_bytes()
            && self.turnstile.try_lock().is_ok()
            && self.state.locked().has_room()
    }

    /// Records a request. Returns its end, and whether the caller must ask for a receipt after it.
    pub(super) fn record_sent(&self, bytes: usize, urgency: Urgency) -> (Position, bool) {
        let mut state = self.state.locked();
        if !state.is_enabled {
            return (state.received, false);
        }
        if state.sent.all == state.received.all {
            state.busy_since = Instant::now();
        }
        let bytes = bytes as u64 + REQUEST_BYTES;
        state.sent.all += bytes;
        state.sent.catch_up += if urgency == Urgency::CatchUp { bytes } else { 0 };
        let is_due = state.unmarked() >= state.chunk_bytes();
        (state.sent, state.mark_if(is_due))
    }

    /// Returns whether the caller must ask for a receipt now. Call this several times a second.
    pub(super) fn tick(&self) -> bool {
        let mut state = self.state.locked();
        let interval = if state.unmarked() > 0 { RECEIPT_EVERY } else { IDLE_RECEIPT_EVERY };
        let is_due = state.is_enabled
            && state.marks.is_empty()
            && (!state.has_room() || state.last_receipt.elapsed() >= interval);
        state.mark_if(is_due)
    }

    pub(super) fn record_receipt(&self) {
        let mut state = self.state.locked();
        let Some(mark) = state.marks.pop_front() else { return };
        state.adjust(&mark);
        (state.received, state.last_receipt) = (mark.position, Instant::now());
        state.busy_since = state.last_receipt;
        self.opened.notify_waiters();
    }

    pub(super) fn has_arrived(&self, position: Position) -> bool {
        self.state.locked().received.all >= position.all
    }

    /// Whether a receipt is overdue. `last_read` is when the connection last received any byte.
    pub(super) fn has_stalled(&self, last_read: Instant) -> bool {
        let state = self.state.locked();
        state.marks.front().is_some_and(|mark| {
            let bytes = mark.position.all - state.received.all + state.uploading;
            mark.at.max(last_read).elapsed() >= STALLS_AFTER + transit_max(bytes)
        })
    }

    /// Allows receipts to be late by `bytes` of another call, until the result is dropped.
    pub(super) fn share_with(&self, bytes: u64) -> Upload<'_> {
        self.state.locked().uploading += bytes;
        Upload { window: self, bytes }
    }

    /// Releases all waiting senders, which then find that the stream has closed.
    pub(super) fn close(&self) {
        self.state.locked().is_enabled = false;
        self.opened.notify_waiters();
    }
}

pub(super) struct Upload<'a> {
    window: &'a Window,
    bytes: u64,
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        self.window.state.locked().uploading -= self.bytes;
    }
}

impl State {
    const fn chunk_bytes(&self) -> u64 {
        self.limit / CHUNKS_PER_WINDOW
    }

    const fn has_room(&self) -> bool {
        !self.is_enabled || self.sent.catch_up - self.received.catch_up < self.limit
    }

    fn unmarked(&self) -> u64 {
        self.sent.all - self.marks.back().map_or(self.received, |mark| mark.position).all
    }

    fn mark_if(&mut self, is_due: bool) -> bool {
        if is_due {
            let ahead = self.sent.all - self.received.all;
            let (position, since) = (self.sent, self.busy_since);
            self.marks.push_back(Mark { position, at: Instant::now(), ahead, since });
        }
        is_due
    }

    /// A sender that had little to send underestimates the rate. So the window shrinks only after a
    /// long delay, and grows only as far as the measured rate proves.
    fn adjust(&mut self, mark: &Mark) {
        let delay = mark.at.elapsed();
        self.round_trip = self.round_trip.min(delay);
        // If all receipts so far have queued, the shortest one overstates the round trip.
        let target = self.round_trip.min(QUEUE_TARGET * 2) + QUEUE_TARGET;
        let took = mark.since.elapsed().as_micros().max(1);
        let proven = u64::try_from(u128::from(mark.ahead) * target.as_micros() / took);
        let proven = proven.unwrap_or(u64::MAX);
        let limit = match delay > target {
            true => proven.clamp(self.limit / 2, self.limit),
            false => proven.clamp(self.limit, self.limit * 2),
        };
        self.limit = limit.clamp(LIMIT_MIN, LINK_BYTES_MAX as u64);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep_until;

    use super::*;

    /// Keeps the window full on a link of `rate` bytes per second, for 20 s. Returns the share of the link
    /// that was used, and the last queueing delay.
    async fn saturate(window: &Window, rate: u64, round_trip: Duration) -> (f64, Duration) {
        let (began, mut free_at, mut carried) = (Instant::now(), Instant::now(), 0);
        let mut receipts = VecDeque::new();
        while began.elapsed() < Duration::from_secs(20) {
            while window.admits_now(0) {
                let bytes = window.chunk_bytes();
                free_at = free_at.max(Instant::now())
                    + Duration::from_secs_f64(bytes as f64 / rate as f64);
                carried += bytes as u64;
                assert!(window.record_sent(bytes, Urgency::CatchUp).1);
                receipts.push_back(free_at + round_trip);
            }
            sleep_until(receipts.pop_front().unwrap()).await;
            window.record_receipt();
        }
        let queued = free_at.saturating_duration_since(Instant::now());
        for at in receipts {
            sleep_until(at).await;
            window.record_receipt();
        }
        (carried as f64 / rate as f64 / began.elapsed().as_secs_f64(), queued)
    }

    #[tokio::test(start_paused = true)]
    async fn a_catch_up_fills_the_link_and_keeps_its_queue_short() {
        for round_trip in [1, 150].map(Duration::from_millis) {
            let window = Window::new();
            window.enable();
            for rate in [1_250_000, 50_000_000, 5_000_000, 1_000_000, 200_000] {
                let (used, queued) = saturate(&window, rate, round_trip).await;
                assert!(used > 0.9, "{used} of {rate} B/s at {round_trip:?}");
                assert!(queued < QUEUE_TARGET * 2, "{queued:?} at {rate} B/s and {round_trip:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_stalls_only_if_its_chunk_is_overdue_and_nothing_arrives() {
        let (window, began) = (Window::new(), Instant::now());
        window.enable();
        let (position, _) = window.record_sent(10 * RATE_MIN as usize, Urgency::Live);
        sleep_until(began + Duration::from_secs(12)).await;
        assert!(!window.has_stalled(began));
        sleep_until(began + Duration::from_secs(14)).await;
        assert!(window.has_stalled(began) && !window.has_stalled(Instant::now()));
        window.record_receipt();
        assert!(window.has_arrived(position) && !window.has_stalled(began));
    }
}

//! Flow control for a fetch stream: limits how far the leader can run ahead of the application.

use super::{CREDIT_BYTES_MIN, Credit};

/// The flow-control window of one partition. It counts the bytes that the leader may still send
/// (its credit), and the bytes that are buffered for the application.
///
/// The window starts small, like TCP slow start. Whenever the application empties the buffer, the
/// window grows by the bytes just consumed, up to the partition's share of the fetch buffer. The
/// window thus doubles every round trip for a fast application, and stays small for a slow one.
#[derive(Debug)]
pub(super) struct Window {
    credit: Credit,
    /// The size that the window has grown to. The effective size is also limited by the partition's
    /// share of the fetch buffer.
    grown: u64,
    /// The number of bytes that the fetcher has received and the application has not consumed yet.
    unread: u64,
    /// The bytes that the broker may still send. Negative if a response was larger than the client
    /// had allowed.
    granted: i64,
}

impl Window {
    pub(super) const fn new(credit: Credit) -> Self {
        Self { credit, grown: CREDIT_BYTES_MIN as u64, unread: 0, granted: 0 }
    }

    /// Returns the largest size that the flow-control window can grow to, which is this partition's
    /// share of the fetch buffer.
    pub(super) fn bytes_max(&self) -> u64 {
        self.credit.bytes()
    }

    pub(super) const fn received(&mut self, bytes: u64) {
        self.unread += bytes;
        self.granted = self.granted.saturating_sub_unsigned(bytes);
    }

    pub(super) fn read(&mut self, bytes: u64) {
        self.unread = self.unread.saturating_sub(bytes);
        if self.unread == 0 {
            self.grown = self.grown.max((self.grown + bytes).min(self.bytes_max()));
        }
    }

    /// Resets the window for a new fetch stream. Returns the number of bytes that the leader may
    /// send at first, which is 0 if the buffer is full.
    pub(super) fn open(&mut self) -> u64 {
        self.granted = 0;
        let bytes = self.free_bytes();
        self.granted = bytes as i64;
        bytes
    }

    /// Allows the leader to send more bytes, and returns how many. Returns `None` until a quarter
    /// of the window is free. Without that threshold, the client could send more flow-control
    /// messages than it receives fetch responses.
    pub(super) fn grant(&mut self) -> Option<u64> {
        let bytes = Some(self.free_bytes()).filter(|free_bytes| *free_bytes >= self.bytes() / 4)?;
        self.granted += bytes as i64;
        Some(bytes)
    }

    fn bytes(&self) -> u64 {
        self.grown.min(self.bytes_max())
    }

    /// Returns how many more bytes the client could allow the leader to send without exceeding the
    /// flow-control window.
    fn free_bytes(&self) -> u64 {
        let taken = self.granted.saturating_add_unsigned(self.unread);
        u64::try_from((self.bytes() as i64).saturating_sub(taken)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;

    fn window() -> Window {
        Window::new(Credit::share(4 << 20, 1))
    }

    #[test]
    fn the_window_doubles_for_a_fast_reader() {
        let mut window = window();
        let mut grants = vec![window.open()];
        for _ in 0..7 {
            let sent = grants[grants.len() - 1];
            window.received(sent);
            window.read(sent);
            grants.push(window.grant().unwrap());
        }
        assert_eq!(grants, [64, 128, 256, 512, 1024, 2048, 4096, 4096].map(|kib| kib * KIB));
    }

    #[test]
    fn the_window_stays_small_for_a_slow_reader() {
        let mut window = window();
        let mut granted = window.open() as i64;
        for _ in 0..100 {
            // Each response is one large batch, and the last one exceeds the credit.
            while granted > 0 {
                window.received(MIB);
                granted -= MIB as i64;
            }
            assert!((MIB..=2 * MIB).contains(&window.unread), "{window:?}");
            window.read(MIB);
            granted += window.grant().unwrap() as i64;
        }
    }

    #[test]
    fn the_window_shrinks_with_the_credit_limit() {
        let mut window = window();
        window.received(4 * MIB);
        window.read(4 * MIB);
        assert_eq!(window.open(), 4 * MIB);
        window.credit.divide(4 << 20, 4);
        window.received(4 * MIB);
        window.read(3 * MIB);
        assert_eq!((window.grant(), window.open()), (None, 0));
        window.read(MIB);
        assert_eq!(window.grant(), Some(MIB));
    }
}

//! How far a broker may be ahead of who reads a partition (decision record 0033).

use super::{CREDIT_BYTES_MIN, Credit};

/// The bytes of one partition that are granted, on their way or unread.
///
/// It begins small and grows by what was read whenever nothing is left to read, up to the partition's credit. So it doubles
/// with each round trip for a reader that waits, and a slow one has little fetched that it does not need yet.
#[derive(Debug)]
pub(super) struct Window {
    credit: Credit,
    /// What it has grown to; the credit may be less.
    grown: u64,
    /// Bytes sent and not yet read.
    unread: u64,
    /// Bytes that the broker may still send; below zero when a response overdrew it.
    granted: i64,
}

impl Window {
    pub(super) const fn new(credit: Credit) -> Self {
        Self { credit, grown: CREDIT_BYTES_MIN as u64, unread: 0, granted: 0 }
    }

    /// The most that it may grow to.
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

    /// What is granted with a new stream: what was on the one before is void. While nothing more fits it is 0.
    pub(super) fn open(&mut self) -> u64 {
        self.granted = 0;
        let bytes = self.room();
        self.granted = bytes as i64;
        bytes
    }

    /// What is granted now, if anything: in portions, so that there are not more grants than responses.
    pub(super) fn grant(&mut self) -> Option<u64> {
        let bytes = Some(self.room()).filter(|room| *room >= self.bytes() / 4)?;
        self.granted += bytes as i64;
        Some(bytes)
    }

    fn bytes(&self) -> u64 {
        self.grown.min(self.bytes_max())
    }

    /// How many bytes more may be granted.
    fn room(&self) -> u64 {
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
    fn it_doubles_up_to_the_credit_for_a_reader_that_waits() {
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
    fn it_stays_small_for_a_reader_that_has_something_left() {
        let mut window = window();
        let mut granted = window.open() as i64;
        for _ in 0..100 {
            // Each response is one large batch, and the last one overdraws.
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
    fn it_follows_a_credit_that_shrinks() {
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

//! Bounds how much one step of a round reads, so that settlements don't wait long.

pub(super) const RECORDS_PER_ROUND_MAX: usize = 4_096;
pub(super) const BYTES_PER_ROUND_MAX: usize = 4 << 20;

/// The records and bytes that a step may still read. A gap counts as a record without bytes.
#[derive(Debug)]
pub(super) struct Budget {
    records: usize,
    bytes: usize,
}

impl Budget {
    pub(super) const fn new() -> Self {
        Self::with_bytes(BYTES_PER_ROUND_MAX)
    }

    pub(super) const fn with_bytes(bytes: usize) -> Self {
        Self { records: RECORDS_PER_ROUND_MAX, bytes }
    }

    pub(super) const fn is_spent(&self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    /// Charges one record.
    pub(super) const fn spend(&mut self, bytes: usize) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

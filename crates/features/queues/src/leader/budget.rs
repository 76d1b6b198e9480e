//! Bounds how much one step of a round reads, so that settlements don't wait long.

pub(super) const RECORDS_PER_ROUND_MAX: usize = 4_096;
pub(super) const BYTES_PER_ROUND_MAX: usize = 4 << 20;

/// The records and bytes that a step may still read. A gap counts as a record without bytes.
#[derive(Debug)]
pub(super) struct ReadBudget {
    records: usize,
    bytes_max: usize,
    bytes_spent: usize,
}

impl ReadBudget {
    pub(super) const fn new() -> Self {
        Self::with_bytes(BYTES_PER_ROUND_MAX)
    }

    pub(super) const fn with_bytes(bytes_max: usize) -> Self {
        Self { records: RECORDS_PER_ROUND_MAX, bytes_max, bytes_spent: 0 }
    }

    pub(super) const fn is_spent(&self) -> bool {
        self.records == 0 || self.bytes_spent >= self.bytes_max
    }

    pub(super) const fn bytes_spent(&self) -> usize {
        self.bytes_spent
    }

    /// Charges one record.
    pub(super) const fn spend(&mut self, bytes: usize) {
        self.records = self.records.saturating_sub(1);
        self.bytes_spent += bytes;
    }
}

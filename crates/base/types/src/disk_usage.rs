//! How full a broker's disk is.

/// The space on the file system that holds a broker's data.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The bytes that are used or that the broker may use.
    pub total: u64,
    /// The bytes that the broker may still write.
    pub free: u64,
    /// The broker's `storage.free_min`. It refuses records below that.
    pub reserve: u64,
    /// Equal for brokers that share the file system, or 0 if that is unknown.
    pub file_system: u64,
}

impl DiskUsage {
    /// The bytes in use, also by other programs.
    #[must_use]
    pub const fn used(&self) -> u64 {
        self.total.saturating_sub(self.free)
    }

    /// Whether both brokers use the same file system, so that a move between them frees nothing.
    #[must_use]
    pub const fn is_shared_with(&self, other: &Self) -> bool {
        self.file_system != 0 && self.file_system == other.file_system
    }
}

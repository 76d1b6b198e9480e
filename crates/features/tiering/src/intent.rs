//! What a broker wants to do in the object store.

use std::time::Duration;

/// What a broker is about to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    Upload,
    Evict,
    Delete,
}

impl Intent {
    /// How old an inspection may be.
    pub(crate) const fn tolerance(self) -> Duration {
        match self {
            Self::Upload => Duration::from_secs(10),
            Self::Evict => Duration::from_secs(2),
            Self::Delete => Duration::ZERO,
        }
    }
}

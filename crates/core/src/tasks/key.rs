//! The subjects that have a task of their own.

use tidelog_types::{RaftGroupId, TransactionalId};

/// Identifies a task in its set.
pub trait Key: Clone + Ord + Send + 'static {
    /// The subject's name in the log. The logger replaces a topic's id with its name.
    fn name(&self) -> String;
}

impl Key for RaftGroupId {
    fn name(&self) -> String {
        self.to_string()
    }
}

impl<T: Clone + Ord + Send + 'static> Key for (T, RaftGroupId) {
    fn name(&self) -> String {
        self.1.name()
    }
}

impl Key for (TransactionalId, u32) {
    fn name(&self) -> String {
        self.0.to_string()
    }
}

impl Key for String {
    fn name(&self) -> String {
        self.clone()
    }
}

//! A pointer that hides the fields of a large type from the compiler's trait solver.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// A shared value that is proved to be `Send` and `Sync` only once, where it is created.
///
/// For every future that must be `Send`, the compiler walks all fields that the future can reach.
/// Most futures of a broker can reach its entire state. The walk stops at this type, at the cost of
/// one indirect call per access. Clones refer to the same value.
#[derive(derive_more::Debug)]
#[debug(bound(T: std::fmt::Debug))]
#[debug("{:?}", **self)]
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Wraps `value`.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Default + Send + Sync + 'static> Default for Opaque<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

//! Locking that ignores poisoning.
//!
//! Tidelog's locks guard data that is consistent after every statement. A panic that poisons one is
//! reported where it happened, and failing every later caller as well would only hide that cause.

use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Locks a [`Mutex`], even if it is poisoned.
pub trait MutexExt<T> {
    /// Blocks until the mutex is locked.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> MutexExt<T> for Mutex<T> {
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Locks an [`RwLock`], even if it is poisoned.
pub trait RwLockExt<T> {
    /// Blocks until the lock is held for reading.
    fn read_locked(&self) -> RwLockReadGuard<'_, T>;

    /// Blocks until the lock is held for writing.
    fn write_locked(&self) -> RwLockWriteGuard<'_, T>;
}

impl<T> RwLockExt<T> for RwLock<T> {
    fn read_locked(&self) -> RwLockReadGuard<'_, T> {
        self.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_locked(&self) -> RwLockWriteGuard<'_, T> {
        self.write().unwrap_or_else(PoisonError::into_inner)
    }
}

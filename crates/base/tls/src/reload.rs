//! Holds a value that is built from certificate files, and replaces it when they change.

use std::sync::{Arc, RwLock};

use tidelog_types::sync::RwLockExt;

use crate::Error;
use crate::pem::Seen;

type Load<T> = Box<dyn Fn(&mut Seen) -> Result<T, Error> + Send + Sync>;

/// The value from the last load that succeeded.
///
/// A reload compares contents, not modification times, because Kubernetes and other tools replace
/// files by swapping a symbolic link.
#[derive(derive_more::Debug)]
#[debug("Reloading {{ .. }}")]
pub(crate) struct Reloading<T> {
    load: Load<T>,
    current: RwLock<(Seen, Arc<T>)>,
}

impl<T> Reloading<T> {
    pub(crate) fn new(
        load: impl Fn(&mut Seen) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let mut seen = Seen::new();
        let value = Arc::new(load(&mut seen)?);
        Ok(Self { load: Box::new(load), current: RwLock::new((seen, value)) })
    }

    pub(crate) fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.read_locked().1)
    }

    /// Reads the files again, and returns whether they changed. On an error, the old value stays.
    pub(crate) fn reload(&self) -> Result<bool, Error> {
        let mut seen = Seen::new();
        let value = (self.load)(&mut seen)?;
        let mut current = self.current.write_locked();
        let has_changed = current.0 != seen;
        if has_changed {
            *current = (seen, Arc::new(value));
        }
        Ok(has_changed)
    }
}

//! An object store in memory, for tests and the simulator.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_types::sync::MutexExt;

use crate::{Error, Listing, Store};

/// A store that never fails. An operation takes effect when it is called.
#[derive(Debug, Default)]
pub struct MemoryStore(Mutex<BTreeMap<String, Bytes>>);

impl MemoryStore {
    /// The objects, by name.
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.0.locked()
    }

    fn find(&self, name: String) -> Result<Bytes, Error> {
        self.objects().get(&name).cloned().ok_or(Error::Missing(name))
    }
}

impl Store for MemoryStore {
    fn put(&self, name: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), Error>> {
        self.objects().insert(name, parts.concat().into());
        ready(Ok(())).boxed()
    }

    fn get(&self, name: String, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, Error>> {
        let slice = |object: Bytes| {
            object
                .slice(object.len().min(range.start as usize)..object.len().min(range.end as usize))
        };
        ready(self.find(name).map(slice)).boxed()
    }

    fn size(&self, name: String) -> BoxFuture<'_, Result<u64, Error>> {
        ready(self.find(name).map(|object| object.len() as u64)).boxed()
    }

    fn list(&self, folder: String) -> BoxFuture<'_, Result<Listing, Error>> {
        let prefix = if folder.is_empty() { folder } else { folder + "/" };
        let mut listing = Listing::default();
        for (name, object) in self.objects().range(prefix.clone()..) {
            let Some(rest) = name.strip_prefix(&prefix) else { break };
            match rest.split_once('/') {
                Some((folder, _)) => listing.folders.push(folder.to_owned()),
                None => listing.objects.push((rest.to_owned(), object.len() as u64)),
            }
        }
        listing.folders.dedup();
        ready(Ok(listing)).boxed()
    }

    fn delete(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        self.objects().remove(&name);
        ready(Ok(())).boxed()
    }
}

//! Lets a rehearsal read the production store without any right to write to it.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_state::ClusterId;

use crate::{Error, Listing, Store};

/// Keeps one cluster's objects in its own store, and reads all others from another.
#[derive(Debug)]
pub struct RehearsalStore {
    own: Arc<dyn Store>,
    production: Arc<dyn Store>,
    /// The cluster's folder.
    folder: String,
}

impl RehearsalStore {
    /// Combines the stores for the rehearsal `cluster`.
    #[must_use]
    pub fn new(own: Arc<dyn Store>, production: Arc<dyn Store>, cluster: ClusterId) -> Self {
        Self { own, production, folder: cluster.to_string() }
    }

    fn is_own(&self, name: &str) -> bool {
        name.split('/').next() == Some(&self.folder)
    }

    fn store_of(&self, name: &str) -> &dyn Store {
        if self.is_own(name) { &*self.own } else { &*self.production }
    }
}

impl Store for RehearsalStore {
    fn put(&self, name: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), Error>> {
        if self.is_own(&name) { self.own.put(name, parts) } else { refuse(&name) }
    }

    fn get(&self, name: String, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.store_of(&name).get(name, range)
    }

    fn size(&self, name: String) -> BoxFuture<'_, Result<u64, Error>> {
        self.store_of(&name).size(name)
    }

    fn list(&self, folder: String) -> BoxFuture<'_, Result<Listing, Error>> {
        self.store_of(&folder).list(folder)
    }

    fn delete(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        if self.is_own(&name) { self.own.delete(name) } else { refuse(&name) }
    }
}

fn refuse(name: &str) -> BoxFuture<'static, Result<(), Error>> {
    let reason = format!("cannot change object {name}: remote.rehearsal_url is read-only");
    ready(Err(Error::Unavailable(reason))).boxed()
}

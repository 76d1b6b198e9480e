//! A broker's access to its object store: counted requests, and verified frames.

mod archive;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use tidelog_state::ClusterId;
use tidelog_state::archive::ObjectId;
use tokio::sync::Semaphore;

use crate::cache::{Cache, Download};
use crate::frame::{self, Payload};
use crate::{Error, Folder, Listing, Store};

/// The most concurrent requests. Each takes a connection.
const REQUESTS_MAX: usize = 128;
/// One part in this many of the cache is for manifests, pages and footers, so that a replay cannot
/// evict them.
const INDEX_CACHE_DIVISOR: u64 = 16;
/// The most bytes of one download. The largest frames are snapshots of the metadata.
const FRAME_BYTES_MAX: u64 = 1 << 30;

/// The object store of a cluster.
#[derive(Debug)]
pub struct Bucket {
    store: Arc<dyn Store>,
    cluster: ClusterId,
    requests: Semaphore,
    counters: Counters,
    pub(crate) blocks: Arc<Cache>,
    indexes: Arc<Cache>,
}

/// The kinds of request, as stores bill them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// An upload.
    Put,
    /// A download, or a lookup of a size.
    Get,
    /// A listing, with all its pages.
    List,
    /// A deletion.
    Delete,
}

/// What a broker has asked of the store since it started.
#[derive(Debug, Default)]
pub struct Counters {
    /// The requests, indexed by [`Request`].
    pub requests: [AtomicU64; 4],
    /// Those that have failed.
    pub failures: [AtomicU64; 4],
    /// The bytes that were uploaded.
    pub uploaded_bytes: AtomicU64,
    /// The bytes that were downloaded.
    pub downloaded_bytes: AtomicU64,
    /// The reads that have failed because an object is missing or corrupt.
    pub damaged_reads: AtomicU64,
}

impl Request {
    /// All kinds, with their names.
    pub const ALL: [(Self, &str); 4] =
        [(Self::Put, "put"), (Self::Get, "get"), (Self::List, "list"), (Self::Delete, "delete")];
}

impl Bucket {
    /// Wraps the store of `cluster`, with a cache of `cache_bytes`.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, cluster: ClusterId, cache_bytes: u64) -> Arc<Self> {
        let index_bytes = cache_bytes / INDEX_CACHE_DIVISOR;
        Arc::new(Self {
            store,
            cluster,
            requests: Semaphore::new(REQUESTS_MAX),
            counters: Counters::default(),
            blocks: Cache::new(cache_bytes - index_bytes),
            indexes: Cache::new(index_bytes),
        })
    }

    /// The cluster that this broker belongs to.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The counters.
    #[must_use]
    pub const fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The memory that the cache uses, with the running downloads.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.blocks.bytes() + self.indexes.bytes()
    }

    /// Writes an object with one frame for each of `payloads`.
    pub async fn put(&self, name: &str, payloads: Vec<Vec<u8>>) -> Result<(), Error> {
        self.put_frames(name, payloads.into_iter().map(Payload::new).collect()).await.map(drop)
    }

    /// Reads and verifies an object of `size` bytes that has `N` frames.
    pub async fn get<const N: usize>(&self, name: &str, size: u64) -> Result<[Bytes; N], Error> {
        self.frames(name, size)
            .await?
            .try_into()
            .map_err(|_| Error::corrupt(name, "it is truncated"))
    }

    /// Lists a folder.
    pub async fn list(&self, folder: &Folder) -> Result<Listing, Error> {
        self.send(Request::List, || self.store.list(folder.to_string())).await
    }

    /// The ids and sizes of the objects in a folder, in ascending order. Other files are left out.
    pub async fn ids(&self, folder: &Folder) -> Result<Vec<(ObjectId, u64)>, Error> {
        let objects = self.list(folder).await?.objects;
        let mut ids = Vec::from_iter(
            objects.into_iter().filter_map(|(name, size)| Some((ObjectId::parse(&name)?, size))),
        );
        ids.sort_unstable();
        Ok(ids)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: String) -> Result<(), Error> {
        self.send(Request::Delete, || self.store.delete(name)).await
    }

    /// A download of one frame, for a cache.
    pub(crate) fn download(self: &Arc<Self>, name: &str, range: Range<u64>) -> Download {
        let bucket = Arc::clone(self);
        let name = name.to_owned();
        async move { bucket.frame(&name, range).await }.boxed()
    }

    /// Reads a manifest, a page or a footer through the cache.
    pub(crate) async fn index(
        self: &Arc<Self>,
        name: &str,
        range: Range<u64>,
    ) -> Result<Bytes, Error> {
        let key = (name.to_owned(), range.start);
        let size = range.end.saturating_sub(range.start);
        let payload = self.indexes.get(&key, size, || self.download(name, range)).await?;
        self.indexes.unpin(&key);
        Ok(payload)
    }

    async fn put_frames(&self, name: &str, payloads: Vec<Payload>) -> Result<u32, Error> {
        let size: u64 = payloads.iter().map(Payload::frame_bytes).sum();
        self.send(Request::Put, || self.store.put(name.to_owned(), frame::seal(name, payloads)))
            .await?;
        self.counters.uploaded_bytes.fetch_add(size, Ordering::Relaxed);
        Ok(size as u32)
    }

    /// The size of an object.
    pub async fn size(&self, name: &str) -> Result<u64, Error> {
        self.send(Request::Get, || self.store.size(name.to_owned())).await
    }

    async fn frame(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        frame::open(name, range.start, self.bytes(name, range).await?)
    }

    async fn frames(&self, name: &str, size: u64) -> Result<Vec<Bytes>, Error> {
        let mut rest = self.bytes(name, 0..size).await?;
        let mut payloads = Vec::new();
        while !rest.is_empty() {
            let start = frame::start(name, rest.len() as u64, &rest)?;
            payloads.push(frame::open(name, start, rest.split_off(start as usize))?);
            tokio::task::yield_now().await;
        }
        payloads.reverse();
        Ok(payloads)
    }

    pub(crate) async fn bytes(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let size = range.end.saturating_sub(range.start);
        if !(frame::TRAILER_BYTES..=FRAME_BYTES_MAX).contains(&size) {
            return Err(Error::corrupt(name, format_args!("a frame cannot have {size} bytes")));
        }
        let bytes =
            self.send(Request::Get, || self.store.get(name.to_owned(), range.clone())).await?;
        self.counters.downloaded_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        if bytes.len() as u64 != size {
            return Err(Error::corrupt(
                name,
                format_args!("it is truncated before byte {}", range.end),
            ));
        }
        Ok(bytes)
    }

    async fn send<T, F: Future<Output = Result<T, Error>>>(
        &self,
        kind: Request,
        request: impl FnOnce() -> F,
    ) -> Result<T, Error> {
        let _permit = self.requests.acquire().await;
        self.counters.requests[kind as usize].fetch_add(1, Ordering::Relaxed);
        request().await.inspect_err(|_| {
            _ = self.counters.failures[kind as usize].fetch_add(1, Ordering::Relaxed)
        })
    }
}

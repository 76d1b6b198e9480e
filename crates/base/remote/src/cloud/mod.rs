//! S3, Azure, GCS and directories, through the `object_store` crate.
//!
//! Requests run on two threads of their own. Signing an upload hashes all its bytes, which would
//! otherwise delay the broker's heartbeats.
//!
//! `client` reads the credentials, and `providers` builds the library's client from them. The library
//! signs and retries each request. It sends it through `connectors`, which add a checksum and check
//! the response, over the connections of `http`.

mod backend;
mod client;
mod config;
mod connectors;
mod credentials;
mod errors;
mod http;
mod plaintext;
mod providers;
mod proxy;
mod responses;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutPayload};
use tidelog_types::sync::MutexExt;
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::backend::Backend;
use self::client::Client;
pub use self::config::CloudConfig;
pub use self::proxy::Proxy;
use crate::{Error, Listing, Store};

/// The deadline of a request, with its retries.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A request gets another second for each this many bytes.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// A real object store.
#[derive(Debug)]
pub struct CloudStore {
    client: Arc<Mutex<Client>>,
    runtime: Option<Runtime>,
}

impl CloudStore {
    /// Prepares the store without using it, so that a broker starts while it is unavailable.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn new(config: CloudConfig) -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .max_blocking_threads(8)
            .thread_name("remote")
            .enable_all()
            .build()?;
        Ok(Self { client: Arc::new(Mutex::new(Client::new(config))), runtime: Some(runtime) })
    }

    /// Runs `request`, which must set its own deadlines.
    fn run<T: Send + 'static, F: Future<Output = object_store::Result<T>> + Send>(
        &self,
        action: &'static str,
        name: String,
        request: impl FnOnce(Backend, Path) -> F + Send + 'static,
    ) -> BoxFuture<'_, Result<T, Error>> {
        let client = Arc::clone(&self.client);
        let attempt = async move {
            let path = name.clone();
            let opening = spawn_blocking(move || {
                let mut client = client.locked();
                let opened = client.open(&path)?;
                if action == errors::WRITE {
                    client.make_private(&path)?;
                }
                Ok(opened)
            });
            let (store, path) = timeout(TIMEOUT, opening)
                .await
                .map_err(|_| errors::unavailable(action, no_response(TIMEOUT)))?
                .unwrap_or_else(|err| Err(err.to_string()))
                .map_err(|cause| errors::unavailable(action, cause))?;
            request(store, path).await.map_err(|err| errors::explain(action, name, &err))
        };
        let runtime = self.runtime.as_ref().expect("the runtime is taken only on drop");
        let task = runtime.spawn(attempt);
        task.map(move |ended| ended.map_err(|err| errors::unavailable(action, err))?).boxed()
    }
}

impl Store for CloudStore {
    fn put(&self, name: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), Error>> {
        let payload = PutPayload::from_iter(parts);
        self.run(errors::WRITE, name, move |store, path| store.put(path, payload))
    }

    fn get(&self, name: String, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.run(errors::READ, name, |store, path| async move {
            let limit = deadline(range.end - range.start);
            let read = within(limit, store.objects.get_range(&path, range)).await;
            read.or_else(errors::empty_beyond_end)
        })
    }

    /// Reads one byte, because a response to HEAD cannot say whether the object or the bucket is missing.
    fn size(&self, name: String) -> BoxFuture<'_, Result<u64, Error>> {
        self.run(errors::READ, name, |store, path| async move {
            let read = async {
                let found = store
                    .objects
                    .get_opts(
                        &path,
                        GetOptions { range: Some((0..1).into()), ..GetOptions::default() },
                    )
                    .await?;
                let size = found.meta.size;
                found.bytes().await.map(|_| size)
            };
            within(TIMEOUT, read).await.or_else(errors::empty_beyond_end)
        })
    }

    fn list(&self, folder: String) -> BoxFuture<'_, Result<Listing, Error>> {
        let client = Arc::clone(&self.client);
        self.run(errors::LIST, folder.clone(), |store, path| async move {
            let removal =
                spawn_blocking(move || client.locked().remove_unfinished_uploads(&folder));
            _ = timeout(TIMEOUT, removal).await;
            store.list(path).await
        })
    }

    fn delete(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        let deleted = self.run(errors::DELETE, name, |store, path| async move {
            within(TIMEOUT, store.objects.delete(&path)).await
        });
        deleted
            .map(|deleted| deleted.or_else(|err| if err.is_damage() { Ok(()) } else { Err(err) }))
            .boxed()
    }
}

impl Drop for CloudStore {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which async code must not.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<T> {
    timeout(limit, request).await.map_err(|_| errors::failure(&no_response(limit)))?
}

fn no_response(limit: Duration) -> String {
    format!("no response within {} s", limit.as_secs())
}

fn deadline(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

//! S3, Azure, GCS and directories, through the `object_store` crate.
//!
//! Requests run on two threads of their own. Signing an upload hashes all its bytes, which would
//! otherwise delay the broker's heartbeats.

mod client;
mod config;
mod credentials;
mod errors;
mod http;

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

use self::client::Client;
pub use self::config::CloudConfig;
use crate::{Error, Listing, Store};

/// The deadline of a request, with its retries.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A request gets another second for each this many bytes.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// A listing takes one request per 1,000 objects.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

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

    fn run<T: Send + 'static, F: Future<Output = object_store::Result<T>> + Send>(
        &self,
        action: &'static str,
        name: String,
        deadline: Duration,
        request: impl FnOnce(Arc<dyn ObjectStore>, Path) -> F + Send + 'static,
    ) -> BoxFuture<'_, Result<T, Error>> {
        let client = Arc::clone(&self.client);
        let attempt = async move {
            let path = name.clone();
            let opened = spawn_blocking(move || client.locked().open(&path)).await;
            let (store, path) = opened
                .unwrap_or_else(|err| Err(err.to_string()))
                .map_err(|cause| errors::unavailable(action, cause))?;
            request(store, path).await.map_err(|err| errors::explain(action, name, &err))
        };
        let timed_out = move |_| {
            errors::unavailable(action, format_args!("no response within {} s", deadline.as_secs()))
        };
        let runtime = self.runtime.as_ref().expect("the runtime is taken only on drop");
        let task =
            runtime.spawn(async move { timeout(deadline, attempt).await.map_err(timed_out)? });
        task.map(move |ended| ended.map_err(|err| errors::unavailable(action, err))?).boxed()
    }
}

impl Store for CloudStore {
    fn put(&self, name: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), Error>> {
        let payload = PutPayload::from_iter(parts);
        self.run(
            errors::WRITE,
            name,
            deadline(payload.content_length() as u64),
            |store, path| async move { store.put(&path, payload).await.map(drop) },
        )
    }

    fn get(&self, name: String, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.run(errors::READ, name, deadline(range.end - range.start), |store, path| async move {
            store.get_range(&path, range).await.or_else(errors::empty_beyond_end)
        })
    }

    /// Reads one byte, because a response to HEAD cannot say whether the object or the bucket is missing.
    fn size(&self, name: String) -> BoxFuture<'_, Result<u64, Error>> {
        self.run(errors::READ, name, TIMEOUT, |store, path| async move {
            let read = async {
                let found = store
                    .get_opts(
                        &path,
                        GetOptions { range: Some((0..1).into()), ..GetOptions::default() },
                    )
                    .await?;
                let size = found.meta.size;
                found.bytes().await.map(|_| size)
            };
            read.await.or_else(errors::empty_beyond_end)
        })
    }

    fn list(&self, folder: String) -> BoxFuture<'_, Result<Listing, Error>> {
        let client = Arc::clone(&self.client);
        self.run(errors::LIST, folder.clone(), LIST_TIMEOUT, |store, path| async move {
            _ = spawn_blocking(move || client.locked().remove_unfinished_uploads(&folder)).await;
            let listed = store.list_with_delimiter(Some(&path)).await?;
            let last = |path: &Path| path.filename().unwrap_or_default().to_owned();
            Ok(Listing {
                objects: listed
                    .objects
                    .iter()
                    .map(|object| (last(&object.location), object.size))
                    .collect(),
                folders: listed.common_prefixes.iter().map(last).collect(),
            })
        })
    }

    fn delete(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        let deleted = self.run(errors::DELETE, name, TIMEOUT, |store, path| async move {
            store.delete(&path).await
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

fn deadline(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

//! The library's client, with the operations that can take several requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ListResult, ObjectStore, ObjectStoreExt, PutPayload, Result};

use super::errors::failure;
use super::{deadline, within};
use crate::Listing;

/// The deadline of one page of a listing, or of the whole listing of a directory.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Ends a listing whose server keeps sending new tokens. A page usually has 1,000 objects.
const PAGES_MAX: usize = 100_000;

#[derive(Clone)]
pub(super) struct Backend {
    pub(super) objects: Arc<dyn ObjectStore>,
    /// `None` for a directory.
    pages: Option<Arc<dyn PaginatedListStore>>,
}

/// The entries of the pages so far. A folder can appear in several pages.
#[derive(Default)]
struct Entries {
    objects: BTreeMap<String, u64>,
    folders: BTreeSet<String>,
}

impl Backend {
    pub(super) fn cloud<S: ObjectStore + PaginatedListStore>(store: S) -> Self {
        let store = Arc::new(store);
        Self { objects: Arc::<S>::clone(&store), pages: Some(store) }
    }

    pub(super) fn directory(store: LocalFileSystem) -> Self {
        Self { objects: Arc::new(store), pages: None }
    }

    /// A write-once bucket refuses the retry of an upload whose response was lost. That upload has
    /// succeeded if the bucket has the same bytes. In a directory, they might not be synced.
    pub(super) async fn put(self, path: Path, payload: PutPayload) -> Result<()> {
        let limit = deadline(payload.content_length() as u64);
        let Err(err) = within(limit, self.objects.put(&path, payload.clone())).await else {
            return Ok(());
        };
        let is_refused = matches!(
            err,
            Error::PermissionDenied { .. }
                | Error::AlreadyExists { .. }
                | Error::Precondition { .. }
        );
        let has_arrived = is_refused
            && self.pages.is_some()
            && within(limit, self.holds(&path, payload)).await.unwrap_or(false);
        if has_arrived { Ok(()) } else { Err(err) }
    }

    pub(super) async fn list(self, folder: Path) -> Result<Listing> {
        if let Some(pages) = self.pages {
            return list_pages(pages, folder).await;
        }
        let all = within(PAGE_TIMEOUT, self.objects.list_with_delimiter(Some(&folder))).await?;
        let mut entries = Entries::default();
        entries.add(&all);
        Ok(entries.into_listing())
    }

    /// Compares while it downloads, because the memory limit allows one copy of each upload.
    async fn holds(&self, path: &Path, payload: PutPayload) -> Result<bool> {
        let found = self.objects.get(path).await?;
        if found.meta.size != payload.content_length() as u64 {
            return Ok(false);
        }
        let mut chunks = found.into_stream();
        let mut chunk = Bytes::new();
        for mut part in payload {
            while !part.is_empty() {
                if chunk.is_empty() {
                    let Some(next) = chunks.next().await else { return Ok(false) };
                    chunk = next?;
                }
                let length = part.len().min(chunk.len());
                if part.split_to(length) != chunk.split_to(length) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

async fn list_pages(store: Arc<dyn PaginatedListStore>, folder: Path) -> Result<Listing> {
    let prefix = (folder != Path::default()).then(|| format!("{folder}/"));
    let mut options =
        PaginatedListOptions { delimiter: Some("/".into()), ..PaginatedListOptions::default() };
    let mut entries = Entries::default();
    let mut tokens = BTreeSet::new();
    for _ in 0..PAGES_MAX {
        let request = store.list_paginated(prefix.as_deref(), options.clone());
        let page = within(PAGE_TIMEOUT, request).await?;
        entries.add(&page.result);
        let Some(token) = page.page_token.filter(|token| !token.is_empty()) else {
            return Ok(entries.into_listing());
        };
        if !tokens.insert(token.clone()) {
            return Err(failure("the listing repeats a continuation token"));
        }
        options.page_token = Some(token);
    }
    Err(failure(&format!("the listing has more than {PAGES_MAX} pages")))
}

impl Entries {
    fn add(&mut self, page: &ListResult) {
        let last = |path: &Path| path.filename().unwrap_or_default().to_owned();
        self.objects
            .extend(page.objects.iter().map(|object| (last(&object.location), object.size)));
        self.folders.extend(page.common_prefixes.iter().map(last));
    }

    fn into_listing(self) -> Listing {
        Listing {
            objects: self.objects.into_iter().collect(),
            folders: self.folders.into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use object_store::list::PaginatedListResult;

    use super::*;

    /// Three pages, each of which takes this long.
    struct Slow(Duration);

    #[async_trait::async_trait]
    impl PaginatedListStore for Slow {
        async fn list_paginated(
            &self,
            _: Option<&str>,
            options: PaginatedListOptions,
        ) -> Result<PaginatedListResult> {
            tokio::time::sleep(self.0).await;
            let name = options.page_token.unwrap_or_default() + "a";
            let result = ListResult {
                common_prefixes: vec![Path::from(name.as_str())],
                objects: Vec::new(),
                extensions: options.extensions,
            };
            Ok(PaginatedListResult { result, page_token: (name.len() < 3).then_some(name) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_page_has_its_own_timeout() {
        let list = |delay| list_pages(Arc::new(Slow(delay)), Path::default());
        assert_eq!(list(PAGE_TIMEOUT / 2).await.unwrap().folders, ["a", "aa", "aaa"]);
        assert!(list(PAGE_TIMEOUT * 2).await.unwrap_err().to_string().contains("no response"));
    }
}

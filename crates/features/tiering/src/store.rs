//! Opens the object store, and has the steps that several tasks take in it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tidelog_core::cluster::Cluster;
use tidelog_core::cluster::hosted::Replica;
use tidelog_core::{Config, Core};
use tidelog_metadata::{Command, Machine, TieringChange};
use tidelog_remote::{Bucket, CloudStore, Folder, RehearsalStore};
use tidelog_state::ClusterId;
use tidelog_state::archive::ObjectId;
use tidelog_types::{Term, TopicId};
use tokio::time::Instant;

use crate::intent::Intent;
use crate::{StoreError, call_failed, failed};

/// How many small requests one task sends at once.
const CONCURRENCY: usize = 16;
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A running broker that has an object store.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) bucket: Arc<Bucket>,
}

/// Prepares the configured store, without using it.
pub fn open_bucket(core: &Core, cluster_id: &str) -> io::Result<Option<Arc<Bucket>>> {
    let Some(config) = core.config.remote.cloud() else { return Ok(None) };
    let mut store = match core.env.network.object_store() {
        Some(store) => store,
        None => Arc::new(CloudStore::new(config)?),
    };
    let cluster =
        parse_cluster(cluster_id).ok_or_else(|| io::Error::other("the cluster id is malformed"))?;
    if let Some(config) = core.config.remote.rehearsed_cloud() {
        store = Arc::new(RehearsalStore::new(store, Arc::new(CloudStore::new(config)?), cluster));
    }
    Ok(Some(Bucket::new(store, cluster, core.config.remote.cache.0)))
}

/// Writes, lists, reads and deletes one object in the configured store.
///
/// # Errors
/// The step that has failed, and why.
#[inline(never)]
pub fn probe_remote(settings: &Config) -> BoxFuture<'_, Result<(), String>> {
    let probe = async {
        let config = settings.remote.cloud().ok_or_else(|| failed("remote.url is not set"))?;
        let bucket =
            Bucket::new(Arc::new(CloudStore::new(config).map_err(failed)?), ClusterId(0), 0);
        let folder = Folder::probes(bucket.cluster());
        let id = ObjectId::new(0, Term(0), getrandom::u64().map_err(failed)?);
        // SeaweedFS would create a mistyped bucket on the first write.
        bucket.list(&folder).await?;
        bucket.put(&folder.object(id), vec![Vec::new()]).await?;
        let read = async {
            let listed = bucket.ids(&folder).await?.into_iter().find(|(listed, _)| *listed == id);
            let (_, size) = listed.ok_or_else(|| {
                failed("the object store does not list an object that was just written")
            })?;
            bucket.get::<1>(&folder.object(id), size).await
        };
        read.await.and(bucket.delete(folder.object(id)).await)
    };
    probe.map(|result| result.map_err(|err| err.to_string())).boxed()
}

impl Context {
    pub(crate) fn of(core: &Arc<Core>, cluster: &Arc<Cluster>) -> Option<Self> {
        Some(Self {
            core: Arc::clone(core),
            cluster: Arc::clone(cluster),
            bucket: Arc::clone(cluster.node.bucket()?),
        })
    }

    pub(crate) fn new_id(&self, number: u64, term: Term) -> ObjectId {
        ObjectId::new(number, term, (self.core.env.node.entropy)())
    }

    /// Changes the metadata, for a background task.
    pub(crate) async fn propose(&self, change: TieringChange) -> Result<(), StoreError> {
        propose(&self.cluster, change).await.map_err(call_failed)
    }

    /// Another cluster that has taken over the objects of `cluster`.
    pub(crate) async fn successor(
        &self,
        cluster: ClusterId,
    ) -> Result<Option<ClusterId>, StoreError> {
        Ok(self
            .bucket
            .list(&Folder::successors(cluster))
            .await?
            .objects
            .iter()
            .filter_map(|(name, _)| parse_cluster(name))
            .find(|id| *id != self.bucket.cluster()))
    }

    /// Deletes objects, if the store is this cluster's alone.
    pub(crate) async fn delete(&self, names: Vec<String>) -> Result<(), StoreError> {
        if !names.is_empty() {
            self.confirm_store(Intent::Delete).await?;
            concurrently(names.into_iter().map(|name| self.bucket.delete(name))).await?;
        }
        Ok(())
    }
}

pub(crate) async fn propose(
    cluster: &Cluster,
    change: TieringChange,
) -> Result<(), tidelog_core::Error> {
    cluster
        .propose(&Command::ChangeTiering { change }, Instant::now() + PROPOSAL_TIMEOUT)
        .await
        .map(drop)
}

pub(crate) fn parse_cluster(text: &str) -> Option<ClusterId> {
    text.parse().ok().map(|TopicId(id)| ClusterId(id))
}

/// Runs a few of `steps` at a time until one fails, and returns their results in order.
pub(crate) fn concurrently<
    'a,
    T: Send + 'a,
    F: Future<Output = Result<T, StoreError>> + Send + 'a,
>(
    steps: impl Iterator<Item = F>,
) -> BoxFuture<'a, Result<Vec<T>, StoreError>> {
    stream::iter(Vec::from_iter(steps.map(FutureExt::boxed)))
        .buffered(CONCURRENCY)
        .try_collect()
        .boxed()
}

/// Separates a damaged object, which the caller handles, from a failure of the store.
pub(crate) fn damage<T>(
    result: Result<T, StoreError>,
) -> Result<Result<T, StoreError>, StoreError> {
    match result {
        Err(err) if !err.is_damage() => Err(err),
        other => Ok(other),
    }
}

/// Whether a replica uses the store.
pub(crate) fn is_tiered(machine: &Machine, replica: &Replica) -> bool {
    let topic = replica.group.topic;
    replica.partition().is_some_and(|partition| {
        partition.archive().manifest.is_some()
            || machine.may_have_objects(topic)
            || machine.tier_policy(topic).is_paused
            || machine.tiering().restoring().contains(&topic)
    })
}

//! The record index: finds a partition's records by their id.
//!
//! A partition is indexed while a queue of its topic has a deduplication window. Every replica
//! indexes its own committed log in the background, so a new leader can answer at once. All
//! partitions of a broker share one store, which is opened when the first record is indexed.
//!
//! | Module | Job |
//! |---|---|
//! | `indexer` | the task of one partition, which follows its log and answers lookups |
//! | `ids` | finds the ids in batches |
//! | `rows` | the format of the rows, and the operations on them |
//! | `store` | opens the store, and replaces it after a failure |
//! | `fjall_map` | the store on disk |
//!
//! # Invariants
//!
//! - The index holds only derived data. Deleting it loses nothing.
//! - A partition's rows and its position in the log are written atomically.
//! - Only the partition's task reads or writes its rows.
//! - A lookup covers the log up to the offset that the caller names, or it fails.

mod fjall_map;
mod ids;
mod indexer;
mod rows;
mod store;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_state::metadata::Machine;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Timestamp, TopicId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

pub(crate) use self::fjall_map::DiskMaps;
use self::store::Store;
use crate::cluster::Cluster;
use crate::tasks::Tasks;
use crate::{Core, Error, limits};

/// How long a lookup waits for the index to catch up with the log.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// How often the broker looks for new replicas to index.
const SUPERVISION_INTERVAL: Duration = Duration::from_secs(2);

/// How long after startup the broker looks for the rows of partitions that it no longer hosts. By
/// then it has opened its replicas.
const CLEANUP_DELAY: Duration = Duration::from_secs(60);

/// The index of one broker.
#[derive(Debug, Default)]
pub(crate) struct Index {
    store: Store,
    indexers: Tasks<RaftGroupId, Lookup>,
}

/// A request to a partition's task.
#[derive(Debug)]
struct Lookup {
    ids: Vec<Bytes>,
    end: Offset,
    since: Timestamp,
    reply: oneshot::Sender<Result<Vec<Option<Offset>>, Error>>,
}

/// Returns, for each id, the offset of the newest record with that id that is not older than `since`.
/// The search covers at least the records below `end`, which must be readable on this replica.
pub(crate) async fn find_ids(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    ids: Vec<Bytes>,
    end: Offset,
    since: Timestamp,
) -> Result<Vec<Option<Offset>>, Error> {
    let (reply, response) = oneshot::channel();
    let lookup = async {
        indexer(core, cluster, group).send(Lookup { ids, end, since, reply }).await.ok()?;
        response.await.ok()
    };
    match timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Some(result)) => result,
        _ => Err(unavailable("it is catching up with the log")),
    }
}

/// Keeps a task running for each indexed replica. Never completes.
pub(crate) async fn supervise(core: Arc<Core>, cluster: Arc<Cluster>) {
    let follow = async {
        loop {
            let machine = cluster.machine();
            for replica in cluster.hosted.all() {
                if window(&machine, replica.group.topic).is_some() {
                    indexer(&core, &cluster, replica.group);
                }
            }
            drop(machine);
            sleep(SUPERVISION_INTERVAL).await;
        }
    };
    let clean_up = async {
        sleep(CLEANUP_DELAY).await;
        if store::exists(&core).await {
            // The task of a partition that is no longer indexed deletes its rows.
            for group in store::with(&core, rows::partitions).await.unwrap_or_default() {
                indexer(&core, &cluster, group);
            }
        }
    };
    tokio::join!(follow, clean_up);
}

/// Closes the store, so that another broker in this process can open the data directory.
pub(crate) async fn close(core: &Core) {
    core.index.store.close(&core.env).await;
}

fn indexer(core: &Arc<Core>, cluster: &Arc<Cluster>, group: RaftGroupId) -> mpsc::Sender<Lookup> {
    let run = |lookups| indexer::run(Arc::clone(core), Arc::clone(cluster), group, lookups);
    core.index.indexers.get_or_spawn(group, run)
}

/// How long the ids of a topic are kept: the longest window of its queues.
fn window(machine: &Machine, topic: TopicId) -> Option<Duration> {
    let windows = machine.queues().on_topic(topic).filter_map(|it| it.settings.dedup_window_ms);
    windows.max().map(Duration::from_millis)
}

fn unavailable(reason: impl std::fmt::Display) -> Error {
    let message = format!("the partition's index of ids is not available: {reason}");
    Error::new(ErrorCode::OffsetNotAvailable, message).with_retry_after(limits::RETRY_AFTER)
}

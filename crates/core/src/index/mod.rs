//! The record index: finds a partition's records by their key or their id.
//!
//! A partition is indexed while its topic has `key.index`, or a queue of the topic has a
//! deduplication window. Every replica indexes its own committed log in the background, so a new
//! leader can answer at once. All partitions of a broker share one store, which is opened when the
//! first record is indexed.
//!
//! | Module | Job |
//! |---|---|
//! | `indexer` | the task of one partition, which follows its log |
//! | `step` | finds the ids and keys in batches |
//! | `rows`, `keys` | the format of the rows, and the lookups |
//! | `sweep` | deletes obsolete rows |
//! | `store` | opens the store, and replaces it after a failure |
//!
//! # Invariants
//!
//! - The index holds only derived data. Deleting it loses nothing.
//! - A partition's rows and its position in the log are written atomically.
//! - Only the partition's task writes its rows.
//! - A lookup covers the log up to the offset that the caller names, or it fails.
//! - Keys are indexed only below the last stable offset, and never from aborted transactions.

mod indexer;
mod keys;
mod rows;
mod step;
mod store;
mod sweep;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::{Machine, TopicState};
use tidelog_raft::Partition;
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, TopicId};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

pub use self::keys::{IndexKey, KeyRow};
use self::rows::Position;
pub use self::rows::Rows;
pub(crate) use self::step::ids_in;
use self::store::Store;
pub use self::sweep::Removed;
use crate::cluster::Cluster;
use crate::partition::LogReader;
use crate::tasks::Mailboxes;
use crate::{Core, Error, MemoryMap, limits};

/// How long a lookup waits for the index to catch up with the log.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a lookup waits for open transactions.
const TRANSACTION_WAIT: Duration = Duration::from_secs(3);

/// How often the broker looks for new replicas to index.
const SUPERVISION_INTERVAL: Duration = Duration::from_secs(2);

/// How long after startup the broker looks for the rows of partitions that it no longer hosts. By
/// then it has opened its replicas.
const CLEANUP_DELAY: Duration = Duration::from_secs(60);

/// How many partitions are indexed in the background at once. Each step holds its rows in memory, and
/// occupies a read thread while the store has no room.
const BACKGROUND_STEPS_MAX: usize = 2;

/// The index of one broker.
#[derive(Debug)]
pub(crate) struct Index {
    store: Store,
    indexers: Mailboxes<RaftGroupId, Lookup>,
    background_steps: Arc<Semaphore>,
}

impl Default for Index {
    fn default() -> Self {
        let background_steps = Arc::new(Semaphore::new(BACKGROUND_STEPS_MAX));
        Self { store: Store::default(), indexers: Mailboxes::default(), background_steps }
    }
}

/// What a partition's index holds.
#[derive(Clone, Copy, Debug)]
struct Scope {
    /// How long ids are kept.
    window: Duration,
    has_keys: bool,
}

impl Scope {
    /// A key counts only once its transaction has committed. The ids in transactions never count.
    fn reader(self, partition: &Partition) -> LogReader {
        let isolation =
            if self.has_keys { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        LogReader::new(partition.clone(), isolation)
    }
}

/// Asks a partition's task to index the log up to `end`.
#[derive(Debug)]
struct Lookup {
    end: Offset,
    reply: oneshot::Sender<Result<Position, Error>>,
}

/// Runs `read` on a partition's rows, once they cover the records below `end`. Those must be readable
/// on this replica.
pub async fn read<T: Send + 'static>(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    end: Offset,
    read: impl FnOnce(&Rows<'_>) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let has_keys = || scope(&cluster.machine(), group.topic).is_some_and(|it| it.has_keys);
    if has_keys() {
        wait_until_stable(cluster, group, end).await;
    }
    let position = reach(core, cluster, group, end).await?;
    if position.has_keys != has_keys() {
        return Err(unavailable("it is being rebuilt"));
    } else if position.last_crc.is_none() {
        return read(&Rows { map: &MemoryMap::default(), position }).map_err(unavailable);
    }
    let read = timeout(LOOKUP_TIMEOUT, store::with(core, move |map| position.read(map, read)));
    let result = read.await.map_err(|_| unavailable("its store does not respond"))??;
    result.ok_or_else(|| unavailable("it is being rebuilt"))
}

/// The offset up to which [`read`] need not wait for a transaction.
pub(crate) fn indexable_end(cluster: &Cluster, partition: &Partition) -> Offset {
    match scope(&cluster.machine(), partition.group().topic) {
        Some(scope) => indexer::indexable_end(partition, scope),
        None => partition.watermarks().readable,
    }
}

/// Waits a while for the transactions below `end`, because their keys cannot be indexed yet. Retrying
/// with a newer `end` would never succeed on a partition whose transactions overlap.
async fn wait_until_stable(cluster: &Cluster, group: RaftGroupId, end: Offset) {
    let Some(partition) = cluster.hosted.find(group).and_then(|it| it.partition().cloned()) else {
        return;
    };
    let mut changes = partition.watch_watermarks();
    let stable = async {
        while partition.last_stable_offset(&partition.watermarks()) < end
            && changes.changed().await.is_ok()
        {}
    };
    // After the timeout, the lookup fails with an error that names the open transaction.
    let _ = timeout(TRANSACTION_WAIT, stable).await;
}

async fn reach(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    end: Offset,
) -> Result<Position, Error> {
    let (reply, response) = oneshot::channel();
    let lookup = async {
        indexer(core, cluster, group).send(Lookup { end, reply }).await.ok()?;
        response.await.ok()
    };
    match timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Some(result)) => result,
        _ => Err(unavailable("it is catching up with the log")),
    }
}

/// Deletes the store, because a row does not match its record. Returns the error for the reader.
pub async fn discard(core: &Core, offset: Offset) -> Error {
    let cause = format!("the row of offset {offset} does not match its record");
    let failed = store::with(core, |_| Err::<std::convert::Infallible, _>(io::Error::other(cause)));
    let Err(error) = failed.await;
    error
}

/// Keeps a task running for each indexed replica. Never completes.
pub(crate) async fn supervise(core: Arc<Core>, cluster: Arc<Cluster>) {
    let follow = async {
        loop {
            let machine = cluster.machine();
            for replica in cluster.hosted.all() {
                if scope(&machine, replica.group.topic).is_some() {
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
    core.index.indexers.mailbox(group, run)
}

/// What is indexed of a topic, if anything. Ids are kept for the longest window.
fn scope(machine: &Machine, topic: TopicId) -> Option<Scope> {
    machine.refuse_restoring(topic).ok()?;
    let keys = machine.topic(topic).filter(|it| it.state == TopicState::Live)?.configs.key_config();
    let queues = machine.queues().on_topic(topic).filter_map(|it| it.settings.dedup_window_ms);
    let window = queues.map(Duration::from_millis).chain(keys.map(|it| it.dedup_window)).max()?;
    Some(Scope { window, has_keys: keys.is_some() })
}

fn unavailable(reason: impl std::fmt::Display) -> Error {
    let message = format!("the partition's index is not available: {reason}");
    Error::new(ErrorCode::OffsetNotAvailable, message).with_retry_after(limits::RETRY_AFTER)
}

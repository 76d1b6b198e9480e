//! The queues of the partitions that this broker leads.
//!
//! | Module | Job |
//! |---|---|
//! | `dispatcher` | the task of one partition, which runs rounds and commits them |
//! | `active` | one queue in that task, and its operations |
//! | `budget` | bounds what a queue reads in one round |
//! | `records` | reads the log, and keeps recent records |
//! | `stored` | decodes a record, and its headers for queues |
//! | `boundary` | finds a position that splits no transaction |
//! | `consumers` | who is attached, and when an unused queue is deleted |
//! | `dead_letters` | builds, routes and writes dead letters |
//! | `dedup` | appends only the records whose ids are new |
//!
//! This module and `relay` call each other, because a leader writes dead letters to other leaders like
//! any client.

mod active;
mod boundary;
mod budget;
mod consumers;
mod dead_letters;
mod dedup;
mod dispatcher;
mod letter;
mod records;
mod stored;
mod targets;

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::cluster::hosted::Replica;
use tidelog_core::cluster::{CATCH_UP_TIMEOUT, Cluster};
use tidelog_core::features::Internals;
use tidelog_core::partition::{led_partition, wait_until_readable};
use tidelog_core::{Core, Error, invalid};
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{DispatchRequest, DispatchResponse};
use tidelog_raft::Partition;
use tidelog_types::{LogIndex, PartitionId, RaftGroupId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

pub(crate) use crate::leader::active::progress::{ProgressBoard, QueueStatus};
use crate::{Queue, QueueId, QueueRuntime, deleted, interrupted};

/// How often the broker restarts the dispatchers that have ended, if no call or metadata change
/// does that first.
const SUPERVISION_INTERVAL: Duration = Duration::from_secs(2);

/// How long a count waits for the leader's own disk. After that, it leaves out the newest records.
const COUNT_WAIT_MAX: Duration = Duration::from_secs(1);

type Reply = oneshot::Sender<Result<DispatchResponse, Error>>;

/// An operation for a partition's dispatcher.
#[derive(Debug)]
pub(crate) struct Job {
    queue: QueueId,
    operation: Operation,
    reply: Reply,
}

/// What the tasks of a partition's leader need to reach the rest of the broker.
#[derive(Clone, Debug)]
struct Context {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    partition: Partition,
    created_at: tokio::time::Instant,
}

/// Runs an operation on a partition that this broker leads.
pub(crate) async fn execute(
    core: &Arc<Core>,
    request: DispatchRequest,
) -> Result<DispatchResponse, Error> {
    let (cluster, queue) = (core.cluster()?, QueueId::new(request.queue));
    let definition = find(core, &cluster, queue).await?;
    let group = RaftGroupId::new(definition.topic, PartitionId(request.partition));
    let cx = Context::of(core, &cluster, group)?;
    let operation = request.operation.ok_or_else(|| invalid("unknown queue operation"))?;
    if let Operation::AppendUnique(append) = operation {
        return dedup::append(cx, queue, append.records).await;
    }
    let is_count = matches!(&operation, Operation::Inspect(inspect) if inspect.attach == 0);
    let settings = &definition.settings;
    if is_count && (settings.length_max.is_some() || settings.has_lanes()) {
        wait_for_own_disk(&cx.partition).await;
    }
    let dispatcher = cx.dispatcher();
    let submit = |operation| async {
        let (reply, response) = oneshot::channel();
        dispatcher.send(Job { queue, operation, reply }).await.map_err(|_| interrupted())?;
        Ok::<_, Error>(async { response.await.map_err(|_| interrupted()) })
    };
    let response = submit(operation).await?;
    let Some(lease) = request.then_lease else { return response.await? };
    // The dispatcher finds both jobs when it wakes, so one round serves them.
    let leased = submit(Operation::Lease(lease)).await?;
    let response = response.await??;
    // A lease that was rejected has no records, and the caller's next one reports why.
    Ok(DispatchResponse { records: leased.await?.unwrap_or_default().records, ..response })
}

/// Waits until the leader can read the committed records. The followers can commit a record first,
/// and a length limit must count it, because its sender may have been confirmed.
async fn wait_for_own_disk(partition: &Partition) {
    let end = partition.watermarks().progress.high_watermark;
    drop(timeout(COUNT_WAIT_MAX, wait_until_readable(partition, end)).await);
}

/// Looks up a queue. If it is newer than this broker's metadata, waits for that to catch up.
async fn find(core: &Core, cluster: &Cluster, id: QueueId) -> Result<Arc<Queue>, Error> {
    let known = || cluster.machine().queues().get(id).cloned();
    if let Some(queue) = known() {
        return Ok(queue);
    }
    let created_at = LogIndex(id.0.saturating_sub(cluster.machine().tiering().queue_id_base()));
    match timeout(CATCH_UP_TIMEOUT, cluster.applied(created_at)).await {
        Ok(true) => known().ok_or_else(deleted),
        _ => Err(core.unavailable("behind the controller")),
    }
}

/// Keeps a dispatcher running for each partition with queues that this broker leads, because timers
/// and dead letters don't wait for a client. Never completes.
pub(crate) async fn supervise(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut metadata = cluster.machine_changes();
    let mut seen = Arc::clone(&metadata.borrow_and_update());
    loop {
        start_dispatchers(&core, &cluster, cluster.hosted.all());
        let checked = seen.applied();
        let next_check = Instant::now() + SUPERVISION_INTERVAL;
        while let Ok(changed) = timeout_at(next_check, metadata.changed()).await {
            if changed.is_err() {
                return;
            }
            let machine = Arc::clone(&metadata.borrow_and_update());
            for topic in machine.changed_topics(&seen) {
                start_dispatchers(&core, &cluster, cluster.hosted.of_topic(topic));
                core.runtime::<QueueRuntime>().topic_changes.notify(&topic);
            }
            seen = machine;
        }
        // A dispatcher may know a queue that came and went between two versions that this task saw.
        if seen.applied() != checked {
            core.runtime::<QueueRuntime>().topic_changes.notify_all();
        }
        let machine = cluster.machine();
        core.runtime::<QueueRuntime>()
            .publishers
            .close_unless(|(queue, _)| machine.queues().get(*queue).is_some());
    }
}

fn start_dispatchers(core: &Arc<Core>, cluster: &Arc<Cluster>, replicas: Vec<Arc<Replica>>) {
    let machine = cluster.machine();
    for replica in replicas {
        let has_queues = machine.queues().on_topic(replica.group.topic).next().is_some()
            || replica.partition().is_some_and(Partition::has_queues);
        if has_queues
            && replica.leads()
            && let Ok(cx) = Context::of(core, cluster, replica.group)
        {
            cx.dispatcher();
        }
    }
}

impl Context {
    fn of(core: &Arc<Core>, cluster: &Arc<Cluster>, group: RaftGroupId) -> Result<Self, Error> {
        let partition = led_partition(cluster, group)?;
        Ok(Self {
            core: Arc::clone(core),
            cluster: Arc::clone(cluster),
            partition,
            created_at: tokio::time::Instant::now(),
        })
    }

    fn dispatcher(&self) -> mpsc::Sender<Job> {
        let run = |jobs| dispatcher::run(self.clone(), jobs);
        self.core.runtime::<QueueRuntime>().dispatchers.mailbox(self.partition.group(), run)
    }
}

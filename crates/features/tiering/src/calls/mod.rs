//! The calls of `RemoteService` and `BackupService`. `remote.proto` documents them.

mod backup;
mod check;
mod describe;
pub(crate) mod flush;
mod restore;

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::route::{LeaderCall, Policy, Repeat, is_temporary};
use tidelog_core::features::Internals;
use tidelog_core::{Error, Session, invalid};
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, RaftGroupId};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::backup::{check_backup, claim_store, flush_backup};
pub(crate) use self::check::check;
pub(crate) use self::describe::describe;
pub(crate) use self::flush::flush;
pub(crate) use self::restore::{restore_cluster, restore_topic};
use crate::store::Context;
use crate::worker::Shared;
use crate::worker::leader::Job;
use crate::{StoreError, TieringRuntime};

/// How long a call looks for the leader, and how long that may then work.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(10);
const WORK_TIMEOUT: Duration = Duration::from_secs(240);

const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Idempotent,
    attempt_timeout: None,
    is_transient: &is_temporary,
    no_response: ErrorCode::RequestTimedOut,
};

/// Authorizes a call, and catches up with the controller.
async fn begin(session: &Session) -> Result<Context, Error> {
    session.authorize(Operation::Alter, Resource::Cluster)?;
    let cluster = session.core.cluster()?;
    cluster.refresh().await?;
    let missing = || {
        format!("broker {} has no object store: set remote.url on all brokers", cluster.me.broker)
    };
    Context::of(&session.core, &cluster)
        .ok_or_else(|| Error::new(ErrorCode::RemoteStorageFailed, missing()))
}

fn to_leader<'a>(
    session: &'a Session,
    cx: &'a Context,
    topic: &str,
    partition: u32,
) -> Result<LeaderCall<'a>, Error> {
    let group = cx.cluster.find(topic, partition, "")?;
    let machine = cx.cluster.machine();
    if !machine.may_have_objects(group.topic) && !machine.tier_policy(group.topic).is_paused {
        return Err(invalid(format!(
            "topic {topic} is not tiered: set remote.storage.enable=true"
        )));
    }
    Ok(session
        .leader_call(&cx.cluster, group, TO_LEADER, Instant::now() + ROUTE_TIMEOUT)
        .held_for(WORK_TIMEOUT))
}

/// Gives a job to the task of a partition that this broker leads.
pub(crate) async fn ask_leader(cx: &Context, group: RaftGroupId, job: Job) -> Result<(), Error> {
    let worker = worker(cx, group)?;
    let (reply, outcome) = oneshot::channel();
    worker.requests.try_send((job, reply)).map_err(|_| busy())?;
    outcome.await.map_err(|_| busy())?.map_err(store_failed)
}

fn worker(cx: &Context, group: RaftGroupId) -> Result<Arc<Shared>, Error> {
    cx.core.runtime::<TieringRuntime>().workers.locked().get(&group).cloned().ok_or_else(busy)
}

pub(crate) fn busy() -> Error {
    Error::new(ErrorCode::LeaderNotAvailable, "the partition's uploader is not ready: retry later")
}

pub(crate) fn store_failed(err: StoreError) -> Error {
    Error::new(ErrorCode::RemoteStorageFailed, err.to_string())
}

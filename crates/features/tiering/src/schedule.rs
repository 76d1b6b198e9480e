//! Runs the tasks for the whole cluster's backup: by their timers, and when an operator asks.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tidelog_core::Core;
use tidelog_core::features::Internals;
use tidelog_proto::v1::ReportRemoteRequest;
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, CollectTree};
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use crate::store::Context;
use crate::{StoreError, TieringRuntime, failed};

const TIMEOUT: Duration = Duration::from_secs(60);

type Reply = oneshot::Sender<Result<(), StoreError>>;

/// A task that every broker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Custody,
    Metadata,
    Offsets,
    Points,
    Check,
}

/// The callers that wait for each task.
#[derive(Debug, Default)]
pub(crate) struct Schedule([(Mutex<Vec<Reply>>, Notify); Task::ALL.len()]);

/// One run of a task.
pub(crate) struct Turn {
    task: Task,
    callers: Vec<Reply>,
}

impl Task {
    const ALL: [Self; 5] =
        [Self::Custody, Self::Metadata, Self::Offsets, Self::Points, Self::Check];

    /// Its name in problems, and in calls between brokers.
    const fn name(self) -> &'static str {
        match self {
            Self::Custody => "access to the store",
            Self::Metadata => "backup of the metadata",
            Self::Offsets => "backup of the offsets",
            Self::Points => "backup of the recovery points",
            Self::Check => "check of the backup",
        }
    }

    /// Waits for a request, or for at most `interval`.
    pub(crate) async fn next_turn(self, cx: &Context, interval: Duration) -> Turn {
        let (callers, requested) = &cx.core.runtime::<TieringRuntime>().schedule.0[self as usize];
        tokio::select! {
            biased;
            () = requested.notified() => {}
            () = cx.cluster.node.ticker().tick(interval) => {}
        }
        Turn { task: self, callers: std::mem::take(&mut *callers.locked()) }
    }

    /// Runs the task on this broker, and returns its problem.
    async fn request(self, core: &Core) -> Option<String> {
        let (callers, requested) = &core.runtime::<TieringRuntime>().schedule.0[self as usize];
        let (reply, outcome) = oneshot::channel();
        callers.locked().retain(|caller| !caller.is_closed());
        callers.locked().push(reply);
        requested.notify_one();
        let outcome = timeout(TIMEOUT, outcome).await.ok().and_then(Result::ok);
        let err = outcome.unwrap_or_else(|| Err(failed("it has timed out"))).err()?;
        Some(format!("{} fails: {err}", self.name()))
    }
}

impl Turn {
    pub(crate) const fn is_requested(&self) -> bool {
        !self.callers.is_empty()
    }

    /// Reports the result to the callers and to `remote status`.
    pub(crate) fn finish<T>(self, cx: &Context, result: Result<T, StoreError>) -> Option<T> {
        let outcome = result.as_ref().map(drop).map_err(StoreError::clone);
        let value = cx.core.runtime::<TieringRuntime>().problems.record(self.task.name(), result);
        self.callers.into_iter().for_each(|caller| drop(caller.send(outcome.clone())));
        value
    }
}

/// Runs the named tasks on this broker, and returns their problems.
pub(crate) async fn run_here(core: &Core, names: &[String]) -> Vec<String> {
    if core.config.remote.url.is_none() {
        return vec!["remote.url is not set".to_owned()];
    }
    let tasks = Vec::from_iter(
        Task::ALL
            .into_iter()
            .filter(|task| names.iter().any(|name| name == task.name()))
            .map(|task| task.request(core)),
    );
    join_all(tasks).await.into_iter().flatten().collect()
}

/// Runs `tasks` on all live brokers, and returns the problems of each.
pub(crate) async fn run_everywhere(
    cx: &Context,
    tasks: &[Task],
) -> BTreeMap<BrokerId, Vec<String>> {
    let request = ReportRemoteRequest {
        topic_ids: Vec::new(),
        tasks: tasks.iter().map(|task| task.name().to_owned()).collect(),
    };
    let (others, own) = join(
        cx.cluster.ask_all(cx.cluster.live_brokers(), &request, TIMEOUT),
        run_here(&cx.core, &request.tasks),
    )
    .await;
    let responses =
        others.responses.into_iter().map(|(broker, response)| (broker, response.problems));
    let silent = others
        .silent
        .into_iter()
        .map(|(broker, err)| (broker, vec![format!("no response: {err}")]));
    responses.chain(silent).chain([(cx.cluster.me.broker, own)]).collect_tree()
}

//! Checks that the cluster could be restored, by previewing a restore of its own backup.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_proto::v1::CheckBackupResponse;
use tokio::time::Instant;

use crate::restore::preview::ClusterPreview;
use crate::schedule::{Task, run_everywhere};
use crate::store::Context;
use crate::{failed, snapshots};

const TICK: Duration = Duration::from_secs(1);

/// The longest time until a broker's first check, and until it repeats one that has found a problem.
const DELAY_MAX: Duration = Duration::from_secs(3_600);

/// Runs until the broker stops. It works while the broker is the controller. A request repeats a failed check.
pub(crate) async fn repeat(cx: &Context) {
    let interval = cx.core.config.remote.check_every.0;
    let mut due = Instant::now() + interval.min(DELAY_MAX);
    let mut has_failed = false;
    loop {
        let turn = Task::Check.next_turn(cx, TICK).await;
        let mut problem = None;
        if cx.cluster.controller() == Some(cx.cluster.me) {
            if due <= Instant::now() || has_failed && turn.is_requested() {
                problem = check(cx).await.problems.into_iter().next();
                due = Instant::now()
                    + if problem.is_some() { interval.min(DELAY_MAX) } else { interval };
            } else if has_failed {
                continue;
            }
        }
        has_failed = problem.is_some();
        turn.finish(
            cx,
            problem.map_or(Ok(()), |problem| {
                Err(failed(format_args!("{problem}; run `tidelog remote check`")))
            }),
        );
    }
}

/// Uploads the snapshots that are outdated or damaged, and returns the problems of the first step that has any.
pub(crate) async fn flush(cx: &Context) -> BTreeSet<String> {
    // The points name the snapshot of the metadata, and the claim comes after all uploads.
    for tasks in
        [&[Task::Custody][..], &[Task::Metadata, Task::Offsets], &[Task::Points], &[Task::Custody]]
    {
        let mut lines = BTreeSet::new();
        for (broker, problems) in run_everywhere(cx, tasks).await {
            lines.extend(problems.iter().map(|problem| format!("broker {broker}: {problem}")));
        }
        if !lines.is_empty() {
            return lines;
        }
    }
    BTreeSet::new()
}

/// Flushes, and then reads the backup as a restore would.
pub(crate) fn check(cx: &Context) -> BoxFuture<'_, CheckBackupResponse> {
    async move {
        let machine = cx.cluster.machine();
        let mut response = CheckBackupResponse {
            problems: flush(cx).await.into_iter().collect(),
            complete_time_ms: None,
        };
        if machine.tiering().is_restoring_cluster() {
            response
                .problems
                .push("the cluster has no backup until its restore has finished".to_owned());
        } else if !snapshots::is_blank(&machine) {
            match ClusterPreview::read(cx, cx.bucket.cluster()).await {
                Ok(preview) => {
                    response.complete_time_ms = preview.complete_to().map(|time| time.0);
                    response.problems.extend(preview.losses());
                }
                Err(err) => response.problems.push(err.to_string()),
            }
        }
        response
    }
    .boxed()
}

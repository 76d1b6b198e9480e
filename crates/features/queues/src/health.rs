//! What `cluster health` reports about routes, and about the queues in the partitions that this
//! broker leads.

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::config::AuthorizationMode;
use tidelog_core::features::Internals;
use tidelog_core::limits::FEATURE_WARNINGS_MAX;
use tidelog_types::queue::DropReason;

use crate::QueueRuntime;
use crate::leader::QueueStatus;
use crate::rights::{Rights, describe};

/// How long a drop or a misplaced record is reported.
const RECENT: Duration = Duration::from_secs(15 * 60);

/// One line per problem. Dead letters that cannot be written come first, because they may need an
/// operator.
pub fn warnings(core: &Core) -> Vec<String> {
    let all = core.runtime::<QueueRuntime>().progress.all();
    let lines = all.iter().filter_map(|status| set_aside(status).or_else(|| stuck(status)));
    let lines = lines.chain(all.iter().flat_map(recent));
    lines.chain(missed(core)).take(FEATURE_WARNINGS_MAX).collect()
}

fn missed(core: &Core) -> impl Iterator<Item = String> {
    let all = core.runtime::<QueueRuntime>().missed.by_queue().into_iter();
    all.filter(|misses| misses.last_at.elapsed() < RECENT).map(|misses| {
        format!(
            "queue {} has missed {} message(s) from broker {} because a route to it was suspended, \
             the last {} s ago: those publishes failed",
            misses.queue.name,
            misses.messages,
            core.config.broker(),
            misses.last_at.elapsed().as_secs()
        )
    })
}

fn set_aside(status: &QueueStatus) -> Option<String> {
    let first = status.progress.set_aside.first()?;
    let (count, offset, reason) = (status.progress.set_aside_count, first.offset, &first.reason);
    let blocks =
        if count >= status.entries_max as u64 { ", which fill its table and block it" } else { "" };
    Some(line(
        status,
        &format!("has set aside {count} record(s){blocks}, first offset {offset}: {reason}"),
    ))
}

/// Dead letters that wait after an error that may pass, such as an offline dead-letter topic.
fn stuck(status: &QueueStatus) -> Option<String> {
    let (count, error) = (status.progress.dying, &status.progress.dead_letter_error);
    (!error.is_empty())
        .then(|| line(status, &format!("cannot write {count} dead letter(s): {error}")))
}

fn recent(status: &QueueStatus) -> impl Iterator<Item = String> {
    // A client has asked for these drops, so they are no problem.
    let is_requested =
        |reason| matches!(reason, DropReason::Purged | DropReason::Skipped | DropReason::Duplicate);
    let drops = status.dropped_at.iter();
    let drops = drops.filter(|(reason, time)| !is_requested(**reason) && time.elapsed() < RECENT);
    let reasons: Vec<_> = drops.map(|(reason, _)| reason.name()).collect();
    let dropped = (!reasons.is_empty())
        .then(|| format!("has dropped records in the last 15 minutes: {}", reasons.join(", ")));
    let misplaced = status.misplaced_at.filter(|time| time.elapsed() < RECENT).map(|_| {
        "has records whose key belongs in another partition, so their order is not kept: set \
         key.hash on its topic"
            .to_owned()
    });
    dropped.into_iter().chain(misplaced).map(|problem| line(status, &problem))
}

fn line(status: &QueueStatus, problem: &str) -> String {
    format!("partition {} of queue {} {problem}", status.partition, status.queue.name)
}

/// One line per route whose user lacks a right. This visits every route, so it runs off the async workers.
pub async fn route_warnings(core: &Arc<Core>, cluster: &Cluster) -> Vec<String> {
    let machine = cluster.machine();
    let state = match core.authorization() {
        AuthorizationMode::Enforce => "is suspended",
        AuthorizationMode::Warn => "will be suspended once the ACLs are enforced",
        _ => return Vec::new(),
    };
    let owner = Arc::clone(core);
    let scan = move || {
        let rights = Rights::of(&owner, &machine);
        let mut found = machine
            .queues()
            .routes(None)
            .filter_map(|route| Some((route, rights.as_ref()?.problem(&machine, route)?)));
        let line = |(route, problem)| format!("{} {state}: {problem}", describe(&machine, route));
        let mut lines = Vec::from_iter(found.by_ref().take(FEATURE_WARNINGS_MAX).map(line));
        if !lines.is_empty() {
            let count = lines.len() + found.count();
            lines.push(format!("routes that lack rights: {count}; restore the rights, remove the routes, or run `tidelog route adopt --suspended`"));
        }
        lines
    };
    core.env
        .blocking(scan)
        .await
        .unwrap_or_else(|err| vec![format!("cannot check the routes: {err}")])
}

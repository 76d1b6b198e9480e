//! Decides how long a log keeps the files of deleted segments, which it can reuse for new segments.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_log::Log;
use tokio::time::timeout;
use tracing::warn;

use super::Shared;
use crate::store::disk_space::DiskSpace;

/// How long to wait for old segment files to be removed. After this timeout, the removal continues
/// in the background, and the next startup deletes any leftovers.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Lets a log keep the files of its deleted segments for reuse until the next periodic cleaning,
/// unless the disk is low on space.
pub(super) async fn age(shared: &Shared, log: Arc<Log>) {
    let has_space = *shared.space.borrow() == DiskSpace::Enough;
    keep(shared, log, if has_space { shared.config.spares_max } else { 0 }).await;
}

/// Removes the old segment files that the logs have kept for reuse. The logs then keep no such
/// files until the next periodic cleaning.
pub(super) async fn delete_all(shared: &Shared) {
    let logs: Vec<_> = shared.groups().values().map(|hosted| hosted.log()).collect();
    join_all(logs.into_iter().map(|log| keep(shared, log, 0))).await;
}

/// Whenever the disk runs low on space, removes the old segment files that the logs kept for reuse.
/// Those files must never be the reason that a write is rejected.
pub(super) async fn delete_when_low(shared: Arc<Shared>) {
    let mut space = shared.space.subscribe();
    while space.changed().await.is_ok() {
        if *space.borrow_and_update() != DiskSpace::Enough {
            delete_all(&shared).await;
        }
    }
}

async fn keep(shared: &Shared, log: Arc<Log>, max: usize) {
    if !log.age_recycled(max) {
        return;
    }
    let group = log.group();
    let dropped = shared.blocking(move || log.drop_recycled());
    let Ok(dropped) = timeout(TIMEOUT, dropped).await else { return };
    if let Err(err) = dropped.and_then(|dropped| dropped.map_err(io::Error::other)) {
        warn!(%group, %err, "cannot remove old segment files that were kept for reuse");
    }
}

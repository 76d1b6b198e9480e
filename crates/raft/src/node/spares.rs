//! For how long logs keep the files of deleted segments (decision record 0030).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_log::Log;
use tokio::time::timeout;
use tracing::warn;

use super::Shared;
use crate::executor;
use crate::space::DiskSpace;

/// How long their removal is waited for. It goes on without, and what is left goes with the next start.
const PATIENCE: Duration = Duration::from_secs(1);

/// Has a log keep them for another round, unless the disk needs their room.
pub(super) async fn age(shared: &Shared, log: Arc<Log>) {
    let has_room = *shared.space.borrow() == DiskSpace::Enough;
    keep(shared, log, if has_room { shared.config.spares_max } else { 0 }).await;
}

/// Has all logs give them up, until their next round.
pub(super) async fn give_up(shared: &Shared) {
    let logs: Vec<_> = shared.groups().values().map(|hosted| hosted.port.log()).collect();
    join_all(logs.into_iter().map(|log| keep(shared, log, 0))).await;
}

/// Gives them up as soon as the disk runs low: no record is to be refused for their sake.
pub(super) async fn give_up_when_low(shared: Arc<Shared>) {
    let mut space = shared.space.subscribe();
    while space.changed().await.is_ok() {
        if *space.borrow_and_update() != DiskSpace::Enough {
            give_up(&shared).await;
        }
    }
}

async fn keep(shared: &Shared, log: Arc<Log>, max: usize) {
    if !log.age_spares(max) {
        return;
    }
    let group = log.group();
    let dropped = executor::run(&*shared.env.executor, move || log.drop_spares());
    let Ok(dropped) = timeout(PATIENCE, dropped).await else { return };
    if let Err(err) = dropped.and_then(|dropped| dropped.map_err(io::Error::other)) {
        warn!(%group, %err, "files of deleted segments were not removed");
    }
}

//! A node's background maintenance: it deletes old log segments and flushes `votes.log`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Kind, Shared, compaction, recycling};

/// The maximum time that each step of the periodic log cleaning, such as applying retention, may
/// spend on one Raft group.
const CLEAN_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest pause between the rolls of two segments that have reached their age. A roll takes about
/// 7 fsyncs, and the partitions of a topic reach that age together.
const ROLL_PAUSE_MAX: Duration = Duration::from_millis(50);

/// How often each log's commit index and last synced index are written to `votes.log`. Between
/// these writes, they are updated only in memory.
const VOTES_EVERY: Duration = Duration::from_secs(1);

/// An entry stays in the tail cache for at most twice this time.
const CACHE_PERIOD: Duration = Duration::from_secs(60);

pub(super) async fn age_cache(shared: Arc<Shared>) {
    loop {
        sleep(CACHE_PERIOD).await;
        let cache = Arc::clone(&shared.cache);
        // This fails only while the node is stopping.
        let _ = shared.blocking(move || cache.age()).await;
    }
}

pub(super) async fn clean(shared: Arc<Shared>) {
    loop {
        sleep(shared.config.clean_every).await;
        clean_once(&shared).await;
    }
}

pub(super) async fn clean_once(shared: &Shared) {
    let hosted: Vec<_> = shared.groups().values().cloned().collect();
    let newest = shared.latest_configs();
    shared.watch_clock();
    for group in &hosted {
        if let Kind::Partition(partition) = &group.kind
            && !shared.clocks.is_suspect()
        {
            // Use a timeout, so that a partition without a quorum doesn't block the others.
            let now = shared.env.clock.now();
            drop(timeout(CLEAN_TIMEOUT, partition.retain(&newest, now)).await);
        }
        drop(timeout(CLEAN_TIMEOUT, group.replica.clean()).await);
        recycling::age(shared, group.log()).await;
    }
    // The pauses add at most one interval to a pass.
    let pause = ROLL_PAUSE_MAX.min(shared.config.clean_every / hosted.len().max(1) as u32);
    for group in &hosted {
        if let Kind::Partition(partition) = &group.kind
            && !shared.clocks.is_suspect()
            && compaction::roll(shared, partition, shared.env.clock.now()).await
        {
            sleep(pause).await;
        }
    }
}

pub(super) async fn save_votes(shared: Arc<Shared>) {
    loop {
        shared.ticker.tick(VOTES_EVERY).await;
        shared.votes.tick();
    }
}

/// Moves the journal's entries to their segments before a shutdown. If that fails or takes longer
/// than `within`, the next startup replays the journal.
pub(super) async fn drain_journal(shared: &Shared, within: Duration) {
    let journal = Arc::clone(shared.votes.journal());
    journal.set_logs_min(None);
    if journal.is_empty() {
        return;
    }
    let drained = timeout(within, shared.blocking(move || journal.drain())).await;
    if let Err(err) = drained.map_err(io::Error::from).and_then(|drained| drained?) {
        warn!(%err, "cannot empty the journal: the next startup will replay it");
    }
}

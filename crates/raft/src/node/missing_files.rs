//! Notices when the file that a log appends to is deleted. Writes and fsyncs to such a file still
//! succeed, so the replica would keep acking entries that no restart can find.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_log::Log;
use tidelog_types::CollectTree;

use super::Shared;
use crate::store::suspect::Suspect;

/// The interval between checks. Each takes one `stat` for each log that has grown.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reports missing active segments to the scrubber, which quarantines their replicas. Runs until the
/// node stops.
pub(super) async fn report_missing_segments(shared: Arc<Shared>) {
    let (mut synced, mut ends) = (0, BTreeMap::new());
    loop {
        shared.ticker.tick(CHECK_INTERVAL).await;
        let before = std::mem::replace(&mut synced, shared.votes.stats().synced_bytes());
        if before == synced {
            continue;
        }
        let mut logs = Vec::from_iter(shared.groups().values().map(|hosted| hosted.log()));
        let now = logs.iter().map(|log| (log.group(), log.last())).collect_tree();
        let before = std::mem::replace(&mut ends, now);
        logs.retain(|log| before.get(&log.group()) != ends.get(&log.group()));
        let suspect = |log: &Arc<Log>| {
            Some(Suspect { group: log.group(), segment: log.missing_active_segment()? })
        };
        let find = move || Vec::from_iter(logs.iter().filter_map(suspect));
        let Ok(suspects) = shared.blocking(find).await else { return };
        for suspect in suspects {
            if shared.scrubber.suspects.send(suspect).await.is_err() {
                return;
            }
        }
    }
}

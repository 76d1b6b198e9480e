//! Records in the metadata that an indexed topic has no misplaced key, which lets reads ask only the
//! key's own partition. The first read of an unconfirmed topic starts the check.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_metadata::{Command, Machine, Topic};
use tidelog_proto::v1::survey_keys_request::Counted;
use tidelog_types::partitioner::KeyHash;
use tidelog_types::{PartitionId, RaftGroupId};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::census::Census;
use crate::{Core, Error, limits};

/// The timeout of one check. The leaders keep their progress for the next.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause after a check that has failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The pause after a check that has found a misplaced key. Retention or compaction may remove it.
const RECHECK_DELAY: Duration = Duration::from_secs(3_600);

/// Starts to check `topic`, unless it needs no check or this broker has checked it recently.
pub fn confirm_in_background(core: &Arc<Core>, machine: &Machine, topic: &Topic) {
    let Some(hash) = machine.confirmable_hash(topic.id) else { return };
    let key = (hash.name(), RaftGroupId::new(topic.id, PartitionId(0)));
    let start = || ((), run(Arc::clone(core), topic.clone(), hash).boxed());
    core.placement_checks.confirmations.get_or_spawn(&key, start);
}

async fn run(core: Arc<Core>, topic: Topic, hash: KeyHash) {
    let check = async {
        let pause = confirm(&core, &topic, hash).await.unwrap_or_else(|error| {
            debug!(topic = %topic.name, err = error.message, "cannot confirm the placement of keys");
            RETRY_DELAY
        });
        // While this task exists, no read starts another.
        sleep(pause).await;
    };
    tokio::select! {
        biased;
        () = core.stopped() => {}
        () = check => {}
    }
}

/// Returns the pause before the next check.
async fn confirm(core: &Arc<Core>, topic: &Topic, hash: KeyHash) -> Result<Duration, Error> {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let census = Census::take(core, topic, Counted::AllRecords, deadline).await?;
    if let Some(record) = census.violation(topic, hash) {
        warn!(topic = %topic.name, record, "reads by key ask all partitions, because a key is misplaced");
        return Ok(RECHECK_DELAY);
    }
    let command = Command::ConfirmKeyPlacement { topic: topic.id, hash: hash.name().to_owned() };
    core.cluster()?.propose(&command, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await?;
    info!(topic = %topic.name, hash = hash.name(), "confirmed that all keys are in their partitions");
    Ok(Duration::ZERO)
}

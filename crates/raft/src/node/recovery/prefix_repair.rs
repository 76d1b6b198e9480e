//! Restores the oldest records of a replica that has lost its first segments, from any other voter.
//!
//! The replica keeps voting meanwhile, because the end of its log is intact. With a quarantine, two
//! replicas with the same loss would stop the partition, although the third could repair both.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{NodeId, Offset, with_sources};
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::repair::RepairError;
use super::scrub::ScrubReport;
use crate::link::read_records;
use crate::node::Shared;
use crate::replica::Replica;
use crate::replica::completeness::{Completeness, RestoreFailure};
use crate::store::space_budget::Work;

/// The least time between two rounds of attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Repairs the incomplete replicas whenever the heartbeats' scan finds one.
pub(in crate::node) async fn repair_prefixes(shared: Arc<Shared>) {
    loop {
        shared.problems.found_incomplete.notified().await;
        for replica in shared.replicas() {
            shared.check_prefix(&replica, &mut ScrubReport::default()).await;
        }
        sleep(RETRY_DELAY).await;
    }
}

impl Shared {
    /// Checks where the replica's log starts, and restores any missing records.
    pub(super) async fn check_prefix(&self, replica: &Replica, report: &mut ScrubReport) {
        if !matches!(replica.completeness(), Completeness::Missing(_)) {
            return;
        }
        let _guard = self.scrubber.repair_lock.lock().await;
        let Completeness::Missing(offsets) = replica.completeness() else { return };
        // The copy will replace the whole log, which may have made room for it.
        if replica.is_copying() {
            return;
        }
        let group = replica.group;
        let reason = offsets.to_string();
        let before = replica.loss.locked().clone();
        if before.is_none() {
            error!(%group, start = %offsets.start, end = %offsets.end, "the oldest records of a replica are missing");
            self.scrubber.counters.found();
        }
        let failure = self.repair_prefix(replica, offsets.start).await.err().map(|err| match err {
            RepairError::GivenUp(_) => RestoreFailure::NoCopy(offsets.end),
            err => RestoreFailure::Delayed(with_sources(&err)),
        });
        match &failure {
            None => {
                info!(%group, start = %offsets.start, end = %offsets.end, "restored the oldest records of a replica");
                self.scrubber.counters.repaired();
                report.mended.push(reason);
            }
            Some(why) => {
                if before != failure {
                    warn!(%group, why = why.to_string(), "cannot restore the missing records yet");
                }
                report.left.push(format!("{reason}; {why}"));
            }
        }
        *replica.loss.locked() = failure;
    }

    async fn repair_prefix(&self, replica: &Replica, start: Offset) -> Result<(), RepairError> {
        let mut problem = RepairError::GivenUp("the Raft group has no other voter".to_owned());
        for voter in replica.voters().into_iter().filter(|voter| *voter != replica.me) {
            match self.repair_prefix_from(replica, start, voter).await {
                Ok(()) => return Ok(()),
                Err(RepairError::GivenUp(_)) => {}
                Err(err) => problem = err,
            }
        }
        Err(problem)
    }

    async fn repair_prefix_from(
        &self,
        replica: &Replica,
        start: Offset,
        source: NodeId,
    ) -> Result<(), RepairError> {
        if !self.may_merge.load(Ordering::Relaxed) {
            let reason = "the repair needs feature level 22: finish the upgrade";
            return Err(RepairError::NoHelp(reason.to_owned()));
        }
        let (group, peer) = (replica.group, self.peers.get(source));
        let mut space = self.budget.open(group, Work::Repair);
        let mut repair = replica.log.repair_prefix(start)?;
        while !repair.wanted().is_empty() {
            let wanted = repair.wanted();
            let fetched = read_records::fetch(&peer, group, wanted.clone()).await?;
            self.check_source_compacted(group, wanted.end, source, fetched.compacted_to)?;
            let bytes = fetched.bytes();
            space.cover(if wanted.start == start {
                fetched.segment_bytes.max(bytes)
            } else {
                bytes
            })?;
            repair = self.blocking(move || repair.push(fetched.batches).map(|()| repair)).await??;
            space.spend(bytes);
        }
        Ok(self.blocking(move || repair.finish()).await??)
    }
}

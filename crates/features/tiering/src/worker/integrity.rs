//! Verifies a partition's objects, and keeps track of the damaged ones.
//!
//! A replica verifies an object when it is about to evict the object's records. A verification right after
//! the upload would say nothing about the hours until then. The replicas evict at about the same time, so the
//! followers ask the leader, whose download serves every replica that was already waiting to evict. A replica
//! that evicts later may have the last copy, so it gets a new download. A follower downloads the object itself
//! unless the leader confirms it.
//!
//! Every replica notes the damage that its reads and verifications find. A follower reports it to the leader,
//! which replicates it in the [`Archive`], and repairs it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_core::features::Internals;
use tidelog_proto::v1::{ReportDamageRequest, VerifyObjectRequest};
use tidelog_raft::Partition;
use tidelog_remote::ObjectKind;
use tidelog_state::archive::{Archive, Damage, ObjectId, Row};
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, Offset};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::intent::Intent;
use crate::store::damage;
use crate::worker::Worker;
use crate::{StoreError, TieringRuntime, failed};

/// How long the result of a download counts.
const VERDICT_AGE_MAX: Duration = Duration::from_secs(60);

/// How long a follower waits for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// An object is intact, or this is its damage.
pub(crate) type Verdict = Result<(), StoreError>;

/// The recent downloads of one replica.
#[derive(Debug)]
pub(crate) struct Verdicts {
    /// Lets concurrent callers share one download.
    turn: Semaphore,
    recent: Mutex<BTreeMap<ObjectId, (Instant, Verdict)>>,
}

impl Default for Verdicts {
    fn default() -> Self {
        Self { turn: Semaphore::new(1), recent: Mutex::default() }
    }
}

/// The retained offsets whose objects are damaged, by the replicated state or by this replica's findings.
pub(crate) fn known_damage(partition: &Partition) -> Damage {
    let archive = partition.archive();
    let found = partition.remote().map(|remote| remote.damage()).unwrap_or_default();
    let retained = partition.watermarks().progress.log_start..archive.extent.end;
    archive.damage.with(found.iter()).within(retained)
}

/// The error for the known damage within `offsets`.
pub(crate) fn damage_in(partition: &Partition, offsets: Range<Offset>) -> Option<StoreError> {
    let known = known_damage(partition).within(offsets);
    let found = known.iter().find_map(|range| partition.remote()?.damage_in(range));
    let unnamed =
        || StoreError::corrupt(&format!("with offsets {known}"), "a replica could not read it");
    (!known.is_empty()).then(|| found.unwrap_or_else(unnamed))
}

impl Worker {
    /// The data objects that overlap `ranges`. This reads the manifest and its pages from the store, because a
    /// cached copy would hide their damage.
    pub(crate) async fn stored_rows(
        &self,
        archive: &Archive,
        ranges: &[Range<Offset>],
    ) -> Result<Vec<Row>, StoreError> {
        let mut rows = Vec::new();
        let Some((id, _)) = archive.manifest else { return Ok(rows) };
        let is_wanted = |row: &Row| {
            ranges.iter().any(|range| row.extent.start < range.end && range.start < row.extent.end)
        };
        let folder = self.cx.bucket.folder(self.group(), ObjectKind::Manifest);
        let (mut manifest, _) = self.cx.bucket.manifest(&folder, id).await?;
        manifest.rows.retain(is_wanted);
        for listed in manifest.rows {
            rows.extend(self.cx.bucket.data_rows(self.group().partition, listed).await?);
        }
        rows.retain(is_wanted);
        Ok(rows)
    }

    /// Fails unless a download that ended after `since`, by the leader or by this replica, has found the object
    /// intact.
    pub(crate) async fn confirm_object(&self, row: Row, since: Instant) -> Result<(), StoreError> {
        // This broker must see the object itself: its credentials or its mount may differ from the leader's.
        let mut verdict = damage(self.cx.bucket.check_size(self.group().partition, row).await)?;
        let has_doubts = self.remote().damage().overlaps(row.extent.start..row.extent.end);
        if verdict.is_ok() && (has_doubts || !self.is_confirmed_by_leader(row, since).await) {
            verdict = self.verify(row, since.elapsed()).await?;
        }
        self.note_verdict(&row, &verdict);
        verdict
    }

    /// Like [`Worker::download`], but takes the verdict of a recent download. To count as intact, the object
    /// must have been verified within `age_max`, and must not be suspect.
    pub(crate) async fn verify(&self, row: Row, age_max: Duration) -> Result<Verdict, StoreError> {
        let asked = Instant::now();
        let _turn = self.shared.verdicts.turn.acquire().await;
        let recent = self.shared.verdicts.recent.locked().get(&row.id).cloned();
        let is_suspect = known_damage(&self.partition).overlaps(row.extent.start..row.extent.end);
        match recent {
            Some((time, Err(err))) if asked < time + VERDICT_AGE_MAX => Ok(Err(err)),
            Some((time, Ok(()))) if asked < time + age_max.min(VERDICT_AGE_MAX) && !is_suspect => {
                Ok(Ok(()))
            }
            _ => {
                let _share = self.cx.core.runtime::<TieringRuntime>().verifications.acquire().await;
                self.download(row).await
            }
        }
    }

    /// Downloads an object, and verifies all its checksums.
    pub(crate) async fn download(&self, row: Row) -> Result<Verdict, StoreError> {
        let _memory = self.cx.core.runtime::<TieringRuntime>().objects.acquire().await;
        let verdict = damage(self.cx.bucket.check_contents(self.group().partition, row).await)?;
        let mut recent = self.shared.verdicts.recent.locked();
        recent.retain(|_, (time, _)| time.elapsed() < VERDICT_AGE_MAX);
        recent.insert(row.id, (Instant::now(), verdict.clone()));
        Ok(verdict)
    }

    /// Updates this replica's findings.
    pub(crate) fn note_verdict(&self, row: &Row, verdict: &Verdict) {
        let offsets = row.extent.start..row.extent.end;
        match verdict {
            Ok(()) => self.remote().forget_damage(offsets),
            Err(err) => self.remote().note_damage(offsets, err),
        }
    }

    /// Hands a follower's findings to the leader.
    pub(crate) async fn report_damage(&self) -> Result<(), StoreError> {
        let found = self.remote().damage();
        if found.is_empty() {
            return Ok(());
        }
        let Some(leader) = self.other_leader() else { return Ok(()) };
        // To a broker with the wrong store, every object is missing.
        self.cx.confirm_store(Intent::Evict).await?;
        let request = ReportDamageRequest {
            topic_id: self.group().topic.to_string(),
            partition: self.group().partition.0,
            damage: found.encode().into(),
        };
        self.cx.cluster.forward(leader, &request, LEADER_TIMEOUT).await.map_err(failed)?;
        found.iter().for_each(|range| self.remote().forget_damage(range));
        Ok(())
    }

    async fn is_confirmed_by_leader(&self, row: Row, since: Instant) -> bool {
        let _turn = self.cx.core.runtime::<TieringRuntime>().leader_calls.acquire().await;
        let Some(leader) = self.other_leader() else { return false };
        let request = VerifyObjectRequest {
            topic_id: self.group().topic.to_string(),
            partition: self.group().partition.0,
            row: Row::encode_page(&[row]).into(),
            age_max_ms: since.elapsed().as_millis() as u64,
        };
        let response = self.cx.cluster.forward(leader, &request, LEADER_TIMEOUT).await;
        response.is_ok_and(|response| response.is_intact)
    }

    /// The leader, if it is another broker that is alive.
    fn other_leader(&self) -> Option<BrokerId> {
        let leader = self.partition.leadership().borrow().leader?.broker;
        let cluster = &self.cx.cluster;
        (leader != cluster.me.broker && cluster.live_brokers().contains(&leader)).then_some(leader)
    }
}

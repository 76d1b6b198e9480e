//! `CheckRemote`: compares a partition's objects with its manifest, a few at a time.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use tidelog_proto::v1::{CheckRemoteRequest, CheckRemoteResponse};
use tidelog_raft::Partition;
use tidelog_remote::ObjectKind;
use tidelog_state::archive::{ObjectId, Row};
use tidelog_types::{ErrorCode, FeatureLevel, Offset, RaftGroupId};

use super::{ask_leader, begin, store_failed, to_leader};
use crate::cluster::rejected;
use crate::partition::led_partition;
use crate::security::audit::changes::Change;
use crate::tiering::leader::{Evidence, Job, Loss};
use crate::tiering::store::{Context, concurrently, damage};
use crate::tiering::{StoreError, listing};
use crate::{Error, Session};

/// The most objects that one call checks, and the most bytes that it downloads.
const OBJECTS_MAX: usize = 256;
const BYTES_MAX: u64 = 128 << 20;

/// The state of one call.
struct Check<'a> {
    cx: &'a Context,
    partition: &'a Partition,
    request: &'a CheckRemoteRequest,
    response: CheckRemoteResponse,
    damaged: BTreeSet<ObjectId>,
}

pub(crate) async fn check(
    session: &Session,
    request: CheckRemoteRequest,
) -> Result<CheckRemoteResponse, Error> {
    let cx = &begin(session).await?;
    if request.accept_loss {
        cx.cluster
            .machine()
            .require(FeatureLevel::REPORTS, "accepting a loss")
            .map_err(rejected)?;
    }
    let call = to_leader(session, cx, &request.topic, request.partition)?;
    let change = (request.repair && request.offset == 0).then(|| {
        Change::topic(
            "RepairArchive",
            &request.topic,
            format_args!("partition={} accept_loss={}", request.partition, request.accept_loss),
        )
    });
    session
        .audited(change, call.send_or(&request, || on_leader(cx, call.group, &request).boxed()))
        .await
}

async fn on_leader(
    cx: &Context,
    group: RaftGroupId,
    request: &CheckRemoteRequest,
) -> Result<CheckRemoteResponse, Error> {
    let partition = &led_partition(&cx.cluster, group)?;
    let run = || {
        Check {
            cx,
            partition,
            request,
            response: CheckRemoteResponse::default(),
            damaged: BTreeSet::new(),
        }
        .run()
        .boxed()
    };
    let mut check = run().await.map_err(store_failed)?;
    let evidence = if request.trust_listing { Evidence::Listing } else { Evidence::Checksum };
    let mut found = BTreeSet::new();
    // A repaired manifest can reveal damaged objects.
    while request.repair && check.response.problems.iter().any(|problem| !found.contains(problem)) {
        found.extend(check.response.problems);
        let repaired =
            ask_leader(cx, group, Job::Repair(check.damaged, evidence, Loss::Refused)).await;
        repaired.or_else(|error| if request.accept_loss { Ok(()) } else { Err(error) })?;
        check = run().await.map_err(store_failed)?;
    }
    // Give up only what the repair could not recover.
    let mut lost = Vec::new();
    let is_new = |lost: &[String], check: &Check<'_>| {
        check.response.problems.iter().any(|problem| !lost.contains(problem))
    };
    while request.repair && request.accept_loss && is_new(&lost, &check) {
        lost.extend(check.response.problems);
        ask_leader(cx, group, Job::Repair(check.damaged, evidence, Loss::Accepted)).await?;
        check = run().await.map_err(store_failed)?;
    }
    if request.offset == 0 {
        match ask_leader(cx, group, Job::Confirm).await {
            Err(error) if error.error_code() == Ok(ErrorCode::RemoteStorageFailed) => {
                check.response.problems.push(error.message)
            }
            confirmed => confirmed?,
        }
    }
    found.retain(|problem| !check.response.problems.contains(problem) && !lost.contains(problem));
    lost.retain(|problem| !check.response.problems.contains(problem));
    Ok(CheckRemoteResponse { repaired: found.into_iter().collect(), lost, ..check.response })
}

impl Check<'_> {
    async fn run(mut self) -> Result<Self, StoreError> {
        let rows = self.next_rows().await?;
        let outcomes = concurrently(rows.iter().map(|row| self.check_object(*row))).await?;
        for (row, outcome) in rows.iter().zip(outcomes) {
            self.note(row, outcome);
        }
        self.response.objects = rows.len() as u64;
        // Without all pages it is unknown what is referenced, and an earlier response has named them.
        if self.response.next_offset.is_none()
            && let Ok(objects) = damage(listing::unreferenced(self.cx, self.partition).await)?
        {
            let (orphaned, garbage): (Vec<_>, Vec<_>) =
                objects.into_iter().partition(|object| object.is_orphaned);
            self.response.unreferenced = garbage.len() as u64;
            self.response.orphaned =
                orphaned.into_iter().take(OBJECTS_MAX).map(|object| object.name).collect();
        }
        Ok(self)
    }

    /// Reads the manifest and its pages from the store, and selects the objects of this call.
    async fn next_rows(&mut self) -> Result<Vec<Row>, StoreError> {
        let group = self.partition.group();
        let mut rows = Vec::new();
        let Some((id, _)) = self.partition.archive().manifest else { return Ok(rows) };
        let manifest = damage(
            self.cx.bucket.manifest(&self.cx.bucket.folder(group, ObjectKind::Manifest), id).await,
        )?;
        let (mut manifest, _) = manifest
            .map_err(|err| self.response.problems.push(format!("the manifest: {err}")))
            .unwrap_or_default();
        manifest.trim(Offset(self.request.offset));
        for listed in manifest.rows {
            let page = damage(self.cx.bucket.data_rows(group.partition, listed).await)?;
            for row in self
                .note(&listed, page)
                .into_iter()
                .flatten()
                .filter(|row| row.extent.end > manifest.log_start)
            {
                if rows.len() >= OBJECTS_MAX
                    || (self.request.read && self.response.bytes >= BYTES_MAX)
                {
                    self.response.next_offset = Some(row.extent.start.0);
                    return Ok(rows);
                }
                self.response.bytes += u64::from(row.size);
                rows.push(row);
            }
        }
        Ok(rows)
    }

    async fn check_object(&self, row: Row) -> Result<Result<(), StoreError>, StoreError> {
        let partition = self.partition.group().partition;
        let offsets = row.extent.start..row.extent.end;
        let remote = self.partition.remote();
        let is_suspect = remote.is_some_and(|remote| remote.damage_in(offsets.clone()).is_some());
        if !self.request.read && !is_suspect {
            return damage(self.cx.bucket.check_size(partition, row).await);
        }
        let _memory = self.cx.core.tiering.objects.acquire().await;
        let outcome = damage(self.cx.bucket.check_contents(partition, row).await)?;
        match (remote, &outcome) {
            (Some(remote), Ok(())) => remote.note_intact(offsets),
            // The last offset is the last to be trimmed.
            (Some(remote), Err(err)) => remote.note_damage(Offset(offsets.end.0 - 1), err),
            (None, _) => {}
        }
        Ok(outcome)
    }

    /// Reports a damaged object, unless retention has passed it during the check.
    fn note<T>(&mut self, row: &Row, outcome: Result<T, StoreError>) -> Option<T> {
        if let Err(err) = &outcome
            && row.extent.end > self.partition.watermarks().progress.log_start
        {
            self.response.problems.push(format!(
                "offsets {} to {}: {err}",
                row.extent.start,
                row.extent.end.0 - 1
            ));
            self.damaged.insert(row.id);
        }
        outcome.ok()
    }
}

//! `CheckRemote`: compares a partition's objects with its manifest, a few at a time.

use std::collections::BTreeSet;
use std::ops::Range;

use futures_util::FutureExt;
use tidelog_core::partition::led_partition;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Session};
use tidelog_proto::v1::{CheckRemoteRequest, CheckRemoteResponse};
use tidelog_raft::Partition;
use tidelog_remote::ObjectKind;
use tidelog_state::archive::{Damage, ObjectId, Row};
use tidelog_types::{ErrorCode, Offset, RaftGroupId};

use super::{ask_leader, begin, busy, store_failed, to_leader};
use crate::store::{Context, concurrently, damage};
use crate::worker::Worker;
use crate::worker::integrity::{Verdict, known_damage};
use crate::worker::leader::{Evidence, Job, Loss};
use crate::{StoreError, listing};

/// The most objects that one call checks, and the most bytes that it downloads.
const OBJECTS_MAX: usize = 256;
const BYTES_MAX: u64 = 128 << 20;

/// The state of one call.
struct Check<'a> {
    cx: &'a Context,
    partition: &'a Partition,
    worker: &'a Worker,
    request: &'a CheckRemoteRequest,
    response: CheckRemoteResponse,
    /// The damage that was known when the check began.
    known: Damage,
    damaged: BTreeSet<ObjectId>,
    /// The offsets of the suspect objects that a download has found intact.
    cleared: Vec<Range<Offset>>,
}

pub(crate) async fn check(
    session: &Session,
    request: CheckRemoteRequest,
) -> Result<CheckRemoteResponse, Error> {
    let cx = &begin(session).await?;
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
    let worker = &Worker::find(cx, group).ok_or_else(busy)?;
    let run = || {
        Check {
            cx,
            partition,
            worker,
            request,
            response: CheckRemoteResponse::default(),
            known: known_damage(partition),
            damaged: BTreeSet::new(),
            cleared: Vec::new(),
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
    let has_news = !check.cleared.is_empty() || !check.response.problems.is_empty();
    let record = has_news.then_some(Job::RecordDamage(check.cleared));
    for job in record.into_iter().chain((request.offset == 0).then_some(Job::Confirm)) {
        match ask_leader(cx, group, job).await {
            Err(error) if error.error_code() == Ok(ErrorCode::RemoteStorageFailed) => {
                check.response.problems.push(error.message);
                break;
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
            let offsets = row.extent.start..row.extent.end;
            if self.note(row, outcome).is_some() && self.known.overlaps(offsets.clone()) {
                self.worker.remote().forget_damage(offsets.clone());
                self.cleared.push(offsets);
            }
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
            .map_err(|err| {
                let start = self.worker.log_start();
                self.worker.remote().note_damage(start..start.next(), &err);
                self.response.problems.push(format!("the manifest: {err}"));
            })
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

    /// Downloads the object if that is asked for, or if only a download can clear its known damage.
    async fn check_object(&self, row: Row) -> Result<Verdict, StoreError> {
        if self.request.read || self.known.overlaps(row.extent.start..row.extent.end) {
            return self.worker.download(row).await;
        }
        damage(self.cx.bucket.check_size(self.partition.group().partition, row).await)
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
            // A damaged page says nothing about the objects that it lists, so it makes only one suspect.
            let start = row.extent.start.max(self.worker.log_start());
            let end = if row.is_page() { start.next() } else { row.extent.end };
            self.worker.remote().note_damage(start..end, err);
        }
        outcome.ok()
    }
}

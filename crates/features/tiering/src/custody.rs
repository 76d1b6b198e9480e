//! Proves that a broker sees its cluster's store, and that no other history of the cluster has used it.
//!
//! Brokers renew the cluster's [claim](tidelog_metadata::Claims) soon after each upload. So a copy of
//! older disks finds a claim that its metadata lacks, and stops. If the copy is recent enough to make the
//! next claim, the running brokers *contest* it with one that the copy lacks, and both sides stop.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_core::cluster::CATCH_UP_TIMEOUT;
use tidelog_core::features::Internals;
use tidelog_metadata::{Claims, Custody, TieringChange};
use tidelog_remote::Folder;
use tidelog_state::archive::ObjectId;
use tidelog_types::Term;
use tidelog_types::sync::MutexExt;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::{error, info};

use crate::intent::Intent;
use crate::schedule::Task;
use crate::store::Context;
use crate::{StoreError, TieringRuntime, call_failed, failed};

const TICK: Duration = Duration::from_secs(1);

/// How often an idle broker looks at the store, and how long it relies on a failed attempt.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
const FAILURE_TIME: Duration = Duration::from_secs(1);

/// The time between renewals, for each claim in the store. There are usually two. A store that refuses
/// deletions gets ever fewer new ones, which keeps its listing short.
const INTERVAL_PER_CLAIM: Duration = Duration::from_secs(2);

/// How many numbers an operator's claim skips, to pass the contests that are in flight.
const NUMBERS_SKIPPED: u64 = 1_000;

/// A broker's knowledge of its store.
#[derive(Debug)]
pub(crate) struct Guard {
    /// Lets concurrent callers share one inspection.
    turn: Semaphore,
    /// When the last successful inspection began or the last failed one ended, and its result.
    last: Mutex<Option<(Instant, Result<(), StoreError>)>>,
    /// Whether this process has seen the store as its cluster's, and has not contested it since.
    is_incumbent: AtomicBool,
    /// The cluster's last claim at this broker's last upload.
    uploaded_under: Mutex<Option<ObjectId>>,
}

impl Default for Guard {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            last: Mutex::default(),
            is_incumbent: AtomicBool::new(false),
            uploaded_under: Mutex::default(),
        }
    }
}

/// Runs until the broker stops.
pub(crate) async fn keep(cx: &Context) {
    let mut inspect_at = Instant::now();
    let mut renew_at = Instant::now();
    loop {
        let turn = Task::Custody.next_turn(cx, TICK).await;
        let last = cx.claims().last();
        let is_owed = last.is_some() && *cx.guard().uploaded_under.locked() == last;
        let renews = is_owed && (turn.is_requested() || renew_at <= Instant::now());
        if !(renews || turn.is_requested() || last.is_some() && inspect_at <= Instant::now()) {
            continue;
        }
        let step = async {
            let (custody, listed) = cx.inspect().await?;
            if let Custody::Own(stored) = custody
                && renews
            {
                renew_at = Instant::now() + INTERVAL_PER_CLAIM * listed.len() as u32;
                cx.renew(stored, listed).await?;
            }
            Ok(())
        };
        let pause = turn.finish(cx, step.await).map_or(INTERVAL_PER_CLAIM, |()| IDLE_INTERVAL);
        inspect_at = Instant::now() + pause;
        if pause < IDLE_INTERVAL {
            renew_at = renew_at.max(inspect_at);
        }
    }
}

impl Context {
    /// Fails unless the store is this cluster's alone. Makes the first claim, if there is none.
    pub(crate) fn confirm_store(&self, intent: Intent) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let called = Instant::now();
            let known = || {
                self.guard().last.locked().clone().filter(|(time, result)| match result {
                    Ok(()) => *time + intent.tolerance() > called && !self.lacks_claim(),
                    Err(_) => *time + FAILURE_TIME > called,
                })
            };
            if let Some((_, result)) = known() {
                return result;
            }
            let _turn = self.guard().turn.acquire().await;
            if let Some((_, result)) = known() {
                return result;
            }
            if self.inspect().await?.0 != Custody::Unclaimed {
                return Ok(());
            }
            self.guard().last.locked().take();
            let next = self.new_id(0, Term(0));
            self.put_claim(next).await?;
            // Another broker may be first. The inspection shows whether it has the same store.
            let proposed = self.propose(TieringChange::Claim { stored: None, next }).await;
            self.catch_up().await?;
            if self.inspect().await?.0 == Custody::Unclaimed { proposed } else { Ok(()) }
        }
        .boxed()
    }

    /// Schedules a renewal, so that disks from before this upload become outdated.
    pub(crate) fn note_upload(&self) {
        *self.guard().uploaded_under.locked() = self.claims().last();
    }

    /// Lists the claims, and judges the store by them.
    pub(crate) async fn custody(&self) -> Result<(Custody, Vec<ObjectId>), StoreError> {
        let earlier = self.claims();
        let listed = Vec::from_iter(
            self.bucket.ids(&self.claims_folder()).await?.into_iter().map(|(id, _)| id),
        );
        let mut custody = self.claims().judge(&earlier, &listed);
        if matches!(custody, Custody::Foreign(_) | Custody::Absent) {
            self.catch_up().await?;
            custody = self.claims().judge(&earlier, &listed);
        }
        Ok((custody, listed))
    }

    /// Makes a claim that overrules the `listed` ones.
    pub(crate) async fn claim_anew(&self, listed: &[ObjectId]) -> Result<(), StoreError> {
        let highest = listed.last().copied().max(self.claims().last()).map_or(0, |id| id.number);
        let next = self.new_id(highest + NUMBERS_SKIPPED, Term(0));
        self.propose(TieringChange::Claim { stored: None, next }).await?;
        self.put_claim(next).await?;
        info!(claim = %next, "claimed the object store");
        self.inspect().await.map(drop)
    }

    fn lacks_claim(&self) -> bool {
        self.claims().last().is_none()
    }

    /// Like [`Context::custody`], but fails unless the store can be used, and remembers the result.
    async fn inspect(&self) -> Result<(Custody, Vec<ObjectId>), StoreError> {
        let began = Instant::now();
        let result = async {
            if let Some(other) = self.successor(self.bucket.cluster()).await? {
                return Err(failed(format_args!(
                    "cluster {other} has taken over this cluster's objects, so this cluster no longer uploads, deletes or evicts"
                )));
            }
            let (custody, listed) = self.custody().await?;
            self.accept(custody).await.map(|()| (custody, listed))
        };
        let result = result.boxed().await;
        *self.guard().last.locked() = Some(match &result {
            Ok(_) => (began, Ok(())),
            Err(err) => (Instant::now(), Err(err.clone())),
        });
        result
    }

    async fn accept(&self, custody: Custody) -> Result<(), StoreError> {
        let is_incumbent = &self.guard().is_incumbent;
        match custody {
            Custody::Own(_) => is_incumbent.store(true, Ordering::Relaxed),
            Custody::Foreign(claim) if is_incumbent.load(Ordering::Relaxed) => {
                self.put_claim(self.new_id(claim.number + 1, Term(0))).await?;
                is_incumbent.store(false, Ordering::Relaxed);
                error!(%claim, "a copy of this cluster uses its object store: stop the copy, and run `tidelog remote claim`");
            }
            _ => {}
        }
        match custody {
            Custody::Own(_) | Custody::Unclaimed => Ok(()),
            Custody::Foreign(_) => Err(newer_uploads("this cluster's metadata")),
            _ => Err(failed(format_args!(
                "{} is not this cluster's object store: correct remote.url or the mount or, if the store was emptied or replaced, run `tidelog remote check --repair`",
                self.core.config.remote.url.as_deref().unwrap_or_default()
            ))),
        }
    }

    async fn renew(&self, stored: ObjectId, listed: Vec<ObjectId>) -> Result<(), StoreError> {
        let last = self.claims().last().unwrap_or(stored);
        let next = self.new_id(last.number + 1, Term(0));
        if let Err(err) = self.propose(TieringChange::Claim { stored: Some(stored), next }).await {
            self.catch_up().await?;
            // Another broker's renewal serves as well.
            return if self.claims().last() == Some(last) { Err(err) } else { Ok(()) };
        }
        self.put_claim(next).await.inspect_err(|_| self.note_upload())?;
        for old in listed.into_iter().filter(|id| *id < stored) {
            // The next renewal tries again.
            if self.bucket.delete(self.claims_folder().object(old)).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn put_claim(&self, id: ObjectId) -> Result<(), StoreError> {
        self.bucket.put(&self.claims_folder().object(id), vec![Vec::new()]).await
    }

    pub(crate) async fn catch_up(&self) -> Result<(), StoreError> {
        self.cluster
            .catch_up_in_memory(Instant::now() + CATCH_UP_TIMEOUT)
            .await
            .map(drop)
            .map_err(call_failed)
    }

    fn claims(&self) -> Claims {
        self.cluster.machine().tiering().claims().clone()
    }

    fn claims_folder(&self) -> Folder {
        Folder::claims(self.bucket.cluster())
    }

    fn guard(&self) -> &Guard {
        &self.core.runtime::<TieringRuntime>().guard
    }
}

/// The error for a store that is ahead of `log`.
pub(crate) fn newer_uploads(log: &str) -> StoreError {
    failed(format_args!(
        "the object store has uploads that {log} does not know, so the disks may be older or a copy: see \"The backup is newer than the disks\" in docs/runbook.md"
    ))
}

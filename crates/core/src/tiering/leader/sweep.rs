//! Deletes the objects of a partition that its manifest does not name.
//!
//! Every `remote.delete_after`, the leader compares a listing with the manifest, and deletes what was
//! already unreferenced the last time. This finds expired objects, old manifests and failed uploads
//! alike, without replicated state. A partition that has not changed costs no request.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_remote::ObjectKind;
use tidelog_types::{LogIndex, canary};
use tokio::time::Instant;

use super::Leader;
use crate::tiering::StoreError;
use crate::tiering::inventory::{self, Unreferenced};
use crate::tiering::store::Context;

/// The longest time until a leader's first sweep, and until it repeats one that has failed.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// What a leader remembers between sweeps.
#[derive(Debug)]
pub(super) struct Sweeper {
    due: Instant,
    garbage: BTreeSet<Unreferenced>,
    /// The archive's revision, and the number of taken-over clusters, when a sweep last left nothing.
    clean_at: Option<(LogIndex, usize)>,
}

impl Sweeper {
    pub(super) fn new(cx: &Context) -> Self {
        Self { due: soon(cx), garbage: BTreeSet::new(), clean_at: None }
    }

    /// A failed step may have left an object.
    pub(super) const fn note_failure(&mut self) {
        self.clean_at = None;
    }
}

impl Leader<'_> {
    pub(super) fn is_sweep_due(&self) -> bool {
        let archive = self.partition.archive();
        self.sweeper.due <= Instant::now()
            && self.sweeper.clean_at != Some(self.version())
            && archive.revision != LogIndex::ZERO
            // A rewrite and a repair need objects that the manifest does not name yet.
            && self.rewrite.is_none()
            && self.upload_start() >= self.partition.local_start()
    }

    pub(super) async fn sweep(&mut self) -> Result<(), StoreError> {
        self.sweeper.due = soon(&self.cx);
        let version = self.version();
        let mut garbage = inventory::unreferenced(&self.cx, &self.partition).await?;
        // A later leader may be about to commit its uploads.
        garbage.retain(|object| {
            canary!(SweepNotFenced) || !object.is_orphaned && object.term <= Some(self.term)
        });
        if !garbage.is_empty() && !canary!(SweepNotFenced) {
            self.supersede_other_manifests().await?;
        }
        for kind in ObjectKind::ALL {
            let due =
                garbage.intersection(&self.sweeper.garbage).filter(|object| object.kind == kind);
            let names = due.map(|object| object.name.clone()).collect();
            self.cx.delete(names).await?;
        }
        self.sweeper = Sweeper {
            due: Instant::now() + self.cx.core.config.remote.delete_after.0,
            clean_at: garbage.is_empty().then_some(version),
            garbage: &garbage - &self.sweeper.garbage,
        };
        Ok(())
    }

    /// Confirms the leadership, and that a restore would take the committed manifest, even if the
    /// upload of a deposed leader arrives late.
    async fn supersede_other_manifests(&mut self) -> Result<(), StoreError> {
        let newest = self.list_manifests().await?;
        match self.partition.archive().manifest {
            Some((id, _)) if id.term != self.term || newest != Some(id) => self.recommit().await,
            _ => Ok(()),
        }
    }

    fn version(&self) -> (LogIndex, usize) {
        (self.partition.archive().revision, self.cx.cluster.machine().tiering().taken_over().len())
    }
}

fn soon(cx: &Context) -> Instant {
    Instant::now() + DELAY_MAX.min(cx.core.config.remote.delete_after.0)
}

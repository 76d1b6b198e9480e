//! Deletes the objects of a partition that its manifest does not name.
//!
//! Every `remote.delete_after`, the leader compares a listing with the manifest, and deletes what was
//! already unreferenced the last time. This finds expired objects, old manifests and failed uploads
//! alike, without replicated state. A partition that has not changed costs no request.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_remote::ObjectKind;
use tidelog_types::{LogIndex, Term, canary};
use tokio::time::Instant;

use super::Leader;
use crate::StoreError;
use crate::listing::{self, Unreferenced};
use crate::store::Context;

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

/// The garbage that one sweep has found.
struct Sweep {
    /// The objects to delete now.
    due: BTreeSet<Unreferenced>,
    /// The objects that a reader of an older manifest may still need.
    waiting: BTreeSet<Unreferenced>,
}

impl Sweep {
    /// Decides for the leader of `term`, whose last sweep left `waited` in the store.
    fn plan(
        mut unreferenced: BTreeSet<Unreferenced>,
        waited: &BTreeSet<Unreferenced>,
        term: Term,
    ) -> Self {
        // A later leader may be about to commit its uploads.
        unreferenced.retain(|object| {
            canary!(SweepNotFenced) || !object.is_orphaned && object.term <= Some(term)
        });
        let (due, waiting) = unreferenced.into_iter().partition(|object| waited.contains(object));
        Self { due, waiting }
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
        let unreferenced = listing::unreferenced(&self.cx, &self.partition).await?;
        if unreferenced.iter().any(|object| object.term > Some(self.term))
            && !canary!(SweepNotFenced)
        {
            self.list_manifests().await?;
        }
        let Sweep { due, waiting } = Sweep::plan(unreferenced, &self.sweeper.garbage, self.term);
        let is_clean = due.is_empty() && waiting.is_empty();
        if !is_clean && !canary!(SweepNotFenced) {
            self.supersede_other_manifests().await?;
        }
        if !due.is_empty() && !canary!(SweepNotFenced) {
            let referenced = listing::referenced(&self.cx, &self.partition).await?;
            let needed = due.iter().find(|object| referenced.contains(&object.id));
            assert_eq!(needed, None, "deleted objects are not in the manifest");
        }
        for kind in ObjectKind::ALL {
            let objects = due.iter().filter(|object| object.kind == kind);
            let names = objects.map(|object| object.name.clone()).collect();
            self.cx.delete(names).await?;
        }
        self.sweeper = Sweeper {
            due: Instant::now() + self.cx.core.config.remote.delete_after.0,
            clean_at: is_clean.then_some(version),
            garbage: waiting,
        };
        Ok(())
    }

    /// Confirms the leadership, and that a restore would take the committed manifest, even if the
    /// upload of a deposed leader, or a failed one of this leader, arrives late.
    async fn supersede_other_manifests(&mut self) -> Result<(), StoreError> {
        let newest = self.list_manifests().await?;
        let committed = |leader: &Self| leader.partition.archive().manifest.map(|(id, _)| id);
        if committed(self).is_some_and(|id| id.term != self.term || newest != Some(id)) {
            self.recommit().await?;
        }
        // A retry has the number of the failed upload, and a restore could take either of the two.
        while committed(self).is_some_and(|id| Some(id.number) <= self.unconfirmed) {
            self.recommit().await?;
        }
        Ok(())
    }

    fn version(&self) -> (LogIndex, usize) {
        (self.partition.archive().revision, self.cx.cluster.machine().tiering().taken_over().len())
    }
}

fn soon(cx: &Context) -> Instant {
    Instant::now() + DELAY_MAX.min(cx.core.config.remote.delete_after.0)
}

#[cfg(test)]
mod tests {
    use tidelog_state::archive::ObjectId;

    use super::*;

    fn object(term: Option<u64>, is_orphaned: bool) -> BTreeSet<Unreferenced> {
        let id = ObjectId::new(1, Term(1), 0);
        [Unreferenced {
            kind: ObjectKind::Data,
            name: "object".into(),
            id,
            term: term.map(Term),
            is_orphaned,
        }]
        .into()
    }

    #[test]
    fn garbage_is_deleted_by_the_second_sweep_unless_it_is_orphaned_or_from_a_later_term() {
        for (term, is_orphaned, deleted) in [
            (None, false, 1),
            (Some(4), false, 1),
            (Some(5), false, 1),
            (Some(6), false, 0),
            (Some(4), true, 0),
            (None, true, 0),
        ] {
            let listed = object(term, is_orphaned);
            let first = Sweep::plan(listed.clone(), &BTreeSet::new(), Term(5));
            assert_eq!((first.due.len(), first.waiting.len()), (0, deleted), "{listed:?}");
            let second = Sweep::plan(listed.clone(), &listed, Term(5));
            assert_eq!((second.due.len(), second.waiting.len()), (deleted, 0), "{listed:?}");
        }
    }

    #[test]
    fn an_object_that_is_referenced_again_is_kept() {
        let sweep = Sweep::plan(BTreeSet::new(), &object(Some(5), false), Term(5));
        assert!(sweep.due.is_empty() && sweep.waiting.is_empty());
    }
}

//! Applies the changes to the tiering tables.

use std::sync::Arc;

use tidelog_state::archive::Origin;
use tidelog_state::partition::WriteMode;
use tidelog_state::{ClusterId, Rejection};
use tidelog_types::{ErrorCode, Timestamp, TopicId};

use crate::tiering::change::TieringChange;
use crate::tiering::{DeletedTopic, TieringTables};
use crate::{Change, ConfigScope, Machine, Outcome, Reply};

impl Machine {
    /// The tiering tables.
    #[must_use]
    pub const fn tiering(&self) -> &Arc<TieringTables> {
        &self.tiering
    }

    /// Whether this cluster may delete the objects that `cluster` has uploaded.
    #[must_use]
    pub fn owns_objects_of(&self, cluster: ClusterId) -> bool {
        self.cluster == Some(cluster) || self.tiering.taken_over.contains(&cluster)
    }

    /// Where a live topic may have objects. The first origin has its manifests.
    #[must_use]
    pub fn origins(&self, id: TopicId) -> Vec<Origin> {
        let has_own = self.may_have_objects(id) && !self.tiering.restoring.contains(&id);
        let own = self.cluster.filter(|_| has_own).map(|cluster| Origin::new(cluster, id));
        own.into_iter().chain(self.tiering.ancestors(id).iter().copied()).collect()
    }

    /// Refuses an action on a topic that is being restored.
    ///
    /// # Errors
    /// `LEADER_NOT_AVAILABLE`, which clients retry.
    pub fn refuse_restoring(&self, id: TopicId) -> Result<(), Rejection> {
        let Some(topic) = self.tiering.restoring.get(&id).and_then(|id| self.topic(*id)) else {
            return Ok(());
        };
        let message =
            format!("topic {} is being restored: see `tidelog remote status`", topic.name);
        Err(Rejection::new(ErrorCode::LeaderNotAvailable, message))
    }

    pub(crate) fn change_tiering(
        &mut self,
        change: &TieringChange,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        match change {
            TieringChange::Stage { token, position, part } => {
                self.stage(*token, *position, part)?
            }
            TieringChange::RestoreCluster { token, gap, unreachable } => {
                self.restore_cluster(*token, (*gap, unreachable, now), changes)?
            }
            TieringChange::RestoreTopic { deleted, topic, name, gap, unreachable } => {
                self.restore_topic(*deleted, *topic, name, (*gap, unreachable, now), changes)?
            }
            TieringChange::Finish(topics) => {
                let tables = self.tiering_mut();
                topics.iter().for_each(|topic| _ = tables.restoring.remove(topic));
                tables.is_restoring_cluster &= !tables.restoring.is_empty();
                let plan = Arc::make_mut(&mut tables.plan);
                plan.ends.retain(|id, _| tables.restoring.contains(id));
                plan.accepts_loss.retain(|id| tables.restoring.contains(id));
            }
            TieringChange::TakeOver => {
                let tables = self.tiering_mut();
                tables.taken_over.extend(&tables.predecessors);
            }
            TieringChange::Expire(id) => {
                if let Some(deleted) = self.tiering_mut().deleted.get_mut(id) {
                    Arc::make_mut(deleted).is_expired = true;
                }
            }
            TieringChange::Forget(id) => _ = self.tiering_mut().deleted.remove(id),
            TieringChange::Claim { stored, next } => {
                self.tiering_mut().claims.add(*stored, *next)?
            }
            TieringChange::Planned(plan, restore) => {
                self.change_tiering(restore, now, changes)?;
                self.add_plan(plan, now);
            }
        }
        Ok(Outcome::ConfigsSet)
    }

    /// How a partition is restored depends on its cleanup policy, which must not change halfway.
    pub(crate) fn refuse_configs_during_restore(
        &self,
        scope: ConfigScope,
    ) -> Result<(), Rejection> {
        match scope {
            ConfigScope::Cluster => {
                self.tiering.restoring.iter().try_for_each(|id| self.refuse_restoring(*id))
            }
            ConfigScope::Topic(id) => self.refuse_restoring(id),
        }
    }

    /// The topics that may have objects, among those that the configs of `scope` apply to.
    pub(crate) fn tiered_in(&self, scope: ConfigScope) -> Vec<TopicId> {
        let mut topics = match scope {
            ConfigScope::Cluster => self.names.values().copied().collect(),
            ConfigScope::Topic(id) => vec![id],
        };
        topics.retain(|id| self.may_have_objects(*id));
        topics
    }

    /// Notes which of the topics that were `tiered` before a change of configs no longer are.
    pub(crate) fn remember_untiered(&mut self, tiered: Vec<TopicId>) {
        for id in tiered {
            if !self.may_have_objects(id) {
                self.tiering_mut().ancestors.insert(id, Vec::new());
            }
        }
    }

    /// Keeps what is needed to restore a topic that is about to be deleted, or to delete its objects.
    pub(crate) fn remember_deleted(&mut self, id: TopicId, time: Timestamp) {
        let mut origins = self.origins(id);
        if self.tiering.restoring.contains(&id) {
            self.tiering_mut().restoring.remove(&id);
            origins.extend(self.cluster.map(|cluster| Origin::new(cluster, id)));
        }
        if let Some(topic) = self.topic(id).filter(|_| !origins.is_empty()) {
            let is_read_only = self.records_modes_of_deleted_topics()
                && self.mirrors.mode(id).is_some_and(|mode| mode.mode != WriteMode::Writable);
            let deleted =
                Arc::new(DeletedTopic { is_read_only, ..DeletedTopic::of(topic, origins, time) });
            self.tiering_mut().ancestors.remove(&id);
            self.tiering_mut().deleted.insert(id, deleted);
        }
    }

    pub(super) fn tiering_mut(&mut self) -> &mut TieringTables {
        Arc::make_mut(&mut self.tiering)
    }
}

//! Recreates the definitions of a lost cluster or of a deleted topic, in one step.

use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_state::archive::Origin;
use tidelog_types::{AUDIT_TOPIC, BrokerId, ErrorCode, Timestamp, TopicId};

use crate::machine::topics::topic_name;
use crate::tiering::{DeletedTopic, RestorePlan, TieringTables};
use crate::{Change, Machine, Topic, place};

/// Restored records may use schema ids and producer ids that the backup of the metadata does not know.
const SCHEMA_IDS_SKIPPED: u32 = 1_000;
const PRODUCER_IDS_SKIPPED: i64 = 1 << 40;

/// The offset gap, the unreachable brokers and the time of a restore.
type Conditions<'a> = (u64, &'a [BrokerId], Timestamp);

impl DeletedTopic {
    pub(super) fn of(topic: &Topic, origins: Vec<Origin>, time: Timestamp) -> Self {
        Self {
            name: topic.name.clone(),
            time,
            partitions: topic.partitions.len() as u32,
            origins,
            is_expired: false,
            is_read_only: false,
            replication_factor: topic
                .partitions
                .first()
                .map_or(1, |first| first.replicas.len() as u32),
            configs: topic.configs.clone(),
        }
    }
}

impl TieringTables {
    /// The deleted topics whose committed offsets must stay, because a restore can still bring them back.
    pub fn restorable(&self) -> impl Iterator<Item = TopicId> {
        let deleted = self.deleted.iter().filter(|(_, topic)| !topic.is_expired);
        // A topic that was deleted during its restore may not have got the offsets of its origin.
        let deleted = deleted.flat_map(|(id, topic)| {
            topic.origins.first().map(|origin| origin.topic).into_iter().chain([*id])
        });
        let restoring = self.restoring.iter().filter_map(|id| self.ancestors(*id).first());
        deleted.chain(restoring.map(|origin| origin.topic))
    }
}

impl Machine {
    /// Whether a restore would bring back the same from both snapshots.
    #[must_use]
    pub fn has_same_definitions(&self, other: &Self) -> bool {
        let shape = |topic: &Topic| {
            (topic.partitions.len(), topic.partitions.first().map(|first| first.replicas.len()))
        };
        let mut pairs = self.live_topics().zip(other.live_topics());
        self.names == other.names
            && pairs.all(|(own, other)| own.configs == other.configs && shape(own) == shape(other))
            && self.feature_level == other.feature_level
            && self.configs == other.configs
            && self.security == other.security
            && self.queues == other.queues
            && self.schemas == other.schemas
            && self.mirrors == other.mirrors
            && self.ledgers == other.ledgers
            && *self.tiering
                == TieringTables {
                    claims: self.tiering.claims.clone(),
                    ..TieringTables::clone(&other.tiering)
                }
    }

    /// Checks that the cluster has nothing that a restore would replace.
    ///
    /// # Errors
    /// `CONDITION_FAILED`, with an example of what it has.
    pub fn check_empty(&self) -> Result<(), Rejection> {
        let topic = self
            .live_topics()
            .find(|topic| !topic.id.is_internal() && topic.name.as_str() != AUDIT_TOPIC);
        let problem = match (self.tiering.restored_from(), topic) {
            (Some(source), _) => format!("was already restored from cluster {source}"),
            (_, Some(topic)) => format!("has topic {}", topic.name),
            _ if self.schemas.schemas().next().is_some() => "has schemas".to_owned(),
            _ if !self.queues.is_empty() => "has exchanges or share groups".to_owned(),
            _ if !self.mirrors.all().is_empty() => "has a mirror".to_owned(),
            _ => return Ok(()),
        };
        Err(failed(format!("a restore needs a new, empty cluster, but this one {problem}")))
    }

    pub(super) fn stage(
        &mut self,
        token: u64,
        position: u32,
        part: &Arc<[u8]>,
    ) -> Result<(), Rejection> {
        self.check_empty()?;
        let staged = &mut self.tiering_mut().staged;
        if position == 0 && staged.0 != token {
            *staged = (token, Vec::new());
        } else if staged.0 != token || position as usize > staged.1.len() {
            return Err(interrupted());
        }
        if position as usize == staged.1.len() {
            staged.1.push(Arc::clone(part));
        }
        Ok(())
    }

    pub(super) fn restore_cluster(
        &mut self,
        token: u64,
        conditions: Conditions<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        if self.tiering.staged.0 != token {
            return Err(interrupted());
        } else if self.tiering.restored_from().is_some() {
            return Ok(());
        }
        self.check_empty()?;
        let backup =
            Self::decode(&self.tiering.staged.1.concat()).map_err(|err| failed(err.to_string()))?;
        self.require(backup.feature_level, "the backup")?;
        // Work on a copy, because a rejected command must change nothing.
        let mut restored = self.clone();
        let mut made = vec![Change::ClusterConfig];
        restored.take_definitions(backup, conditions, &mut made)?;
        *self = restored;
        changes.extend(made);
        Ok(())
    }

    pub(super) fn restore_topic(
        &mut self,
        old: TopicId,
        id: TopicId,
        name: &str,
        conditions: Conditions<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        if self.topic(id).is_some() {
            return Ok(());
        }
        let name = topic_name(name)?;
        let gone = || {
            Rejection::new(
                ErrorCode::ResourceNotFound,
                format!("topic {old} was already restored, or its objects were deleted"),
            )
        };
        let deleted = self
            .tiering
            .deleted
            .get(&old)
            .filter(|deleted| !deleted.is_expired)
            .ok_or_else(gone)?;
        self.recreate(
            id,
            DeletedTopic { name, ..DeletedTopic::clone(deleted) },
            conditions,
            changes,
        )?;
        self.tiering_mut().deleted.remove(&old);
        Ok(())
    }

    pub(super) fn add_plan(&mut self, plan: &RestorePlan, now: Timestamp) {
        for id in plan.read_only.intersection(&self.tiering.restoring) {
            Arc::make_mut(&mut self.mirrors).freeze(*id, now);
        }
        plan.report.iter().for_each(|report| self.report_move(report));
        let tables = self.tiering_mut();
        let known = Arc::make_mut(&mut tables.plan);
        known.accepts_loss.extend(plan.accepts_loss.intersection(&tables.restoring));
        known.ends.extend(plan.ends.clone());
        known.ends.retain(|id, _| tables.restoring.contains(id));
        if plan.fingerprint.is_some() {
            known.read_only.clone_from(&plan.read_only);
            known.coordinators = plan.coordinators;
            known.rewind_to = plan.rewind_to;
            known.fingerprint = plan.fingerprint;
        }
    }

    fn take_definitions(
        &mut self,
        mut backup: Self,
        conditions: Conditions<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        let (_, _, now) = conditions;
        // The connections that owned these queues are gone.
        for id in Vec::from_iter(
            backup.queues.all().filter(|queue| queue.owner.is_some()).map(|queue| queue.id),
        ) {
            backup.delete_queue(id, now, &mut Vec::new())?;
        }
        // Only one audit topic can have the name. The backup's wins if it has records.
        if let Some((own, old)) =
            self.names.get(AUDIT_TOPIC).copied().zip(backup.names.get(AUDIT_TOPIC).copied())
        {
            if backup.may_have_objects(old) {
                self.delete_topic(own, now, changes)?;
            } else {
                backup.delete_topic(old, now, &mut Vec::new())?;
            }
        }
        self.take_tables(&backup);
        if !backup.vouches_for_routes() {
            self.restart_vouching(now);
        }
        for topic in backup.live_topics().filter(|topic| !topic.id.is_internal()) {
            self.recreate(
                topic.id,
                DeletedTopic::of(topic, backup.origins(topic.id), now),
                conditions,
                changes,
            )?;
        }
        Ok(())
    }

    fn take_tables(&mut self, backup: &Self) {
        self.configs.clone_from(&backup.configs);
        self.producer_id_next =
            self.producer_id_next.max(backup.producer_id_next.saturating_add(PRODUCER_IDS_SKIPPED));
        // The administrator who runs the restore must keep access.
        let own = std::mem::replace(&mut self.security, Arc::clone(&backup.security));
        Arc::make_mut(&mut self.security).overlay(&own);
        self.queues = Arc::clone(&backup.queues);
        self.schemas = Arc::clone(&backup.schemas);
        Arc::make_mut(&mut self.schemas).skip_ids(SCHEMA_IDS_SKIPPED);
        self.mirrors = Arc::clone(&backup.mirrors);
        Arc::make_mut(&mut self.mirrors).pause_all();
        self.ledgers = Arc::clone(&backup.ledgers);
        if !backup.keeps_mirror_ledgers() && self.keeps_mirror_ledgers() {
            self.assume_source_schema_ids();
        }

        let tables = self.tiering_mut();
        tables.staged.1.clear();
        tables.deleted.extend(backup.tiering.deleted.clone());
        tables.predecessors =
            backup.cluster.iter().chain(&backup.tiering.taken_over).copied().collect();
        tables.is_restoring_cluster = true;
        tables.queue_id_base = backup.queues.all().map(|queue| queue.id.0).max().unwrap_or(0);
    }

    /// Creates a topic that is being restored. A smaller cluster lowers its replication factor.
    fn recreate(
        &mut self,
        id: TopicId,
        old: DeletedTopic,
        (gap, unreachable, now): Conditions<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        if self.find_same_creation(id, &old.name)?.is_some() {
            return Err(failed(format!("topic {} already exists", old.name)));
        }
        self.check_partitions(Some(old.partitions))?;
        let factor = self.check_replication_factor(Some(
            old.replication_factor.min(self.eligible_brokers().count() as u32),
        ))?;
        let placed =
            place(self.candidates(factor, unreachable), old.partitions, factor, id.0 as u32);
        let partitions =
            placed.into_iter().map(|replicas| self.new_partition(replicas, unreachable)).collect();
        self.insert_topic(id, old.name, now, old.configs, partitions, changes);
        // Of a topic without objects, only an earlier gap says which offsets it has used.
        let earlier =
            self.mirrors.mode(id).filter(|_| old.origins.is_empty()).map_or(0, |mode| mode.gap(0));
        Arc::make_mut(&mut self.mirrors).set_restored(
            id,
            old.partitions,
            gap.saturating_add(earlier),
            now,
        );
        if old.is_read_only {
            Arc::make_mut(&mut self.mirrors).freeze(id, now);
        }
        self.tiering_mut().restoring.insert(id);
        if !old.origins.is_empty() {
            self.tiering_mut().ancestors.insert(id, old.origins);
        }
        Ok(())
    }
}

fn failed(message: String) -> Rejection {
    Rejection::new(ErrorCode::ConditionFailed, message)
}

fn interrupted() -> Rejection {
    failed("another restore has started meanwhile".to_owned())
}

//! Applies the changes to mirrors and write modes.

use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_state::partition::WriteMode;
use tidelog_types::{ErrorCode, Timestamp, TopicId};

use crate::mirrors::change::MirrorChange;
use crate::mirrors::ledger::{Handoff, Ledger, Section};
use crate::mirrors::{MirrorTables, TopicMode};
use crate::{Change, Command, Machine, Outcome, Reply};

impl Machine {
    /// The mirrors and the write modes. The pointer changes whenever they do.
    #[must_use]
    pub const fn mirrors(&self) -> &Arc<MirrorTables> {
        &self.mirrors
    }

    /// The ledger of a mirror. Cloning it is cheap.
    #[must_use]
    pub fn ledger(&self, mirror: &str) -> Ledger {
        self.ledgers.by_mirror.get(mirror).cloned().unwrap_or_default()
    }

    /// Whether a topic is a copy that follows its source's log start, instead of applying retention.
    #[must_use]
    pub fn follows_log_start(&self, topic: TopicId) -> bool {
        self.mirrors.copying(topic).is_some_and(|(name, mirror)| {
            !mirror.settings.has_own_retention
                && !self.ledger(name).has(Section::OwnRecords, &topic.to_string())
        })
    }

    pub(crate) fn change_mirror(
        &mut self,
        name: &str,
        change: &MirrorChange,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        let mut tables = MirrorTables::clone(&self.mirrors);
        let mut ledgers = Arc::unwrap_or_clone(Arc::clone(&self.ledgers));
        match change {
            MirrorChange::Put(settings) => {
                tables.put(name, settings)?;
                if let Some(handoff) = ledgers.take_handoff(&settings.source_cluster) {
                    let is_live = self
                        .mirrors
                        .all()
                        .get(name)
                        .is_some_and(|known| !known.is_finished && !known.copied.is_empty());
                    if !is_live {
                        tables.find(name)?.copied = handoff.copied;
                    }
                    ledgers.by_mirror.entry(name.to_owned()).or_insert(handoff.ledger);
                }
            }
            MirrorChange::Pause => tables.find(name)?.is_paused = true,
            MirrorChange::Resume => {
                tables.find(name)?.is_paused = false;
                tables.set_unpromoted(name, WriteMode::Mirror, now);
            }
            MirrorChange::Delete => {
                if let Some(mirror) =
                    tables.mirrors.get(name).filter(|_| self.keeps_mirror_ledgers())
                {
                    let ledger = ledgers.by_mirror.remove(name).unwrap_or_default().copies();
                    ledgers.put_handoff(Handoff {
                        source_cluster: mirror.settings.source_cluster.clone(),
                        copied: mirror.copied.clone(),
                        ledger,
                    });
                }
                tables.delete(name, now);
            }
            MirrorChange::CreateTopic { topic, .. } if self.topic(*topic).is_some() => {}
            MirrorChange::CreateTopic {
                topic,
                source_id,
                name: topic_name,
                partitions,
                configs,
                unreachable,
            } => {
                tables.running(name)?;
                let creation = Command::CreateTopic {
                    topic: *topic,
                    name: topic_name.clone(),
                    partitions: Some(*partitions),
                    replication_factor: None,
                    configs: configs.clone(),
                    rotation: topic.0 as u32,
                    unreachable: unreachable.clone(),
                };
                self.create_topic(&creation, now, changes)?;
                self.place_beside_seed(name, *topic, unreachable);
                tables.attach(name, *topic, *source_id, now);
            }
            MirrorChange::Release(topics) => {
                for id in tables.unpromoted(name).into_iter().filter(|id| topics.contains(id)) {
                    tables.set(id, WriteMode::ReadOnly, now).mirror.clear();
                }
            }
            MirrorChange::Adopt(topics) => self.adopt(&mut tables, name, topics, now)?,
            MirrorChange::Promote { topics, gap } => {
                self.promote(&mut tables, name, topics, *gap, now)?;
                self.restart_vouching(now);
                // Even after a planned promotion, the source's registry still takes new schemas.
                self.avoid_source_schema_ids();
            }
            MirrorChange::CopySecurity(changes) => {
                let mirror = tables.running(name)?;
                mirror.copied = mirror.copied.changed(changes, now)?;
                self.security = Arc::new(self.security.changed(changes, now)?);
            }
            MirrorChange::Record(section, changes) => {
                tables.find(name)?;
                ledgers.of(name).apply(*section, changes);
            }
            MirrorChange::ReserveSchemaIds(last) => {
                tables.running(name)?;
                let ledger = ledgers.of(name);
                ledger.last_schema_id = ledger.last_schema_id.max(*last);
                self.skip_schema_ids_to(*last);
            }
            MirrorChange::DropQueue(id) => {
                if self.queues.get(*id).is_some_and(|queue| tables.copying(queue.topic).is_some()) {
                    self.remove_queue(*id);
                }
            }
            MirrorChange::MarkUsed(topic) => {
                if tables.copying(*topic).is_some() {
                    self.mark_used(*topic);
                }
            }
            MirrorChange::Inherit { source_cluster, is_first, changes } => {
                let earlier =
                    ledgers.take_handoff(source_cluster).filter(|_| !is_first).unwrap_or_default();
                ledgers.put_handoff(Handoff {
                    source_cluster: source_cluster.clone(),
                    copied: earlier.copied.changed(changes, now)?,
                    ..earlier
                });
            }
        }
        self.ledgers = Arc::new(ledgers);
        self.mirrors = Arc::new(tables);
        Ok(Outcome::ConfigsSet)
    }

    pub(crate) fn set_read_only(
        &mut self,
        topics: &[TopicId],
        is_read_only: bool,
        promoted_by: &str,
        now: Timestamp,
    ) -> Reply {
        let mode = if is_read_only { WriteMode::ReadOnly } else { WriteMode::Writable };
        for id in topics {
            self.changeable_topic(*id)?;
            self.refuse_mirror(*id)?;
        }
        for id in topics {
            if self.mirrors.mode(*id).map(|known| known.mode).unwrap_or_default() != mode {
                let changed = Arc::make_mut(&mut self.mirrors).set(*id, mode, now);
                promoted_by.clone_into(&mut changed.promoted_by);
            }
        }
        Ok(Outcome::ConfigsSet)
    }

    /// Refuses an action that a topic allows only after its promotion.
    ///
    /// # Errors
    /// `POLICY_VIOLATION` if a mirror copies the topic.
    pub fn refuse_mirror(&self, id: TopicId) -> Result<(), Rejection> {
        let Some(((mirror, _), topic)) = self.mirrors.copying(id).zip(self.topic(id)) else {
            return Ok(());
        };
        let topic = &topic.name;
        let message = format!(
            "topic {topic} is a read-only copy of mirror {mirror}: use its source, or run \
             `tidelog mirror promote {mirror} {topic}`"
        );
        Err(Rejection::new(ErrorCode::PolicyViolation, message))
    }

    pub(crate) fn forget_write_mode(&mut self, topic: TopicId) {
        if self.mirrors.mode(topic).is_some() {
            Arc::make_mut(&mut self.mirrors).topics.remove(&topic);
        }
    }

    fn adopt(
        &self,
        tables: &mut MirrorTables,
        name: &str,
        topics: &[(TopicId, u128)],
        now: Timestamp,
    ) -> Result<(), Rejection> {
        for (id, source_id) in topics {
            let topic = &self.changeable_topic(*id)?.name;
            match tables.mode(*id) {
                Some(TopicMode { mode: WriteMode::Mirror, mirror, .. }) if mirror == name => {}
                Some(TopicMode { mode: WriteMode::ReadOnly, .. }) => {
                    tables.attach(name, *id, *source_id, now)
                }
                _ => {
                    let message = format!("topic {topic} is no longer read-only");
                    return Err(Rejection::new(ErrorCode::ConditionFailed, message));
                }
            }
            tables.find(name)?.promoted.remove(topic);
        }
        Ok(())
    }

    fn promote(
        &self,
        tables: &mut MirrorTables,
        name: &str,
        topics: &[TopicId],
        gap: u64,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        for id in topics {
            if tables.copying(*id).is_some_and(|(mirror, _)| mirror == name) {
                let topic = self.changeable_topic(*id)?;
                tables.find(name)?.promoted.insert(topic.name.clone());
                let is_read_only = self.ledger(name).has(Section::ReadOnly, &id.to_string());
                let mode = if is_read_only { WriteMode::ReadOnly } else { WriteMode::Writable };
                let mode = tables.set(*id, mode, now);
                mode.gap = gap;
                mode.gap_partitions = topic.partitions.len() as u32;
            }
        }
        tables.find(name)?.is_finished = tables.unpromoted(name).is_empty();
        Ok(())
    }
}

//! The changes to mirrors and write modes. Each is safe to propose again.

use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_state::partition::WriteMode;
use tidelog_state::queue::QueueId;
use tidelog_types::{BrokerId, ErrorCode, FeatureLevel, Timestamp, TopicId};

use super::ledger::{Handoff, Ledger, Section};
use super::{MIRRORS_MAX, Mirror, MirrorSettings, MirrorTables, TopicMode};
use crate::{Change, Command, Machine, Outcome, Reply, SecurityChange};

/// A change to the mirror that its command names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorChange {
    /// Creates the mirror, or replaces its settings.
    Put(MirrorSettings),
    /// Stops copying.
    Pause,
    /// Continues copying, and makes stopped partitions try again.
    Resume,
    /// Deletes the mirror. Its unpromoted topics keep their records, and stay read-only.
    Delete,
    /// Creates a topic that is a mirror from the start.
    CreateTopic {
        /// The topic's random id.
        topic: TopicId,
        /// Its id at the source.
        source_id: u128,
        /// Its name.
        name: String,
        /// The number of partitions.
        partitions: u32,
        /// Config overrides.
        configs: Vec<(String, String)>,
        /// See [`Command::CreateTopic`].
        unreachable: Vec<BrokerId>,
    },
    /// Turns read-only topics into mirrors of the source's topics with these ids.
    Adopt(Vec<(TopicId, u128)>),
    /// Makes topics writable.
    Promote {
        /// The topics. Those that the mirror does not copy are ignored.
        topics: Vec<TopicId>,
        /// For a failover: how many offsets each partition skips. Otherwise 0.
        gap: u64,
    },
    /// Changes the security tables, and remembers that the mirror has done so.
    CopySecurity(Vec<SecurityChange>),
    /// Changes the mirror's [`Ledger`].
    Record(Section, Vec<(String, Option<String>)>),
    /// Notes the last schema id of the source, so that no local schema gets it or an earlier one.
    ReserveSchemaIds(u32),
    /// Deletes a queue of a copy, but never its topic.
    DropQueue(QueueId),
    /// Notes that a copy has had a queue at the source, which may have finished its records.
    MarkUsed(TopicId),
    /// Records the users, tokens, quotas and ACLs that this cluster shares with a source that it is
    /// about to rejoin. The next `Put` for that source treats them as copies, so the mirror may
    /// change or delete them. A long list takes several commands.
    Inherit {
        /// The id of the source.
        source_cluster: String,
        /// Whether this command starts the list, and discards that of an earlier attempt.
        is_first: bool,
        /// The entries.
        changes: Vec<SecurityChange>,
    },
    /// Makes copies ordinary read-only topics, because their originals were restored or replaced.
    Release(Vec<TopicId>),
}

impl MirrorChange {
    /// The feature level that the change needs.
    pub(crate) const fn level(&self) -> FeatureLevel {
        match self {
            Self::Record(Section::ReadOnly | Section::Seeds, _) | Self::Release(_) => {
                FeatureLevel::REPORTS
            }
            Self::Record(..)
            | Self::ReserveSchemaIds(_)
            | Self::DropQueue(_)
            | Self::MarkUsed(_)
            | Self::Inherit { .. } => FeatureLevel::FAILOVERS,
            _ => FeatureLevel::MIRRORING,
        }
    }
}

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

impl MirrorTables {
    /// The error for a name that no mirror has.
    #[must_use]
    pub fn unknown(name: &str) -> Rejection {
        let name = format!("{name:.100}");
        Rejection::new(ErrorCode::ResourceNotFound, format!("mirror {name:?} does not exist"))
    }

    fn find(&mut self, name: &str) -> Result<&mut Mirror, Rejection> {
        self.mirrors.get_mut(name).ok_or_else(|| Self::unknown(name))
    }

    /// Fences a controller that is still copying after a pause or the last promotion.
    fn running(&mut self, name: &str) -> Result<&mut Mirror, Rejection> {
        let stopped =
            || Rejection::new(ErrorCode::ConditionFailed, format!("mirror {name} is not running"));
        Some(self.find(name)?).filter(|mirror| mirror.is_running()).ok_or_else(stopped)
    }

    fn put(&mut self, name: &str, settings: &MirrorSettings) -> Result<(), Rejection> {
        if !self.mirrors.contains_key(name) && self.mirrors.len() >= MIRRORS_MAX {
            let message = format!("the cluster is at its limit of {MIRRORS_MAX} mirrors");
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        let mirror = self.mirrors.entry(name.to_owned()).or_default();
        mirror.settings = settings.clone();
        mirror.is_finished = false;
        mirror.promoted.clear();
        Ok(())
    }

    fn delete(&mut self, name: &str, now: Timestamp) {
        self.set_unpromoted(name, WriteMode::ReadOnly, now);
        self.topics
            .values_mut()
            .filter(|mode| mode.mirror == name)
            .for_each(|mode| mode.mirror.clear());
        self.mirrors.remove(name);
    }

    fn attach(&mut self, name: &str, topic: TopicId, source_id: u128, now: Timestamp) {
        let mode = self.set(topic, WriteMode::Mirror, now);
        let TopicMode { mode: kind, revision, .. } = *mode;
        let mirror = name.to_owned();
        *mode = TopicMode { mode: kind, revision, mirror, source_id, ..TopicMode::default() };
    }

    fn set_unpromoted(&mut self, name: &str, mode: WriteMode, now: Timestamp) {
        self.unpromoted(name).into_iter().for_each(|topic| _ = self.set(topic, mode, now));
    }

    fn set(&mut self, topic: TopicId, mode: WriteMode, now: Timestamp) -> &mut TopicMode {
        let entry = self.topics.entry(topic).or_default();
        if std::mem::replace(&mut entry.mode, mode) != mode {
            entry.promoted_by.clear();
        }
        // With the time, a revision is new to the partitions even after the metadata has lost
        // entries in an unsafe recovery.
        entry.revision = entry.revision.saturating_add(1).max(now.0.try_into().unwrap_or(0));
        entry
    }

    /// Pauses all mirrors, so that a restored cluster contacts no source by itself.
    pub(crate) fn pause_all(&mut self) {
        self.mirrors.values_mut().for_each(|mirror| mirror.is_paused = true);
    }

    /// Makes a restored topic read-only, unless it remains a mirror.
    pub(crate) fn freeze(&mut self, topic: TopicId, now: Timestamp) {
        if self.mode(topic).is_some_and(|mode| mode.mode == WriteMode::Writable) {
            self.set(topic, WriteMode::ReadOnly, now);
        }
    }

    /// Makes a restored topic skip `gap` offsets, as after a failover, unless it remains a mirror.
    pub(crate) fn set_restored(
        &mut self,
        topic: TopicId,
        partitions: u32,
        gap: u64,
        now: Timestamp,
    ) {
        let mode = self.mode(topic).map(|known| known.mode).unwrap_or_default();
        let entry = self.set(topic, mode, now);
        entry.revision = entry.revision.max(tidelog_state::partition::RESTORE_REVISION + 1);
        entry.gap = 0;
        if mode != WriteMode::Mirror {
            entry.gap = gap;
            // The partitions no longer know where they left the source, so it must not rejoin them.
            entry.mirror.clear();
            entry.source_id = 0;
        }
        entry.gap_partitions = partitions;
    }
}

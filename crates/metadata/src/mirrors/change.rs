//! The changes to mirrors and write modes. Each is safe to propose again.

use tidelog_state::Rejection;
use tidelog_state::partition::WriteMode;
use tidelog_state::queue::QueueId;
use tidelog_types::{BrokerId, ErrorCode, FeatureLevel, Timestamp, TopicId};

use super::ledger::Section;
use super::{MIRRORS_MAX, Mirror, MirrorSettings, MirrorTables, TopicMode};
use crate::SecurityChange;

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

impl MirrorTables {
    /// The error for a name that no mirror has.
    #[must_use]
    pub fn unknown(name: &str) -> Rejection {
        let name = format!("{name:.100}");
        Rejection::new(ErrorCode::ResourceNotFound, format!("mirror {name:?} does not exist"))
    }

    pub(crate) fn find(&mut self, name: &str) -> Result<&mut Mirror, Rejection> {
        self.mirrors.get_mut(name).ok_or_else(|| Self::unknown(name))
    }

    /// Fences a controller that is still copying after a pause or the last promotion.
    pub(crate) fn running(&mut self, name: &str) -> Result<&mut Mirror, Rejection> {
        let stopped =
            || Rejection::new(ErrorCode::ConditionFailed, format!("mirror {name} is not running"));
        Some(self.find(name)?).filter(|mirror| mirror.is_running()).ok_or_else(stopped)
    }

    pub(crate) fn put(&mut self, name: &str, settings: &MirrorSettings) -> Result<(), Rejection> {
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

    pub(crate) fn delete(&mut self, name: &str, now: Timestamp) {
        self.set_unpromoted(name, WriteMode::ReadOnly, now);
        self.topics
            .values_mut()
            .filter(|mode| mode.mirror == name)
            .for_each(|mode| mode.mirror.clear());
        self.mirrors.remove(name);
    }

    pub(crate) fn attach(&mut self, name: &str, topic: TopicId, source_id: u128, now: Timestamp) {
        let mode = self.set(topic, WriteMode::Mirror, now);
        let TopicMode { mode: kind, revision, .. } = *mode;
        let mirror = name.to_owned();
        *mode = TopicMode { mode: kind, revision, mirror, source_id, ..TopicMode::default() };
    }

    pub(crate) fn set_unpromoted(&mut self, name: &str, mode: WriteMode, now: Timestamp) {
        self.unpromoted(name).into_iter().for_each(|topic| _ = self.set(topic, mode, now));
    }

    pub(crate) fn set(
        &mut self,
        topic: TopicId,
        mode: WriteMode,
        now: Timestamp,
    ) -> &mut TopicMode {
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

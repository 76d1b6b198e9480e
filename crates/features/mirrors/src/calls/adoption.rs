//! Turns the verdicts on this cluster's read-only topics into changes of a mirror. It deletes nothing.

use std::collections::BTreeMap;

use tidelog_core::Error;
use tidelog_metadata::{ConfigScope, MirrorChange, MirrorSettings, Section};
use tidelog_proto::v1::RejoinedTopic;
use tidelog_types::inventory::{Kind, Path};
use tidelog_types::{TopicId, Tree};
use tracing::info;

use super::divergence::{Pair, Verdict};
use crate::ledger::{self, Entries};
use crate::link::Link;
use crate::seeds::Seed;
use crate::source::failed;
use crate::sync::configs::is_retention;
use crate::sync::topics::own_records_note;

/// The topics that become copies, and those that must be copied again.
#[derive(Debug, Default)]
pub(super) struct Adoption {
    pub(super) settings: MirrorSettings,
    pub(super) topics: Vec<RejoinedTopic>,
    pub(super) warnings: Vec<String>,
    adopted: Vec<(TopicId, u128)>,
    entries: BTreeMap<Section, Entries>,
}

impl Adoption {
    pub(super) fn new(settings: MirrorSettings) -> Self {
        Self { settings, ..Self::default() }
    }

    /// Adds the topic `id`. `pair` is `None` if the source's topic is unrelated.
    pub(super) fn add(
        &mut self,
        link: &Link,
        id: TopicId,
        pair: Option<Pair<'_>>,
        verdict: Verdict,
    ) -> Result<(), Error> {
        match pair.filter(|_| verdict.shares_history) {
            Some(pair) if verdict.topic.refusal.is_empty() => {
                self.adopt(link, pair, &verdict.topic)?
            }
            pair => {
                self.keep_configs(link, id, &verdict.topic.name);
                pair.into_iter().for_each(|pair| self.keep_seed(link, pair));
            }
        }
        self.topics.push(verdict.topic);
        Ok(())
    }

    /// Makes the source's state replace what this cluster's clients have done in a topic until now.
    pub(super) fn mark_rejoined(&mut self, link: &Link, id: TopicId) {
        self.set(Section::Rejoined, id, &link.core.now().0);
    }

    /// Changes the mirror, which must exist by now.
    pub(super) async fn commit(&mut self, link: &Link) -> Result<(), Error> {
        for (section, entries) in std::mem::take(&mut self.entries) {
            link.record(section, entries).await?;
        }
        if !self.adopted.is_empty() {
            link.change(MirrorChange::Adopt(std::mem::take(&mut self.adopted))).await?;
        }
        for RejoinedTopic { name: topic, uncopied, refusal } in &self.topics {
            if refusal.is_empty() {
                info!(mirror = link.name, topic, ?uncopied, "an existing topic follows the source");
            }
        }
        Ok(())
    }

    fn adopt(&mut self, link: &Link, pair: Pair<'_>, verdict: &RejoinedTopic) -> Result<(), Error> {
        let name = &verdict.name;
        self.adopted.push((pair.id, pair.copy.topic_id.parse::<TopicId>().map_err(failed)?.0));
        if verdict.uncopied.iter().any(|range| range.start < range.end) {
            for queue in link.cluster.machine().queues().on_topic(pair.id) {
                self.warnings.push(format!("queue {} takes the source's progress, which can skip the records that were never copied: send them again", queue.name));
            }
        }
        if pair.lacks_history() {
            self.warnings.push(format!("topic {name} lacks old records that were deleted only here: delete the topic here to copy them again"));
        }
        let Some(ends) = pair.own_records() else { return Ok(()) };
        self.set(Section::OwnRecords, pair.id, &ends);
        self.warnings.push(own_records_note(&link.name, name));
        Ok(())
    }

    /// Saves this site's settings of a refused topic for its new copy.
    fn keep_configs(&mut self, link: &Link, id: TopicId, topic: &str) {
        let configs =
            link.cluster.machine().scoped_configs(ConfigScope::Topic(id)).unwrap_or_default();
        let own = BTreeMap::from_items(configs.into_iter().filter_map(|config| {
            match config.spec.name() {
                name if self.settings.has_own_retention && is_retention(name) => {
                    Some((name, config.value()))
                }
                name => config
                    .topic
                    .filter(|_| !Kind::of_config(name).is_carried_by(Path::Rejoin))
                    .map(|value| (name, value)),
            }
        }));
        self.set(Section::OwnConfigs, topic, &own);
    }

    /// Lets the new copy of a refused topic start from the records that match.
    fn keep_seed(&mut self, link: &Link, pair: Pair<'_>) {
        let apart_ms = pair.apart_ms().and_then(|ms| i64::try_from(ms).ok());
        let seed = Seed {
            source_id: pair.copy.topic_id.clone(),
            ends: pair.shared_ends(),
            since: apart_ms.map(|ms| link.core.now().0 - ms),
        };
        self.set(Section::Seeds, pair.id, &seed);
    }

    fn set(&mut self, section: Section, key: impl ToString, value: &impl serde::Serialize) {
        self.entries
            .entry(section)
            .or_default()
            .push((key.to_string(), Some(ledger::to_json(value))));
    }
}

//! Decides which of the source's topics a mirror copies, and reports the others.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_core::Error;
use tidelog_metadata::{Machine, MirrorSettings, Section};
use tidelog_proto::v1::{ExportToMirrorResponse, ExportedMode};
use tidelog_types::inventory::Kind;
use tidelog_types::{AUDIT_TOPIC, CollectTree, Offset, TopicId, TopicName, Tree};

use super::{Run, pattern};
use crate::source::Layout;

/// The patterns for a mirror's topics.
#[derive(Debug)]
pub(crate) struct TopicFilter {
    included: regex_lite::Regex,
    excluded: regex_lite::Regex,
}

/// What a mirror does with the topics of its source.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The topics that it has or would create.
    pub(crate) planned: Vec<Planned>,
    /// The topics that it cannot copy, each with the reason.
    pub(crate) blocked: BTreeMap<String, String>,
    /// The copies of queues that the source has deleted because they were unused.
    pub(super) expired: Vec<TopicId>,
    /// The topics that are not writable at the source.
    pub(super) modes: BTreeMap<String, ExportedMode>,
}

impl TopicFilter {
    pub(crate) fn new(settings: &MirrorSettings) -> Result<Self, Error> {
        Ok(Self {
            included: pattern("topics", &settings.topics)?,
            excluded: pattern("excluded topics", &settings.excluded_topics)?,
        })
    }

    pub(crate) fn is_match(&self, name: &str) -> bool {
        self.included.is_match(name) && !self.excluded.is_match(name)
    }
}

impl Selection {
    pub(crate) async fn read(run: &Run<'_>, layout: &Layout) -> Result<Self, Error> {
        let link = run.link;
        let filter = TopicFilter::new(&link.settings)?;
        let mut exported = ExportToMirrorResponse::default();
        if link.is_native() {
            exported = link.export(Default::default()).await?;
        }
        let modes = exported.modes.drain(..).map(|mode| (mode.topic.clone(), mode));
        let mut selection = Self { modes: modes.collect_tree(), ..Self::default() };
        selection.add_originals(run, layout, &filter, &exported);
        selection.add_own_topics(run, layout, &filter, &exported);
        if !layout.topics.keys().any(|name| filter.is_match(name)) {
            run.about(Kind::Partitions)
                .note("the pattern matches no topic that the source lets the mirror describe");
        }
        Ok(selection)
    }

    /// Whether the source's topic `name` is itself a copy of the topic `local`.
    pub(crate) fn is_copy_of(&self, name: &str, local: TopicId) -> bool {
        self.modes.get(name).is_some_and(|mode| mode.copy_of == local.to_string())
    }

    /// Reports the blocked topics. An empty topic whose namesake is here is no alarm yet.
    pub(super) async fn report_blocked(&self, run: &Run<'_>, layout: &Layout) {
        let ends = run.link.ends(layout, self.blocked.keys().cloned().collect()).await;
        for (name, reason) in &self.blocked {
            let scope = run.about(Kind::Partitions).of_topic(name);
            let item = format!("topic:{name}");
            let is_empty = ends[name].iter().all(|end| matches!(end, Ok(Offset::ZERO)));
            if is_empty && *reason == namesake_note(name) {
                scope.differ_in(&item, reason);
            } else {
                scope.ask(&item, reason);
            }
        }
    }

    fn add_originals(
        &mut self,
        run: &Run<'_>,
        layout: &Layout,
        filter: &TopicFilter,
        exported: &ExportToMirrorResponse,
    ) {
        let link = run.link;
        let machine = link.cluster.machine();
        let mirror = machine.mirrors().all().get(&link.name);
        let temporary = BTreeSet::from_items(&exported.temporary_topics);
        for (name, topic) in layout.topics.iter().filter(|(_, topic)| !topic.partitions.is_empty())
        {
            let local = machine.topic_by_name(name).map(|local| local.id);
            let mode = local.and_then(|id| machine.mirrors().mode(id));
            let mode = mode.filter(|mode| mode.mirror == link.name);
            let is_promoted = mirror.is_some_and(|mirror| mirror.promoted.contains(name.as_str()));
            let blocked = match local.zip(mode) {
                Some((id, _)) if !link.copies(id) => {
                    run.ledger.has(Section::OwnConfigs, name).then(|| namesake_note(name))
                }
                Some((id, mode)) if layout.why_gone(name, mode.source_id).is_some() => {
                    let has_expired = expires(&machine, id);
                    self.expired.extend(has_expired.then_some(id));
                    (!has_expired).then(|| format!("topic {name} was deleted and created again at the source, and its old copy is in the way"))
                }
                None if topic.is_internal || is_promoted || !filter.is_match(name) => None,
                None if name == AUDIT_TOPIC || TopicName::new(name).is_err() => {
                    run.about(Kind::Partitions).of_topic(name).note(format_args!(
                        "topic {name} is not copied, because Tidelog does not allow that name"
                    ));
                    None
                }
                None if temporary.contains(name) => {
                    run.about(Kind::Partitions)
                        .note("exclusive and auto-delete queues are not copied");
                    None
                }
                None if local.is_some() => {
                    local.filter(|id| !self.is_copy_of(name, *id)).map(|_| namesake_note(name))
                }
                _ => {
                    let partitions = topic.partitions.len() as u32;
                    self.planned.push(Planned::new(name, partitions, topic.topic_id.0, local));
                    None
                }
            };
            self.blocked.extend(blocked.map(|reason| (name.clone(), reason)));
        }
    }

    /// Goes through the topics that only this cluster has.
    fn add_own_topics(
        &mut self,
        run: &Run<'_>,
        layout: &Layout,
        filter: &TopicFilter,
        exported: &ExportToMirrorResponse,
    ) {
        let machine = run.link.cluster.machine();
        let own =
            machine.live_topics().filter(|own| !layout.topics.contains_key(own.name.as_str()));
        for topic in own {
            let name = topic.name.as_str();
            let scope = run.about(Kind::Partitions).of_topic(name);
            if !run.link.copies(topic.id) {
                let is_system = topic.id.is_internal() || name == AUDIT_TOPIC;
                if run.has_rejoined() && filter.is_match(name) && !is_system {
                    scope.note(format_args!("topic {name} exists only here"));
                }
            } else if expires(&machine, topic.id)
                && exported.queues.iter().all(|queue| queue.topic != name)
            {
                self.expired.push(topic.id);
            } else {
                scope.note(format_args!("topic {name} was deleted at the source, or is hidden from the mirror: its copy and its queues stay until you delete the topic here"));
            }
        }
    }
}

/// The reason for a topic whose name is taken. A rejoin looks for this text in the other cluster's status.
pub(crate) fn namesake_note(topic: &str) -> String {
    format!("topic {topic} is not copied, because it already exists here")
}

/// Whether a copy belongs to a queue that its source deletes when it is unused.
fn expires(machine: &Machine, copy: TopicId) -> bool {
    let mut queues = machine.queues().on_topic(copy);
    queues.any(|queue| queue.owns_topic && queue.settings.expires_ms.is_some())
        && machine.check_deletable(copy).is_ok()
}

/// A source topic that the mirror copies.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) name: String,
    pub(crate) partitions: u32,
    pub(super) source_id: u128,
    /// Its copy, if that exists.
    pub(super) local: Option<TopicId>,
    /// The configs that differ here.
    pub(super) configs: Vec<(String, String)>,
}

impl Planned {
    pub(super) fn new(
        name: &str,
        partitions: u32,
        source_id: u128,
        local: Option<TopicId>,
    ) -> Self {
        Self { name: name.to_owned(), partitions, source_id, local, configs: Vec::new() }
    }
}

//! Finds out what the promoted cluster has for each topic of a cluster that rejoins it.

use std::collections::BTreeMap;

use tidelog_core::Error;
use tidelog_metadata::MirrorSettings;
use tidelog_proto::v1::{self, MirrorTopic, RejoinMirrorRequest};
use tidelog_state::partition::WriteMode;
use tidelog_types::{AUDIT_TOPIC, TopicId, Tree};

use super::settings_from_proto;
use crate::link::{Link, find};
use crate::source::{Layout, failed};
use crate::status::{PROMOTED, PROMOTING, READ_ONLY};
use crate::sync::pattern;
use crate::sync::selection::{TopicFilter, namesake_note};

#[derive(Debug, Default)]
pub(super) struct Pairing<'a> {
    /// The source's mirrors that have promoted topics of this cluster.
    pub(super) mirrors: Vec<&'a v1::Mirror>,
    /// The local topics to rejoin, each with its promoted copy. `None` if another topic has its name there.
    pub(super) topics: BTreeMap<TopicId, Option<&'a MirrorTopic>>,
    /// What else stays as it is, and why.
    pub(super) left_behind: Vec<String>,
}

impl<'a> Pairing<'a> {
    pub(super) fn find(
        link: &Link,
        layout: &Layout,
        all: &'a [v1::Mirror],
        request: &RejoinMirrorRequest,
    ) -> Result<Self, Error> {
        let machine = link.cluster.machine();
        let local_id = |copy: &MirrorTopic| {
            Some(machine.topic_by_name(&copy.name)?.id)
                .filter(|id| id.to_string() == copy.source_topic_id)
        };
        let is_promoted =
            |copy: &MirrorTopic| [PROMOTED, PROMOTING, READ_ONLY].contains(&&*copy.state);
        let own_ids = Vec::from_iter(
            machine
                .cluster()
                .into_iter()
                .chain(machine.tiering().restored_from())
                .map(|id| id.to_string()),
        );
        let is_relevant = |mirror: &&v1::Mirror| {
            (mirror.state == "finished" || mirror.topics.iter().any(is_promoted))
                && (own_ids.contains(&mirror.source_cluster_id)
                    || mirror.topics.iter().any(|copy| local_id(copy).is_some()))
        };
        let mut pairing =
            Self { mirrors: all.iter().filter(is_relevant).collect(), ..Self::default() };
        let copies = BTreeMap::from_items(
            all.iter().flat_map(|mirror| &mirror.topics).map(|copy| (copy.name.as_str(), copy)),
        );
        let patterns = pairing
            .mirrors
            .iter()
            .map(|mirror| {
                TopicFilter::new(&settings_from_proto(mirror.settings.clone().unwrap_or_default()))
            })
            .collect::<Result<Vec<_>, _>>()?;
        for topic in machine
            .live_topics()
            .filter(|topic| !topic.id.is_internal() && topic.name.as_str() != AUDIT_TOPIC)
        {
            let name = topic.name.as_str();
            let copy = copies.get(name).copied();
            let is_same = copy.and_then(local_id).is_some();
            let is_named = request.topics.iter().any(|named| named == name);
            let is_covered = is_same || patterns.iter().any(|pattern| pattern.is_match(name));
            let mode = machine.mirrors().mode(topic.id).cloned().unwrap_or_default();
            if !is_covered
                || !is_named && !request.topics.is_empty()
                || mode.mode == WriteMode::Mirror && !is_same
            {
                continue;
            }
            let reason = match (layout.topics.get(name), copy) {
                (None, _) => "the source has deleted it, or never copied it",
                (_, Some(copy)) if !is_promoted(copy) => "the source has not promoted its copy",
                (Some(theirs), _)
                    if mode.mode == WriteMode::Writable
                        && mode.source_id == theirs.topic_id.0
                        && copy.is_none_or(|copy| copy.state == READ_ONLY) =>
                {
                    "it was promoted here, and the source has no writable copy of it"
                }
                (_, None) if !is_named && pairing.was_never_mirrored(name) => {
                    "the source has always had its own topic of that name"
                }
                _ => {
                    pairing.topics.insert(topic.id, copy.filter(|_| is_same));
                    continue;
                }
            };
            pairing.left_behind.push(format!("topic {name} does not rejoin: {reason}"));
        }
        pairing.check(link, request).map(|()| pairing)
    }

    /// The settings with which this cluster follows. Once it follows everything, they are those of the mirror
    /// that copied it. Before that, a new mirror leaves out schemas, users and ACLs: the promoted cluster may
    /// still copy them from here, and could undo a deletion.
    pub(super) fn settings(
        &mut self,
        link: &Link,
        request: &RejoinMirrorRequest,
    ) -> Result<MirrorSettings, Error> {
        let mut settings = link.settings.clone();
        let machine = link.cluster.machine();
        let names = Vec::from_iter(
            self.topics.keys().filter_map(|id| Some(machine.topic(*id)?.name.as_str())),
        );
        let has_topic =
            |mirror: &&&v1::Mirror| mirror.topics.iter().any(|copy| names.contains(&&*copy.name));
        if let Some(mirror) = self.mirrors.iter().find(has_topic).or(self.mirrors.first()) {
            let theirs = settings_from_proto(mirror.settings.clone().unwrap_or_default());
            // The standby's retention was chosen for the standby.
            settings.has_own_retention |= theirs.has_own_retention;
            if settings.topics.is_empty() {
                settings.groups.clone_from(&theirs.groups);
            }
            if mirror.state == "finished" && request.topics.is_empty() {
                let is_running = find(&machine, &link.name).is_ok_and(|own| !own.is_finished);
                inherit(&mut settings, theirs, is_running);
            } else if settings.topics.is_empty() {
                self.left_behind.push(format!(
                    "mirror {0} copies only these topics, and no schemas, users or ACLs: run `tidelog mirror rejoin {0} --all` once the source has promoted all topics",
                    link.name
                ));
            }
        }
        let excluded = pattern("excluded topics", &settings.excluded_topics)?;
        // A copy that is older than the exclusion could not be created again.
        if names.iter().any(|name| excluded.is_match(name)) {
            self.left_behind.push(format!(
                "mirror {} excludes no topics, because it follows one that matches {:.200}",
                link.name, settings.excluded_topics
            ));
            settings.excluded_topics.clear();
        }
        let pattern = pattern("topics", &settings.topics)?;
        let mut alternatives = Vec::from_iter(
            names.into_iter().filter(|name| !pattern.is_match(name)).map(regex_lite::escape),
        );
        alternatives.extend(Some(settings.topics).filter(|topics| !topics.is_empty()));
        settings.topics = alternatives.join("|");
        Ok(settings)
    }

    fn was_never_mirrored(&self, topic: &str) -> bool {
        let note = namesake_note(topic);
        self.mirrors
            .iter()
            .flat_map(|mirror| &mirror.left_out)
            .any(|omission| omission.description == note)
    }

    /// Fails unless the request has anything to do, or has done it.
    fn check(&self, link: &Link, request: &RejoinMirrorRequest) -> Result<(), Error> {
        let machine = link.cluster.machine();
        let is_found = |name: &&String| {
            machine
                .topic_by_name(name)
                .is_some_and(|topic| self.topics.contains_key(&topic.id) || link.copies(topic.id))
        };
        let is_following = !machine.mirrors().unpromoted(&link.name).is_empty();
        let what = match request.topics.iter().find(|name| !is_found(name)) {
            Some(name) => format!("topic {name}"),
            None if self.mirrors.is_empty() || self.topics.is_empty() && !is_following => {
                "any topic of this cluster".to_owned()
            }
            None => return Ok(()),
        };
        let reasons =
            String::from_iter(self.left_behind.iter().map(|reason| format!("; {reason}")));
        Err(failed(format!(
            "no mirror of the source has a promoted, writable copy of {what}{reasons}; run this on the cluster that the clients have left, and if the other one has deleted its mirror, make the topics here read-only and create a mirror"
        )))
    }
}

/// Makes a mirror copy all that `theirs` did. A running one also keeps what it copies now.
fn inherit(own: &mut MirrorSettings, theirs: MirrorSettings, is_running: bool) {
    if !is_running {
        own.excluded_topics = theirs.excluded_topics;
    }
    for (own, theirs) in [(&mut own.topics, theirs.topics), (&mut own.groups, theirs.groups)] {
        let is_included = *own == theirs
            || theirs.is_empty()
            || own.starts_with(&format!("{theirs}|"))
            || own.ends_with(&format!("|{theirs}"));
        if !is_running || own.is_empty() {
            *own = theirs;
        } else if !is_included {
            *own = format!("{theirs}|{own}");
        }
    }
    own.copies_schemas |= theirs.copies_schemas;
    own.copies_users |= theirs.copies_users;
    own.copies_acls |= theirs.copies_acls;
}

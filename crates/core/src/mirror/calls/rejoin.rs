//! `RejoinMirror`: turns a former source's topics into mirrors of their promoted copies. It deletes nothing.
//!
//! `pairing` finds the copies, `divergence` judges each topic, and `inheritance` starts the mirror.

use std::collections::BTreeMap;

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tidelog_proto::v1::{self, RejoinMirrorRequest, RejoinMirrorResponse, RejoinedTopic};
use tidelog_state::metadata::{Command, ConfigScope, MirrorChange, MirrorSettings, Section};
use tidelog_types::TopicId;
use tidelog_types::inventory::{Kind, Path};
use tracing::info;

use super::create::check_settings;
use super::divergence::{Pair, unrelated};
use super::inheritance::Inheritance;
use super::pairing::Pairing;
use super::{audit, begin};
use crate::mirror::ledger::{self, Entries};
use crate::mirror::link::{Link, find, propose};
use crate::mirror::source::{Layout, failed};
use crate::mirror::status::{self, PROMOTING};
use crate::mirror::sync::configs::{self, Resource, is_retention};
use crate::mirror::sync::topics::own_records_note;
use crate::{Error, Session};

const CONCURRENCY: usize = 8;

/// What a rejoin is about to do.
#[derive(Debug, Default)]
struct Plan {
    settings: MirrorSettings,
    adopted: Vec<(TopicId, u128)>,
    entries: BTreeMap<Section, Entries>,
    response: RejoinMirrorResponse,
}

pub(crate) async fn rejoin(
    session: &Session,
    request: RejoinMirrorRequest,
) -> Result<RejoinMirrorResponse, Error> {
    let cluster = begin(session, &request.name).await?;
    let rejoin = async {
        let known = find(&cluster.machine(), &request.name).cloned().unwrap_or_default();
        let mut link = Link::with_settings(&session.core, &request.name, known.settings).await?;
        if known.is_finished {
            // A restore may have given the other cluster a new id. Its mirrors show whether it is the right one.
            link.settings.source_cluster.clear();
        }
        let layout = link.layout(None).await?;
        link.settings.source_cluster.clone_from(&layout.cluster_id);
        link.export(Default::default()).await?;
        let mirrors =
            link.source.native()?.call(&v1::DescribeMirrorsRequest::default()).await?.mirrors;
        let mut pairing = Pairing::find(&link, &layout, &mirrors, &request)?;
        let settings = pairing.settings(&link, &request)?;
        check_settings(session, &settings)?;
        follow(&link, &layout, pairing, settings, request.validate_only).boxed().await
    };
    session
        .audited(
            audit("RejoinMirror", &request.name, &request.topics, request.validate_only),
            rejoin,
        )
        .await
}

async fn follow(
    link: &Link,
    layout: &Layout,
    pairing: Pairing<'_>,
    settings: MirrorSettings,
    validate_only: bool,
) -> Result<RejoinMirrorResponse, Error> {
    let Link { core, cluster, .. } = link;
    let waiting = |waiting_for| Ok(RejoinMirrorResponse { waiting_for, ..Default::default() });
    let is_offline =
        |topic: &v1::MirrorTopic| topic.partitions.iter().any(|partition| partition.log.is_none());
    if let Some(copy) =
        pairing.topics.values().flatten().find(|copy| copy.state == PROMOTING || is_offline(copy))
    {
        return waiting(
            failed(format!("the source's topic {} is not available: {}", copy.name, copy.problem))
                .message,
        );
    }
    let inheritance = Inheritance::read(link, &settings, &pairing.mirrors).await?;
    let ids = Vec::from_iter(pairing.topics.keys().copied());
    if !validate_only {
        let topics = ids.iter().copied().filter(|id| !link.copies(*id)).collect();
        propose(cluster, &Command::SetReadOnly { topics, is_read_only: true }).await?;
    }
    let (locals, waiting_for) = status::settle(core, cluster, &ids).await;
    if !waiting_for.is_empty() {
        return waiting(waiting_for);
    }
    let mut plan = Plan { settings, ..Plan::default() };
    plan.judge(link, layout, &pairing, &locals).await?;
    plan.response.warnings.extend([pairing.left_behind, inheritance.warnings(link)].concat());
    if !validate_only {
        inheritance.start_mirror(link, plan.settings).await?;
        for (section, entries) in plan.entries {
            link.record(section, entries).await?;
        }
        link.change(MirrorChange::Adopt(plan.adopted)).await?;
        for RejoinedTopic { name: topic, uncopied, .. } in
            plan.response.topics.iter().filter(|topic| topic.refusal.is_empty())
        {
            info!(mirror = link.name, topic, ?uncopied, "a topic follows its promoted copy");
        }
    }
    Ok(plan.response)
}

impl Plan {
    async fn judge(
        &mut self,
        link: &Link,
        layout: &Layout,
        pairing: &Pairing<'_>,
        locals: &[v1::MirrorTopic],
    ) -> Result<(), Error> {
        let names = locals.iter().map(|local| local.name.clone()).collect();
        let described = configs::describe(link, layout, Resource::Topic, names).await?;
        let mut steps = Vec::new();
        for local in locals {
            let id = local.topic_id.parse().map_err(failed)?;
            let configs = described.get(&local.name).map_or(&[][..], |result| &result.configs);
            let pair = pairing.topics[&id].map(|copy| Pair { id, local, copy, configs });
            steps.push(async move {
                let verdict = match pair {
                    Some(pair) => pair.judge(link).await?,
                    None => unrelated(local, "the source's topic of this name was created or restored there, and is not a copy of this one".to_owned()),
                };
                Ok::<_, Error>((id, pair, verdict))
            }.boxed());
        }
        let verdicts: Vec<_> = stream::iter(steps).buffered(CONCURRENCY).try_collect().await?;
        for (id, pair, verdict) in verdicts {
            match pair.filter(|_| verdict.refusal.is_empty()) {
                Some(_) if link.copies(id) => {}
                Some(pair) => self.adopt(link, pair, &verdict)?,
                None => self.keep_configs(link, id, &verdict.name),
            }
            self.response.topics.push(verdict);
        }
        Ok(())
    }

    fn adopt(&mut self, link: &Link, pair: Pair<'_>, verdict: &RejoinedTopic) -> Result<(), Error> {
        let name = &verdict.name;
        self.adopted.push((pair.id, pair.copy.topic_id.parse::<TopicId>().map_err(failed)?.0));
        self.set(Section::Rejoined, pair.id, &link.core.now().0);
        if verdict.uncopied.iter().any(|range| range.start < range.end) {
            for queue in link.cluster.machine().queues().on_topic(pair.id) {
                self.response.warnings.push(format!("queue {} takes the source's progress, which can skip the records that were never copied: send them again", queue.name));
            }
        }
        if pair.lacks_history() {
            self.response.warnings.push(format!("topic {name} lacks old records that were deleted only here: delete the topic here to copy them again"));
        }
        let Some(ends) = pair.own_records() else { return Ok(()) };
        if ledger::is_replicated(&link.cluster) {
            self.set(Section::OwnRecords, pair.id, &ends);
            self.response.warnings.push(own_records_note(&link.name, name));
        } else {
            self.settings.has_own_retention = true;
            self.response.warnings.push(format!("topic {name} has records that only this cluster has, so the mirror gets --own-retention"));
        }
        Ok(())
    }

    /// Saves this site's settings of a refused topic for its new copy.
    fn keep_configs(&mut self, link: &Link, id: TopicId, topic: &str) {
        let configs =
            link.cluster.machine().scoped_configs(ConfigScope::Topic(id)).unwrap_or_default();
        let own = BTreeMap::from_iter(configs.into_iter().filter_map(|config| {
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
        self.set(Section::Rejoined, id, &link.core.now().0);
        self.set(Section::OwnConfigs, topic, &own);
        if !ledger::is_replicated(&link.cluster) && !own.is_empty() {
            self.response
                .warnings
                .push(format!("a new copy of topic {topic} can lack these configs: {own:?}"));
        }
    }

    fn set(&mut self, section: Section, key: impl ToString, value: &impl serde::Serialize) {
        self.entries
            .entry(section)
            .or_default()
            .push((key.to_string(), Some(ledger::to_json(value))));
    }
}

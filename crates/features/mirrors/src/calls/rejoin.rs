//! `RejoinMirror`: turns a former source's topics into mirrors of their promoted copies. It deletes nothing.
//!
//! `pairing` finds the copies, `divergence` judges each topic, `inheritance` starts the mirror, and `adoption`
//! adds the topics to it.

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tidelog_core::{Error, Session};
use tidelog_metadata::MirrorSettings;
use tidelog_proto::v1::{self, RejoinMirrorRequest, RejoinMirrorResponse};

use super::adoption::Adoption;
use super::create::check_settings;
use super::divergence::{Pair, unrelated};
use super::inheritance::Inheritance;
use super::pairing::Pairing;
use super::source_side::freezing;
use super::{audit, begin};
use crate::ledger::propose;
use crate::link::{Link, find};
use crate::source::{Layout, failed};
use crate::status::{self, PROMOTING};
use crate::sync::configs::{self, Resource};

/// How many topics are compared at once.
pub(super) const CONCURRENCY: usize = 8;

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
        propose(cluster, &freezing(topics, &layout.cluster_id)).await?;
    }
    let (locals, waiting_for) = status::settle(core, cluster, &ids).await;
    if !waiting_for.is_empty() {
        return waiting(waiting_for);
    }
    let mut adoption = Adoption::new(settings);
    judge(link, layout, &pairing, &locals, &mut adoption).await?;
    adoption.warnings.extend([pairing.left_behind, inheritance.warnings(link)].concat());
    if !validate_only {
        inheritance.start_mirror(link, adoption.settings.clone()).await?;
        adoption.commit(link).await?;
    }
    let Adoption { topics, warnings, .. } = adoption;
    Ok(RejoinMirrorResponse { topics, warnings, ..Default::default() })
}

async fn judge(
    link: &Link,
    layout: &Layout,
    pairing: &Pairing<'_>,
    locals: &[v1::MirrorTopic],
    adoption: &mut Adoption,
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
        if pair.is_some() && link.copies(id) {
            adoption.topics.push(verdict.topic);
        } else {
            adoption.mark_rejoined(link, id);
            adoption.add(link, id, pair, verdict)?;
        }
    }
    Ok(())
}

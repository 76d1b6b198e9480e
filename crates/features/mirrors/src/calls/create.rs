//! `CreateMirror`: reads everything that the mirror would copy, so that a mistake fails at once.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use tidelog_core::auth::Operation;
use tidelog_core::config::AuthorizationMode;
use tidelog_core::request::at_most;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::{MirrorChange, MirrorSettings};
use tidelog_proto::v1::{CreateMirrorRequest, CreateMirrorResponse, RejoinedTopic};
use tidelog_types::inventory::Kind;
use tidelog_types::{ErrorCode, Tree, plural};
use tracing::info;

use super::adoption::Adoption;
use super::existing::Existing;
use super::{begin, behavior, names, replacement, settings_from_proto};
use crate::link::Link;
use crate::omissions::Omission;
use crate::source::{Layout, Registry, Source, failed};
use crate::sync::selection::Selection;
use crate::sync::{
    Pass, Run, Step, acls, failure, pattern, security, source_groups, subjects, topics,
};

const PATTERN_BYTES_MAX: usize = 16 << 10;

pub(crate) async fn create(
    session: &Session,
    request: CreateMirrorRequest,
) -> Result<CreateMirrorResponse, Error> {
    let name = &request.name;
    let cluster = begin(session, name).await?;
    let wire = request.settings.clone().unwrap_or_default();
    let audit = (!request.validate_only)
        .then(|| Change::new("CreateMirror", "Mirror", name, format_args!("{wire:?}")));
    let wants_schemas = wire.schemas;
    let mut settings = settings_from_proto(wire);
    if settings.groups.is_empty() {
        ".*".clone_into(&mut settings.groups);
    }
    check_settings(session, &settings)?;
    let create = async {
        settings.copies_schemas = match wants_schemas {
            Some(wanted) => wanted,
            None => Source::load(&session.core, name, None).boxed().await?.has_registry(),
        };
        let existing = cluster.machine().mirrors().all().get(name).cloned();
        if let Some(existing) = existing {
            settings.source_cluster.clone_from(&existing.settings.source_cluster);
            if !request.replace && (existing.settings != settings || !existing.promoted.is_empty())
            {
                let message =
                    format!("mirror {name} already exists: use --replace to change what it copies");
                return Err(Error::new(ErrorCode::DuplicateResource, message));
            }
        }
        let is_source_restored = request.replace && is_restored(session, name, &settings).await;
        if is_source_restored {
            settings.source_cluster.clear();
        }
        let mut link = Link::with_settings(&session.core, name, settings).await?;
        let layout = link.layout(None).await?;
        link.settings.source_cluster.clone_from(&layout.cluster_id);
        start(&link, &layout, &request, is_source_restored).boxed().await
    };
    session.audited(audit, create).await
}

/// Whether the source's file now leads to a cluster that was restored from the mirror's source.
async fn is_restored(session: &Session, name: &str, settings: &MirrorSettings) -> bool {
    let export = async {
        let link = Link::with_settings(&session.core, name, MirrorSettings::default()).await?;
        link.export(Default::default()).await
    };
    // The preview reports a source that cannot be reached.
    export.boxed().await.is_ok_and(|source| source.restored_from.contains(&settings.source_cluster))
}

async fn start(
    link: &Link,
    layout: &Layout,
    request: &CreateMirrorRequest,
    is_source_restored: bool,
) -> Result<CreateMirrorResponse, Error> {
    let run = Run::new(link, Step::Topics, Pass::Compare);
    let selection = topics::plan(&run, layout).await?;
    let mut response = preview(&run, layout, &selection, request.validate_only).await?;
    let mut existing = Existing::find(link, layout, &selection, is_source_restored)?;
    let promoted = if request.recopy { Vec::new() } else { std::mem::take(&mut existing.promoted) };
    let promoted = names(&link.cluster.machine(), &promoted);
    let mut adoption = existing.judge(link, layout).await?;
    let mut kept = Vec::new();
    if !request.recopy && !is_source_restored {
        kept = existing.keep_refused_copies(link, &adoption);
    }
    if !kept.is_empty() {
        adoption = existing.judge(link, layout).await?;
    }
    response.notes.extend(replacement::notes(link, &selection, &kept)?);
    if !request.validate_only {
        let copied = copied_topics(&selection, &adoption, request.recopy);
        if kept.is_empty() {
            refuse_empty(&copied, &selection, &adoption, &promoted)?;
        }
        if existing.freeze(link).await? {
            adoption = existing.judge(link, layout).await?;
        }
        link.change(MirrorChange::Put(adoption.settings.clone())).await?;
        adoption.commit(link).await?;
        info!(mirror = link.name, source = layout.cluster_id, "created a mirror");
    }
    response.topics = copied_topics(&selection, &adoption, request.recopy);
    let partitions = response.topics.iter().map(|name| layout.topics[name].partitions.len() as u32);
    response.partitions = partitions.sum();
    let judged = BTreeSet::from_items(adoption.topics.iter().map(|topic| topic.name.as_str()));
    let is_judged = |omission: &Omission| {
        omission.topic_left_behind().is_some_and(|name| judged.contains(name))
    };
    let notes = run.found().into_iter().filter(|omission| !is_judged(omission));
    response.notes.splice(..0, notes.map(|omission| omission.text()));
    response.notes.extend(promoted.first().map(|first| promoted_note(first, promoted.len())));
    response.notes.extend(adoption.warnings);
    response.existing = adoption.topics;
    Ok(response)
}

/// The names of the topics that the mirror will copy, in order.
fn copied_topics(selection: &Selection, adoption: &Adoption, recopies: bool) -> Vec<String> {
    let mut names = BTreeSet::from_items(selection.planned.iter().map(|topic| &topic.name));
    for topic in &adoption.topics {
        if recopies || topic.refusal.is_empty() {
            names.insert(&topic.name);
        } else {
            names.remove(&topic.name);
        }
    }
    names.into_iter().cloned().collect()
}

/// Fails if topics of this cluster keep the mirror from copying any.
fn refuse_empty(
    copied: &[String],
    selection: &Selection,
    adoption: &Adoption,
    promoted: &[String],
) -> Result<(), Error> {
    let refused = adoption.topics.first().map(|RejoinedTopic { name, refusal, .. }| {
        format!("topic {name} has diverged, because {refusal}: pass --recopy to copy it again")
    });
    let promoted = promoted.first().map(|first| promoted_note(first, promoted.len()));
    let blocked =
        selection.blocked.values().next().map(|reason| format!("{reason}: delete it here"));
    let Some(reason) = refused.or(promoted).or(blocked).filter(|_| copied.is_empty()) else {
        return Ok(());
    };
    Err(Error::new(ErrorCode::ConditionFailed, format!("the mirror would copy no topic; {reason}")))
}

fn promoted_note(first: &str, count: usize) -> String {
    format!(
        "this cluster has promoted {} such as {first}: if that was a test, pass --recopy to copy them again",
        plural(count as u64, "topic")
    )
}

pub(super) fn check_settings(session: &Session, settings: &MirrorSettings) -> Result<(), Error> {
    if settings.copies_acls || settings.copies_users {
        session.authorize_strictly(Operation::Alter)?;
        if session.core.authorization() == AuthorizationMode::Off {
            let message = "cannot copy ACLs or users while security.authorization is off: set it to warn or enforce first";
            return Err(Error::new(ErrorCode::SecurityDisabled, message));
        }
    }
    if settings.topics.is_empty() {
        return Err(invalid("the pattern for topics is empty: use .* for all topics"));
    }
    for (what, text) in [
        ("topics", &settings.topics),
        ("excluded topics", &settings.excluded_topics),
        ("groups", &settings.groups),
    ] {
        at_most(text.len(), PATTERN_BYTES_MAX, "bytes in a pattern")?;
        pattern(what, text)?;
    }
    Ok(())
}

/// Reads everything but the topics.
async fn preview(
    run: &Run<'_>,
    layout: &Layout,
    selection: &Selection,
    is_dry_run: bool,
) -> Result<CreateMirrorResponse, Error> {
    let link = run.link;
    let mut preview =
        CreateMirrorResponse { source_cluster_id: layout.cluster_id.clone(), ..Default::default() };
    // This also tries the address of every broker.
    let groups = source_groups::list(run, Kind::GroupOffsets, layout).await;
    let pattern = pattern("groups", &link.settings.groups)?;
    preview.groups = groups.into_keys().filter(|id| pattern.is_match(id)).collect();
    if link.settings.copies_schemas {
        let mut registry = Registry::of(&link.core, &link.source).await?;
        preview.subjects = subjects::list(run, &mut registry).await?.len() as u32;
    }
    let acls =
        if link.settings.copies_acls { acls::read(run, layout).await? } else { BTreeSet::new() };
    let copied = security::users(link).await?.unwrap_or_default();
    let machine = link.cluster.machine();
    let named =
        BTreeSet::from_items(acls.iter().filter_map(|acl| acl.principal.strip_prefix("User:")));
    let is_missing =
        |name: &&str| *name != "*" && machine.security().user(name).or(copied.user(name)).is_none();
    preview.users_to_create = named.into_iter().filter(is_missing).map(str::to_owned).collect();
    preview.acls = acls.len() as u32;
    if let Some(problem) = failure(&run.found(), &[]) {
        return Err(failed(problem));
    }
    if is_dry_run && !link.is_native() {
        let topics = Vec::from_iter(selection.planned.iter().map(|topic| topic.name.clone()));
        preview.notes = Box::pin(behavior::notes(link, layout, &topics)).await?;
    }
    Ok(preview)
}

//! `CreateMirror`: reads everything that the mirror would copy, so that a mistake fails at once.

use std::collections::BTreeSet;

use tidelog_proto::v1::{CreateMirrorRequest, CreateMirrorResponse};
use tidelog_state::metadata::{MirrorChange, MirrorSettings};
use tidelog_types::ErrorCode;
use tidelog_types::inventory::Kind;
use tracing::info;

use super::{begin, behavior, settings_from_proto};
use crate::auth::Operation;
use crate::config::AuthorizationMode;
use crate::mirror::link::Link;
use crate::mirror::omissions::Omission;
use crate::mirror::source::{Registry, failed};
use crate::mirror::sync::{
    Pass, Run, Step, acls, failure, pattern, security, source_groups, subjects, topics,
};
use crate::request::at_most;
use crate::security::audit::changes::Change;
use crate::{Error, Session, invalid};

const PATTERN_BYTES_MAX: usize = 16 << 10;

pub(crate) async fn create(
    session: &Session,
    request: CreateMirrorRequest,
) -> Result<CreateMirrorResponse, Error> {
    let name = &request.name;
    let cluster = begin(session, name).await?;
    let wire = request.settings.unwrap_or_default();
    let audit = (!request.validate_only)
        .then(|| Change::new("CreateMirror", "Mirror", name, format_args!("{wire:?}")));
    let mut settings = settings_from_proto(wire);
    check_settings(session, &settings)?;
    let create = async {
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
        let link = Link::with_settings(&session.core, name, settings.clone()).await?;
        let preview = preview(&link, request.validate_only).await?;
        if !request.validate_only {
            settings.source_cluster.clone_from(&preview.source_cluster_id);
            link.change(MirrorChange::Put(settings)).await?;
            info!(mirror = name, source = preview.source_cluster_id, "created a mirror");
        }
        Ok(preview)
    };
    session.audited(audit, create).await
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
    for (what, text) in [("topics", &settings.topics), ("groups", &settings.groups)] {
        at_most(text.len(), PATTERN_BYTES_MAX, "bytes in a pattern")?;
        pattern(what, text)?;
    }
    Ok(())
}

async fn preview(link: &Link, is_dry_run: bool) -> Result<CreateMirrorResponse, Error> {
    let layout = link.layout(None).await?;
    let run = Run::new(link, Step::Topics, Pass::Compare);
    let mut preview =
        CreateMirrorResponse { source_cluster_id: layout.cluster_id.clone(), ..Default::default() };
    for topic in topics::plan(&run, &layout).await? {
        preview.partitions += topic.partitions;
        preview.topics.push(topic.name);
    }
    preview.topics.sort();
    // This also tries the address of every broker.
    let groups = source_groups::list(&run, Kind::GroupOffsets, &layout).await;
    let pattern = pattern("groups", &link.settings.groups)?;
    preview.groups = groups.into_keys().filter(|id| pattern.is_match(id)).collect();
    if link.settings.copies_schemas {
        let mut registry = Registry::of(&link.core, &link.source).await?;
        preview.subjects = subjects::list(&run, &mut registry).await?.len() as u32;
    }
    let acls =
        if link.settings.copies_acls { acls::read(&run, &layout).await? } else { BTreeSet::new() };
    let copied = security::users(link).await?.unwrap_or_default();
    let machine = link.cluster.machine();
    let named =
        BTreeSet::from_iter(acls.iter().filter_map(|acl| acl.principal.strip_prefix("User:")));
    let is_missing =
        |name: &&str| *name != "*" && machine.security().user(name).or(copied.user(name)).is_none();
    preview.users_to_create = named.into_iter().filter(is_missing).map(str::to_owned).collect();
    preview.acls = acls.len() as u32;
    let found = run.found();
    if let Some(problem) = failure(&found, &[]) {
        return Err(failed(problem));
    }
    preview.notes = found.iter().map(Omission::text).collect();
    if is_dry_run && !link.is_native() {
        preview.notes.extend(Box::pin(behavior::notes(link, &layout, &preview.topics)).await?);
    }
    Ok(preview)
}

//! The calls of `MirrorService`. `mirror.proto` documents them.

mod adoption;
mod behavior;
mod comparison;
mod create;
mod divergence;
mod existing;
mod failover;
mod gap_crossing;
mod inheritance;
mod pairing;
mod promote;
mod readiness;
mod rejoin;
mod replacement;
mod report;
mod source_side;
mod verify;

use std::sync::Arc;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::topics::changes::find_topic;
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::{Machine, MirrorChange, MirrorSettings};
use tidelog_proto::v1::{self, MirrorAction};
use tidelog_types::TopicId;
use tracing::info;

pub(crate) use self::create::create;
pub(crate) use self::promote::promote;
pub(crate) use self::rejoin::rejoin;
pub(crate) use self::source_side::{export, set_topic_mode};
pub(crate) use self::verify::verify;
use crate::link::find;
use crate::{omissions, status};

const NAME_BYTES_MAX: usize = 64;

pub(crate) async fn describe(
    session: &Session,
    request: v1::DescribeMirrorsRequest,
) -> Result<v1::DescribeMirrorsResponse, Error> {
    session.authorize(Operation::Describe, Resource::Cluster)?;
    let cluster = session.core.cluster()?;
    // An operator needs the status most while the cluster is in trouble.
    let refreshed = cluster.refresh().await;
    let machine = cluster.machine();
    if !request.name.is_empty() {
        find(&machine, &request.name).map_err(|error| refreshed.err().unwrap_or(error))?;
    }
    let mut mirrors = Vec::new();
    for (name, mirror) in machine.mirrors().all() {
        if !request.name.is_empty() && request.name != *name {
            continue;
        }
        let mut found =
            status::survey(&session.core, &cluster, name, &select(&machine, name, &[])?).await;
        found.topics.retain(|topic| session.may_describe(Resource::Topic(&topic.name)));
        let state = if mirror.is_finished {
            "finished"
        } else if mirror.is_paused {
            "paused"
        } else {
            "running"
        };
        mirrors.push(v1::Mirror {
            settings: Some(settings_to_proto(&mirror.settings)),
            source_cluster_id: mirror.settings.source_cluster.clone(),
            state: state.to_owned(),
            reports: report::stored(&machine, name),
            ..found
        });
    }
    Ok(v1::DescribeMirrorsResponse { mirrors })
}

pub(crate) async fn change(
    session: &Session,
    request: v1::ChangeMirrorRequest,
) -> Result<v1::ChangeMirrorResponse, Error> {
    let name = &request.name;
    let cluster = begin(session, name).await?;
    let (action, change) = match request.action() {
        MirrorAction::Unspecified if request.accept => {
            return accept(session, &cluster, &request).await;
        }
        _ if request.accept => return Err(invalid("`accept` cannot be combined with an `action`")),
        MirrorAction::Pause => ("PauseMirror", MirrorChange::Pause),
        MirrorAction::Resume => ("ResumeMirror", MirrorChange::Resume),
        MirrorAction::Delete => ("DeleteMirror", MirrorChange::Delete),
        MirrorAction::Unspecified => {
            return Err(invalid(
                "`action` must be pause, resume or delete, unless `accept` is set",
            ));
        }
    };
    let machine = cluster.machine();
    find(&machine, name)?;
    if !request.validate_only {
        session
            .audited(
                [Change::new(action, "Mirror", name, "")],
                crate::ledger::change(&cluster, name, change),
            )
            .await?;
        info!(mirror = name, action, "changed a mirror");
    }
    Ok(v1::ChangeMirrorResponse { topics: names(&machine, &machine.mirrors().unpromoted(name)) })
}

async fn accept(
    session: &Session,
    cluster: &Cluster,
    request: &v1::ChangeMirrorRequest,
) -> Result<v1::ChangeMirrorResponse, Error> {
    let v1::ChangeMirrorRequest { name, items, .. } = request;
    let machine = cluster.machine();
    find(&machine, name)?;
    let audit = check_consent(session, name, items)?;
    if !request.validate_only {
        session.audited(audit, omissions::accept(cluster, name, items)).await?;
        info!(mirror = name, ?items, "accepted what a mirror leaves out");
    }
    Ok(v1::ChangeMirrorResponse { topics: names(&machine, &machine.mirrors().unpromoted(name)) })
}

/// Checks that the caller may accept `items`, and returns the audit events.
fn check_consent(session: &Session, mirror: &str, items: &[String]) -> Result<Vec<Change>, Error> {
    omissions::check_items(items)?;
    // Consent to a missing denial grants access.
    if items.iter().any(|item| item.starts_with("acl:")) && !session.is_broker() {
        session.authorize_strictly(Operation::Alter)?;
    }
    Ok(items
        .iter()
        .map(|item| Change::new("AcceptMirrorOmission", "Mirror", mirror, item))
        .collect())
}

/// Authorizes a call on the mirror `name`, and catches up with the controller.
async fn begin(session: &Session, name: &str) -> Result<Arc<Cluster>, Error> {
    session.authorize(Operation::Alter, Resource::Cluster)?;
    // The name becomes part of a path.
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(invalid(format!(
            "a mirror's name must have 1 to {NAME_BYTES_MAX} letters, digits, hyphens or underscores"
        )));
    }
    let cluster = session.core.cluster()?;
    cluster.refresh().await?;
    Ok(cluster)
}

/// The ids of a mirror's `topics`, or of all its topics if none is named.
fn select(machine: &Machine, mirror: &str, topics: &[String]) -> Result<Vec<TopicId>, Error> {
    find(machine, mirror)?;
    if topics.is_empty() {
        return Ok(machine.mirrors().topics_of(mirror).map(|(id, _)| id).collect());
    }
    let id = |name: &String| {
        let id = find_topic(machine, name)?.id;
        let is_copy = machine.mirrors().mode(id).is_some_and(|mode| mode.mirror == mirror);
        is_copy
            .then_some(id)
            .ok_or_else(|| invalid(format!("topic {name} does not belong to mirror {mirror}")))
    };
    Ok(Vec::from_iter(topics.iter().map(id).collect::<Result<std::collections::BTreeSet<_>, _>>()?))
}

fn names(machine: &Machine, topics: &[TopicId]) -> Vec<String> {
    let mut names: Vec<_> =
        topics.iter().filter_map(|id| Some(machine.topic(*id)?.name.to_string())).collect();
    names.sort();
    names
}

/// The audit event of a call on some of a mirror's topics.
fn audit(
    action: &'static str,
    mirror: &str,
    topics: &[String],
    validate_only: bool,
) -> Option<Change> {
    let detail = if topics.is_empty() {
        "all topics".to_owned()
    } else {
        format!("topics={}", topics.join(","))
    };
    (!validate_only).then(|| Change::new(action, "Mirror", mirror, detail))
}

fn settings_to_proto(settings: &MirrorSettings) -> v1::MirrorSettings {
    v1::MirrorSettings {
        topics: settings.topics.clone(),
        groups: settings.groups.clone(),
        schemas: Some(settings.copies_schemas),
        acls: settings.copies_acls,
        users: settings.copies_users,
        own_retention: settings.has_own_retention,
        excluded_topics: settings.excluded_topics.clone(),
    }
}

fn settings_from_proto(wire: v1::MirrorSettings) -> MirrorSettings {
    MirrorSettings {
        topics: wire.topics,
        excluded_topics: wire.excluded_topics,
        groups: wire.groups,
        copies_schemas: wire.schemas.unwrap_or_default(),
        copies_acls: wire.acls,
        copies_users: wire.users,
        has_own_retention: wire.own_retention,
        ..MirrorSettings::default()
    }
}

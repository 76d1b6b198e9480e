//! The calls that a Tidelog cluster serves as the source of a mirror or of `topic copy`.

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::features::Internals;
use tidelog_core::request::at_most;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::topics::changes::find_topic;
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::{Command, Machine, Topic};
use tidelog_proto::v1;
use tidelog_queues::calls::mirrored::Topology;
use tidelog_state::partition::WriteMode;
use tidelog_types::{ErrorCode, TopicId};
use tracing::info;

use crate::ledger::propose;
use crate::link::find;
use crate::source::one_line;
use crate::{ledger, status};

const CLUSTER_ID_BYTES_MAX: usize = 64;

pub(crate) async fn set_topic_mode(
    session: &Session,
    request: v1::SetTopicModeRequest,
) -> Result<v1::SetTopicModeResponse, Error> {
    let v1::SetTopicModeRequest { topics, read_only, cluster_id, promoted_by } = request;
    at_most(promoted_by.len(), CLUSTER_ID_BYTES_MAX, "bytes in a cluster id")?;
    at_most(topics.len(), tidelog_state::TOPICS_MAX, "topics")?;
    topics
        .iter()
        .try_for_each(|topic| session.authorize(Operation::Alter, Resource::Topic(topic)))?;
    let cluster = session.core.cluster()?;
    if topics.is_empty() {
        return Err(invalid("`topics` is empty"));
    } else if !cluster_id.is_empty() && cluster_id != cluster.id {
        return Err(Error::new(
            ErrorCode::InconsistentClusterId,
            format!("this is cluster {}, not {cluster_id:.64}", cluster.id),
        ));
    }
    let set = async {
        cluster.refresh().await?;
        let machine = cluster.machine();
        let ids = topics
            .iter()
            .map(|name| Ok(find_topic(&machine, name)?.id))
            .collect::<Result<std::collections::BTreeSet<_>, Error>>()?;
        let ids = Vec::from_iter(ids);
        let command = match read_only {
            true => freezing(ids.clone(), &promoted_by),
            false => Command::SetReadOnly { topics: ids.clone(), is_read_only: false },
        };
        propose(&cluster, &command).await.map(|()| ids)
    };
    let changes =
        Vec::from_iter(topics.iter().map(|topic| {
            Change::topic("SetTopicMode", topic, format_args!("read_only={read_only}"))
        }));
    let ids = session.audited(changes, set).await?;
    info!(?topics, read_only, "set the write mode of topics");
    Ok(v1::SetTopicModeResponse {
        waiting_for: status::settle(&session.core, &cluster, &ids).await.1,
    })
}

/// The command that makes topics read-only, for the cluster `promoted_by` unless that is empty.
pub(super) fn freezing(topics: Vec<TopicId>, promoted_by: &str) -> Command {
    if promoted_by.is_empty() {
        return Command::SetReadOnly { topics, is_read_only: true };
    }
    Command::FreezeForPromotion { topics, cluster: one_line(promoted_by) }
}

/// The topics that are not writable.
fn modes(session: &Session, machine: &Machine) -> Vec<v1::ExportedMode> {
    let mode_of = |topic: &Topic| {
        let mode = machine.mirrors().mode(topic.id)?;
        let copy_of = match mode.mode {
            WriteMode::Mirror => TopicId(mode.source_id).to_string(),
            WriteMode::ReadOnly => String::new(),
            _ => return None,
        };
        let promoted_by = mode.promoted_by.clone();
        Some(v1::ExportedMode { topic: topic.name.to_string(), copy_of, promoted_by })
    };
    let modes = machine.live_topics().filter_map(mode_of);
    modes.filter(|mode| session.may_describe(Resource::Topic(&mode.topic))).collect()
}

pub(crate) async fn export(
    session: &Session,
    request: v1::ExportToMirrorRequest,
) -> Result<v1::ExportToMirrorResponse, Error> {
    session.authorize(Operation::Describe, Resource::Cluster)?;
    if request.users || !request.copied_by.is_empty() {
        session.authorize_strictly(Operation::Alter)?;
        if !session.is_private() {
            return Err(invalid("users can be exported only over TLS"));
        }
    }
    if !request.ledger_of.is_empty() {
        session.authorize(Operation::Alter, Resource::Cluster)?;
    }
    let cluster = session.core.cluster()?;
    // With stale tables, the mirror would restore a revoked token.
    cluster.refresh().await?;
    let machine = cluster.machine();
    at_most(request.status_of.len(), tidelog_state::TOPICS_MAX, "topics")?;
    let wanted =
        request.status_of.iter().filter(|name| session.may_describe(Resource::Topic(name)));
    let wanted = Vec::from_iter(wanted.filter_map(|name| Some(machine.topic_by_name(name)?.id)));
    let statuses = match wanted[..] {
        [] => Vec::new(),
        _ => status::survey(&session.core, &cluster, "", &wanted).await.topics,
    };
    let predecessors = machine.tiering().restored_from().into_iter();
    let predecessors = predecessors.chain(machine.tiering().taken_over().iter().copied());
    let queues = machine.queues().all().filter(|queue| queue.owner.is_none()).filter_map(|queue| {
        let topic = machine.topic(queue.topic)?.name.to_string();
        let name = v1::QueueName {
            name: queue.name.name.to_string(),
            namespace: queue.name.namespace.to_string(),
        };
        session.may_describe(Resource::Topic(&topic)).then_some(v1::ExportedQueue {
            queue: Some(name),
            topic,
            is_guest: queue.is_guest,
            id: queue.id.0,
        })
    });
    let temporary_topics = machine
        .queues()
        .all()
        .filter(|queue| queue.owns_topic && (queue.owner.is_some() || queue.settings.auto_delete))
        .filter_map(|queue| Some(machine.topic(queue.topic)?.name.to_string()))
        .filter(|topic| session.may_describe(Resource::Topic(topic)));
    let unversioned_subjects = machine
        .schemas()
        .subjects_after("")
        .filter_map(|(name, subject)| subject.versions.is_empty().then_some(name))
        .filter(|name| session.may_describe(tidelog_registry::resource(name)));
    Ok(v1::ExportToMirrorResponse {
        modes: modes(session, &machine),
        statuses,
        restored_from: predecessors.map(|id| id.to_string()).collect(),
        temporary_topics: temporary_topics.collect(),
        cluster_id: cluster.id.clone(),
        users: if request.users {
            machine.security().encode_without_acls().into()
        } else {
            Default::default()
        },
        queues: queues.collect(),
        topology: if request.topology {
            ledger::to_json(&Topology::of(session, &machine))
        } else {
            String::new()
        },
        unversioned_subjects: unversioned_subjects.map(str::to_owned).collect(),
        last_schema_id: machine.schemas().last_id(),
        ledger: machine.ledger(&request.ledger_of).copies().encode().into(),
        copied: match request.copied_by.as_str() {
            "" => Default::default(),
            name => find(&machine, name)?.copied.encode().into(),
        },
    })
}

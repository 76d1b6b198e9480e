//! The calls that a Tidelog cluster serves as the source of a mirror or of `topic copy`.

use tidelog_proto::v1;
use tidelog_state::metadata::Command;
use tidelog_types::ErrorCode;
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::mirror::link::{find, propose};
use crate::mirror::{ledger, status};
use crate::queues::calls::mirrored::Topology;
use crate::request::at_most;
use crate::security::audit::changes::Change;
use crate::topics::changes::find_topic;
use crate::{Error, Session, invalid};

pub(crate) async fn set_topic_mode(
    session: &Session,
    request: v1::SetTopicModeRequest,
) -> Result<v1::SetTopicModeResponse, Error> {
    let v1::SetTopicModeRequest { topics, read_only, cluster_id } = request;
    at_most(topics.len(), tidelog_state::metadata::TOPICS_MAX, "topics")?;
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
        propose(&cluster, &Command::SetReadOnly { topics: ids.clone(), is_read_only: read_only })
            .await
            .map(|()| ids)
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
        .filter(|name| session.may_describe(crate::schemas::resource(name)));
    Ok(v1::ExportToMirrorResponse {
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

//! Says what a set of changes would destroy. The command line, `apply` and the console show the result, and
//! keep no rules of their own.
//!
//! The changes are applied to a copy of the metadata. `topics`, `queues` and `access` compare the effective
//! values before and after, so it does not matter which change causes a difference. `counts` then asks the
//! partitions' leaders how many records are affected. A change needs consent unless that number is zero.

mod access;
mod counts;
mod queues;
pub(crate) mod topics;

use std::collections::BTreeSet;

use tidelog_proto::v1::{ChangeRisk, ConfigValue, PreviewChangesRequest, PreviewChangesResponse};
use tidelog_metadata::{Command, ConfigChange, ConfigScope, Machine, QUEUES_MAX};
use tidelog_state::TOPICS_MAX;
use tidelog_types::plural;
use tokio::time::Instant;

use self::counts::Count;
use crate::auth::{Operation, Resource};
use crate::cluster::{rejected, unknown_topic};
use crate::queues::QualifiedName;
use crate::request::{at_most, task_failed};
use crate::{Error, Session, limits};

/// A risk whose records are not counted yet.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) risk: ChangeRisk,
    count: Option<Count>,
}

/// The metadata without and with the changes.
#[derive(Clone, Copy)]
pub(crate) struct States<'a> {
    pub(crate) before: &'a Machine,
    pub(crate) after: &'a Machine,
}

pub(crate) async fn changes(
    session: &Session,
    request: PreviewChangesRequest,
) -> Result<PreviewChangesResponse, Error> {
    session.check_login()?;
    at_most(request.topics.len() + request.writable_topics.len(), TOPICS_MAX, "topics")?;
    at_most(request.queues.len(), QUEUES_MAX, "queues")?;
    let cluster = session.core.cluster()?;
    cluster.catch_up(Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await?;
    let caller = session.clone();
    let findings = session.core.env.blocking(move || find(&caller, &cluster.machine(), &request));
    let findings = findings.await.map_err(task_failed)??;
    Ok(PreviewChangesResponse { risks: counts::complete(session, findings).await })
}

fn find(
    session: &Session,
    before: &Machine,
    request: &PreviewChangesRequest,
) -> Result<Vec<Finding>, Error> {
    let mut after = before.clone();
    let mut named = BTreeSet::new();
    for change in &request.topics {
        session.authorize(Operation::Describe, Resource::Topic(&change.topic))?;
        let id =
            before.topic_by_name(&change.topic).ok_or_else(|| unknown_topic(&change.topic))?.id;
        named.insert(id);
        configure(session, &mut after, ConfigScope::Topic(id), &change.configs)?;
    }
    if !request.defaults.is_empty() {
        session.authorize(Operation::DescribeConfigs, Resource::Cluster)?;
        configure(session, &mut after, ConfigScope::Cluster, &request.defaults)?;
    }
    let states = States { before, after: &after };
    let mut findings = Vec::new();
    let mut hidden = 0;
    for topic in before
        .live_topics()
        .filter(|topic| !request.defaults.is_empty() || named.contains(&topic.id))
    {
        let found = topics::compare(states, topic);
        if session.may_describe(Resource::Topic(topic.name.as_str())) {
            findings.extend(found);
        } else {
            hidden += usize::from(!found.is_empty());
        }
    }
    if hidden > 0 {
        let mut finding = Finding::of_cluster(format!(
            "the new defaults put records at risk in {} that you may not describe",
            plural(hidden, "topic")
        ));
        finding.risk.needs_consent = true;
        findings.push(finding);
    }
    for name in &request.writable_topics {
        session.authorize(Operation::Describe, Resource::Topic(name))?;
        findings.extend(topics::resumed_retention(
            &after,
            after.topic_by_name(name).ok_or_else(|| unknown_topic(name))?,
        ));
    }
    findings.extend(queues::compare(session, states, &request.queues, &named)?);
    findings.extend(access::compare(session, before, request)?);
    Ok(findings)
}

fn configure(
    session: &Session,
    machine: &mut Machine,
    scope: ConfigScope,
    configs: &[ConfigValue],
) -> Result<(), Error> {
    if configs.is_empty() {
        return Ok(());
    }
    let changes = configs
        .iter()
        .cloned()
        .map(|ConfigValue { name, value }| ConfigChange { key: name, value });
    let command = Command::SetConfigs { scope, changes: changes.collect() };
    machine.admit(&command).map_err(rejected)?;
    (_, *machine) = machine.preview(&command, session.core.now()).map_err(rejected)?;
    Ok(())
}

impl Finding {
    fn new(kind: &str, name: &QualifiedName, message: String, count: Option<Count>) -> Self {
        let risk = ChangeRisk {
            kind: kind.to_owned(),
            name: name.name.to_string(),
            namespace: name.namespace.to_string(),
            message,
            ..ChangeRisk::default()
        };
        Self { risk, count }
    }

    fn of_cluster(message: String) -> Self {
        Self::new("cluster", &QualifiedName::default(), message, None)
    }
}

/// Whether a limit is new or lower. `None` means no limit.
fn is_tighter<T: Ord>(before: Option<T>, after: Option<T>) -> bool {
    after.is_some_and(|after| before.is_none_or(|before| after < before))
}

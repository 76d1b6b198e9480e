//! Says what a set of changes would destroy. The command line, `apply` and the console show the result, and
//! keep no rules of their own.
//!
//! The changes are applied to a copy of the metadata. The core's `risks` of topics, `queues` and `access` compare the effective
//! values before and after, so it does not matter which change causes a difference. `counts` then asks the
//! partitions' leaders how many records are affected. A change needs consent unless that number is zero.
//!
//! # Invariants
//!
//! - A preview changes nothing.
//! - Records that cannot be counted in time count as affected.
//! - A topic that the caller may not describe is counted, but never named.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

mod access;
mod counts;
mod queues;
mod service;

use std::collections::BTreeSet;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::{rejected, unknown_topic};
use tidelog_core::features::Internals;
use tidelog_core::request::{at_most, task_failed};
use tidelog_core::topics::risks::{self, Risk, States};
use tidelog_core::{Error, Session, limits};
use tidelog_metadata::{Command, ConfigChange, ConfigScope, Machine, QUEUES_MAX, Topic};
use tidelog_proto::v1::{ChangeRisk, ConfigValue, PreviewChangesRequest, PreviewChangesResponse};
use tidelog_queues::QualifiedName;
use tidelog_state::TOPICS_MAX;
use tidelog_types::plural;
use tokio::time::Instant;

use self::counts::Count;
pub use self::service::PreviewCalls;

/// A risk whose records are not counted yet.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) risk: ChangeRisk,
    count: Option<Count>,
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
        let found = Finding::of_topic(topic, risks::compare(states, topic));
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
        let topic = after.topic_by_name(name).ok_or_else(|| unknown_topic(name))?;
        findings.extend(Finding::of_topic(topic, risks::resumed_retention(&after, topic)));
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

    fn of_topic(topic: &Topic, risks: Vec<Risk>) -> Vec<Self> {
        let name = QualifiedName::new("", topic.name.as_str());
        let finding =
            |risk: Risk| Self::new("topic", &name, risk.message, risk.records.map(Count::Topic));
        risks.into_iter().map(finding).collect()
    }

    fn of_cluster(message: String) -> Self {
        Self::new("cluster", &QualifiedName::default(), message, None)
    }
}

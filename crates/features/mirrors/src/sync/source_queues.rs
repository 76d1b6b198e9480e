//! The source's queues, and what the steps that copy them share.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_metadata::QueueChange;
use tidelog_proto::v1::QueueCheckpoint;
use tidelog_queues::calls::mirrored::{Definition, ShareConfigs, Topology};
use tidelog_queues::{QualifiedName, QueueAccess};

use crate::ledger;
use crate::link::Link;

pub(super) const CONCURRENCY: usize = 16;

/// What a source has on the copied topics.
#[derive(Debug, Default)]
pub(super) struct SourceQueues {
    pub(super) queues: Vec<SourceQueue>,
    /// The queues that may exist, but could not be read.
    pub(super) unread: BTreeSet<QualifiedName>,
    /// The queues whose topics were not copies when they were listed, with those topics.
    pub(super) elsewhere: BTreeMap<QualifiedName, String>,
    /// The configs of share groups. Empty ones were removed.
    pub(super) share_groups: BTreeMap<String, ShareConfigs>,
    /// `None` unless the source exports it.
    pub(super) topology: Option<Topology>,
}

#[derive(Debug)]
pub(super) struct SourceQueue {
    /// Its id at the source, or 0 if that is unknown.
    pub(super) id: u64,
    pub(super) topic: String,
    pub(super) definition: Definition,
    pub(super) checkpoints: BTreeMap<u32, QueueCheckpoint>,
}

/// Changes the queue, exchange or share group `name`.
pub(super) async fn change(
    link: &Link,
    change: QueueChange,
    name: &QualifiedName,
) -> Result<(), Error> {
    let (action, resource) = match &change {
        QueueChange::Create(..) => ("CreateQueue", "Queue"),
        QueueChange::Delete(_) => ("DeleteQueue", "Queue"),
        QueueChange::CreateExchange(..) => ("CreateExchange", "Exchange"),
        QueueChange::DeleteExchange(_) => ("DeleteExchange", "Exchange"),
        QueueChange::Bind(..) | QueueChange::BindAs(..) => ("Bind", "Exchange"),
        QueueChange::Unbind(..) => ("Unbind", "Exchange"),
        QueueChange::SetUser(..) => ("SetRouteUser", "Exchange"),
        QueueChange::ConfigureShareGroup(..) => ("AlterConfigs", "Group"),
        _ => ("ConfigureQueue", "Queue"),
    };
    let audit = Change::new(action, resource, name, format!("mirror={}", link.name));
    link.core.own_session().queues().change(change, audit).await
}

/// The ledger's key for a queue or an exchange.
pub(super) fn key(name: &QualifiedName) -> String {
    ledger::to_json(&[&*name.namespace, &*name.name])
}

pub(super) fn name_in(key: &str) -> Option<QualifiedName> {
    let [namespace, name]: [String; 2] = serde_json::from_str(key).ok()?;
    Some(QualifiedName::new(&namespace, &name))
}

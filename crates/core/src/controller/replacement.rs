//! Admits a broker that has lost its disk, as a new incarnation under the same id.
//!
//! The empty broker repeats its request until it is admitted. The controller admits it when an
//! operator approves, or by itself with `replicas.auto_replace`. The new incarnation is a new Raft
//! node, so each leader adds it as a learner and then swaps it for the old voter, as in any move.
//!
//! After admission, the old disk can never rejoin. So the controller first checks that the old
//! incarnation is not running, and that every Raft group of the broker has a quorum without it.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_metadata::{Broker, Command, Machine};
use tidelog_proto::v1::{
    CommandRequest, Error, RequestReplacementRequest, RequestReplacementResponse,
};
use tidelog_text::Endpoint;
use tidelog_types::{BrokerId, ErrorCode, Incarnation, LogIndex, NodeId, RaftGroupId};
use tokio::sync::{Mutex, broadcast};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::cluster::Cluster;
use crate::cluster::propose::execute;
use crate::identity::FIRST_INCARNATION;
use crate::replicas::availability::Availability;
use crate::replicas::quorums;
use crate::request::unknown_broker;
use crate::{Core, invalid};

/// How long the controller may take to answer an empty broker, which includes checking the quorums.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// How long an operator's approval waits for the empty broker's next request.
const NEXT_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for proposing a command.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of requests that an approval may be behind before it misses some.
const REQUESTS_BUFFERED: usize = 64;

/// The controller's state. Nothing in it needs to survive a failover.
#[derive(Debug)]
pub(crate) struct Replacements {
    /// The requests of empty brokers. An approval applies to a request that arrives after it, so it
    /// never admits a process that has stopped.
    requests: broadcast::Sender<Applicant>,
    /// Held while an admission is proposed, so that a slow one cannot overtake a later one.
    admission: Mutex<()>,
}

impl Default for Replacements {
    fn default() -> Self {
        Self { requests: broadcast::Sender::new(REQUESTS_BUFFERED), admission: Mutex::default() }
    }
}

/// A process that runs a registered broker with an empty data directory.
#[derive(Clone, Copy, Debug)]
struct Applicant {
    broker: BrokerId,
    token: u128,
}

/// What to do about partitions whose replicas are all lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LostPartitions {
    /// Refuse the replacement, because the old disk may still return.
    Refuse,
    /// Leave them offline.
    Abandon,
}

/// Who has approved a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Approval {
    /// `replicas.auto_replace`, which must not give up records: the disk may only have failed to mount.
    Automatic,
    Operator(LostPartitions),
}

/// Answers an empty broker.
pub(crate) async fn request(
    core: &Core,
    cluster: &Cluster,
    request: &RequestReplacementRequest,
) -> Result<RequestReplacementResponse, Error> {
    check_is_controller(cluster)?;
    let token = request.token[..].try_into().map(u128::from_be_bytes);
    let token = token.map_err(|_| invalid("the token must have 16 bytes"))?;
    let applicant = Applicant { broker: BrokerId(request.broker_id), token };
    let known = registered(cluster, applicant.broker)?;
    // Nobody listens unless an operator is approving a replacement.
    drop(core.replacements.requests.send(applicant));
    let address = cluster.address(known.id, &Endpoint::Internal.into()).unwrap_or_default();
    let admitted = if known.was_admitted_with(token) {
        Ok(known.incarnation)
    } else if !core.config.replicas.auto_replace {
        check_not_running(cluster, &known).and(Err(invalid("an operator must approve it")))
    } else if address != request.address {
        // Another machine with a duplicate id must not take over while the real broker restarts.
        Err(invalid(format!("an operator must approve it, because it was at {address} before")))
    } else {
        admit(core, cluster, applicant, Approval::Automatic).await
    };
    Ok(match admitted {
        Ok(Incarnation(incarnation)) => {
            RequestReplacementResponse { incarnation, obstacle: String::new() }
        }
        Err(error) => RequestReplacementResponse { incarnation: 0, obstacle: error.message },
    })
}

/// Carries out an operator's approval. Repeating it has no effect while the new incarnation runs.
pub(crate) async fn approve(
    core: &Core,
    cluster: &Cluster,
    broker: BrokerId,
    lost: LostPartitions,
) -> Result<Incarnation, Error> {
    check_is_controller(cluster)?;
    let known = registered(cluster, broker)?;
    check_liveness_is_current(cluster, &known).await?;
    if let Some(incarnation) = running_replacement(cluster, &known) {
        return Ok(incarnation);
    }
    check_not_running(cluster, &known)?;
    let mut requests = core.replacements.requests.subscribe();
    let next = async {
        loop {
            match requests.recv().await {
                Ok(applicant) if applicant.broker == broker => return applicant,
                _ => {}
            }
        }
    };
    if let Ok(applicant) = timeout(NEXT_REQUEST_TIMEOUT, next).await {
        return admit(core, cluster, applicant, Approval::Operator(lost)).await;
    }
    // The broker stops asking once an earlier approval has admitted it.
    if let Some(incarnation) = running_replacement(cluster, &registered(cluster, broker)?) {
        return Ok(incarnation);
    }
    // Each unreachable peer delays the broker's requests by a timeout, so let the caller retry.
    let is_slow = core.handshake.has_called_empty(broker);
    let code = if is_slow { ErrorCode::RequestTimedOut } else { ErrorCode::InvalidRequest };
    let message = format!(
        "broker {broker} is not asking to be replaced: start it with an empty data directory first"
    );
    Err(Error::new(code, message))
}

/// The broker's incarnation, if it runs and is not the first.
fn running_replacement(cluster: &Cluster, broker: &Broker) -> Option<Incarnation> {
    Some(broker.incarnation)
        .filter(|number| *number > FIRST_INCARNATION && is_live(cluster, broker))
}

async fn admit(
    core: &Core,
    cluster: &Cluster,
    Applicant { broker, token }: Applicant,
    approval: Approval,
) -> Result<Incarnation, Error> {
    let old = registered(cluster, broker)?;
    if old.was_admitted_with(token) {
        return Ok(old.incarnation);
    }
    check_not_running(cluster, &old)?;
    check_quorums(core, cluster, broker, approval).await?;
    let _admission = core.replacements.admission.lock().await;
    let known = registered(cluster, broker)?;
    if known.incarnation == old.incarnation {
        check_not_running(cluster, &known)?;
        // Propose once and locally. A forwarded retry could arrive after a later admission.
        let command = Command::RenewBroker { broker, token }.encode().into();
        let request = CommandRequest { command, forward: false };
        let proposed = timeout(PROPOSE_TIMEOUT, execute(&cluster.metadata, &request)).await;
        if let Ok(Ok(response)) = proposed {
            cluster.applied(LogIndex(response.applied)).await;
        }
    }
    let new = registered(cluster, broker)?;
    if !new.was_admitted_with(token) {
        let message = format!("the admission of broker {broker} was not committed: try again");
        return Err(Error::new(ErrorCode::RequestTimedOut, message));
    }
    info!(%broker, node = %new.node(), "admitted a broker in place of its lost disk");
    Ok(new.incarnation)
}

/// Checks that every Raft group of `broker` has a quorum without it.
async fn check_quorums(
    core: &Core,
    cluster: &Cluster,
    broker: BrokerId,
    approval: Approval,
) -> Result<(), Error> {
    let mut risks = quorums::risks_without(cluster, broker).await;
    if approval != Approval::Automatic && !risks.is_empty() {
        // A Raft group that waits only for this broker has a majority, and the admission ends its wait.
        let availability = Availability::survey(core, cluster).await;
        let waits = availability.waits().filter(|(_, absent)| absent.iter().eq([&broker]));
        waits.for_each(|(group, _)| drop(risks.remove(&group)));
    }
    let (machine, live) = (cluster.machine(), cluster.node.live());
    let is_gone = |node: &NodeId| {
        machine.has_removed(*node)
            || node.broker == broker
            || !live.contains(node) && core.handshake.has_called_empty(node.broker)
    };
    let has_survivor = |group: &RaftGroupId| {
        machine.partition(*group).is_none_or(|partition| !partition.voters.iter().all(is_gone))
    };
    let without_replica: Vec<_> = risks.keys().copied().filter(|it| !has_survivor(it)).collect();
    risks.retain(|group, _| has_survivor(group));
    if let Some((group, reason)) = risks.first_key_value() {
        return Err(invalid(format!(
            "cannot replace broker {broker}: {} would have no quorum without it ({reason}). Start \
             the brokers that are down or restore a disk. As a last resort, use `tidelog partition \
             unsafe-recover`",
            first_of(&machine, *group, risks.len())
        )));
    }
    match without_replica
        .first()
        .filter(|_| approval != Approval::Operator(LostPartitions::Abandon))
    {
        None => Ok(()),
        Some(group) => Err(invalid(format!(
            "cannot replace broker {broker}: no other broker has a replica of {}. Restore the \
             disk, delete those topics, or pass --force to leave the partitions offline",
            first_of(&machine, *group, without_replica.len())
        ))),
    }
}

/// Names the first of `count` Raft groups.
fn first_of(machine: &Machine, first: RaftGroupId, count: usize) -> String {
    match count {
        1 => machine.partition_name(first),
        _ => format!("{} and {} more", machine.partition_name(first), count - 1),
    }
}

fn check_is_controller(cluster: &Cluster) -> Result<(), Error> {
    if cluster.metadata.is_writable() {
        return Ok(());
    }
    let message = format!("broker {} is not a metadata leader with a quorum", cluster.me.broker);
    Err(Error::new(ErrorCode::NotController, message))
}

fn registered(cluster: &Cluster, broker: BrokerId) -> Result<Broker, Error> {
    let machine = cluster.machine();
    machine.broker(broker).cloned().ok_or_else(|| unknown_broker(&machine, broker))
}

fn is_live(cluster: &Cluster, broker: &Broker) -> bool {
    cluster.node.live().contains(&broker.node())
}

/// Makes the caller retry if the broker has stopped responding but still counts as live. Another
/// broker may have noticed the failure first, and advised the operator to approve the replacement.
async fn check_liveness_is_current(cluster: &Cluster, broker: &Broker) -> Result<(), Error> {
    if is_live(cluster, broker) && !cluster.node.responds(broker.node()).await {
        let message = format!("broker {} has just stopped responding: try again", broker.id);
        return Err(Error::new(ErrorCode::RequestTimedOut, message));
    }
    Ok(())
}

fn check_not_running(cluster: &Cluster, broker: &Broker) -> Result<(), Error> {
    match is_live(cluster, broker) {
        true => Err(invalid(format!("broker {} is running and has its data", broker.id))),
        false => Ok(()),
    }
}

/// Reports on behalf of replaced incarnations that their released replicas are gone. A move that
/// starts during a replacement would otherwise wait for that report forever.
pub(super) async fn forget_old_replicas(cluster: &Cluster) {
    let machine = cluster.machine();
    if machine.brokers().all(|broker| broker.incarnation == FIRST_INCARNATION) {
        return;
    }
    let mut released: BTreeMap<NodeId, Vec<RaftGroupId>> = BTreeMap::new();
    for (group, partition) in machine.live_partitions() {
        let old = partition.leaving.iter().filter(|it| it.released && machine.has_removed(it.node));
        old.for_each(|leaving| released.entry(leaving.node).or_default().push(group));
    }
    for (node, groups) in released {
        let command = Command::ReportLeft { node, groups };
        if let Err(err) = cluster.propose(&command, Instant::now() + PROPOSE_TIMEOUT).await {
            warn!(%node, %err, "failed to forget the replicas of a lost disk, retrying");
        }
    }
}

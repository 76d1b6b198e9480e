//! Cluster bootstrap, and the registration, draining and removal of brokers.

use std::collections::BTreeSet;

use tidelog_state::{ClusterId, Rejection};
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, Incarnation, NodeId, RaftGroupId, Timestamp, canary, plural,
};

use crate::balancer::BalancerTables;
use crate::machine::unknown_broker;
use crate::{
    BROKER_ID_MAX, BROKERS_MAX, Broker, BrokerSpec, Change, Machine, Outcome, Partition, Reply,
};

impl Machine {
    /// Bootstraps the cluster. A retry with the same cluster id succeeds without effect.
    pub(crate) fn form(
        &mut self,
        cluster: ClusterId,
        level: FeatureLevel,
        brokers: &[BrokerSpec],
        changes: &mut Vec<Change>,
    ) -> Reply {
        match self.cluster {
            Some(formed) if formed == cluster => return Ok(Outcome::Formed { cluster }),
            Some(formed) => {
                let message = format!("the cluster was already bootstrapped with id {formed}");
                return Err(Rejection::new(ErrorCode::InconsistentClusterId, message));
            }
            None => {}
        }
        let invalid = |message: String| Err(Rejection::new(ErrorCode::InvalidRequest, message));
        if brokers.is_empty() || brokers.len() > BROKERS_MAX {
            let count = brokers.len();
            return invalid(format!("a cluster must have 1 to {BROKERS_MAX} brokers, not {count}"));
        }
        if level < FeatureLevel::FIRST {
            return invalid(format!("the initial feature level must be at least 1, not {level}"));
        }
        if let Some(problem) = brokers.iter().find_map(BrokerSpec::problem) {
            return invalid(problem);
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = brokers.iter().find(|broker| !seen.insert(broker.id)) {
            return invalid(format!("broker {} is listed twice", twice.id));
        }
        self.cluster = Some(cluster);
        self.feature_level = level;
        self.balancer = BalancerTables::of_new_cluster(level);
        changes.push(Change::Formed);
        for spec in brokers {
            changes.push(Change::Broker(spec.id));
            self.brokers.insert(spec.id, Broker::new(spec.clone()));
        }
        Ok(Outcome::Formed { cluster })
    }

    /// Records a broker's addresses, rack and software.
    pub(crate) fn register(&mut self, spec: &BrokerSpec, changes: &mut Vec<Change>) -> Reply {
        let invalid = |message| Err(Rejection::new(ErrorCode::InvalidRequest, message));
        if let Some(problem) = spec.problem() {
            return invalid(problem);
        }
        let level = self.feature_level;
        let Some(broker) = self.brokers.get_mut(&spec.id) else {
            if self.removed.contains_key(&spec.id) {
                return invalid(format!("broker {} was removed from the cluster", spec.id));
            }
            return invalid(format!(
                "broker {} cannot register, because it has not joined the cluster",
                spec.id
            ));
        };
        if broker.incarnation != spec.incarnation {
            return invalid(format!(
                "wrong data directory for broker {}: the cluster expects incarnation {}, but the \
                 directory is from incarnation {}",
                spec.id, broker.incarnation, spec.incarnation
            ));
        }
        if let Err(problem) = crate::check_levels(level, spec.levels(), spec.id) {
            return invalid(problem);
        }
        if broker.describe(spec.clone()) {
            changes.push(Change::Broker(spec.id));
        }
        Ok(Outcome::Registered { incarnation: broker.incarnation })
    }

    /// Adds a broker under an id that has never been used. A retry with the same token gets the
    /// same id.
    pub(crate) fn join(&mut self, token: u128, changes: &mut Vec<Change>) -> Reply {
        let joined = self.brokers.values().find(|broker| broker.incarnation_token == token);
        let id = match joined.filter(|_| token != 0) {
            Some(broker) => broker.id,
            None => self.next_id()?,
        };
        match self.renew(id, token, changes)? {
            Outcome::Incarnation { incarnation } => {
                Ok(Outcome::Joined { node: NodeId { broker: id, incarnation } })
            }
            other => Ok(other),
        }
    }

    fn next_id(&self) -> Result<BrokerId, Rejection> {
        let here = self.brokers.last_key_value().map(|(id, _)| id.0);
        let removed = self.removed.last_key_value().map(|(id, _)| id.0);
        let id = here.max(removed).unwrap_or(0).saturating_add(1);
        if id > BROKER_ID_MAX {
            let message =
                format!("cannot assign a broker id above {BROKER_ID_MAX}: set an unused broker_id");
            return Err(Rejection::new(ErrorCode::ResourceExhausted, message));
        }
        Ok(BrokerId(id))
    }

    /// Admits a broker with an empty data directory under its next incarnation number, which makes
    /// it a new Raft node. A retry with the same token gets the same number.
    pub(crate) fn renew(&mut self, id: BrokerId, token: u128, changes: &mut Vec<Change>) -> Reply {
        // A token of zero is reserved: it marks the initial brokers, which never sent a join
        // request.
        if token == 0 {
            let message = "the idempotency token of a join request must not be zero";
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        let known = self.brokers.get(&id);
        if let Some(broker) = known.filter(|broker| broker.incarnation_token == token) {
            return Ok(Outcome::Incarnation { incarnation: broker.incarnation });
        }
        if known.is_none() && self.brokers.len() >= BROKERS_MAX {
            let message = format!("the cluster is at its limit of {BROKERS_MAX} brokers");
            return Err(Rejection::new(ErrorCode::ResourceExhausted, message));
        }
        let incarnation = known.map(|broker| broker.incarnation);
        let incarnation = incarnation.or_else(|| self.removed.get(&id).copied());
        let incarnation = incarnation.unwrap_or(Incarnation(0));
        let Some(incarnation) = incarnation.0.checked_add(1).map(Incarnation) else {
            let message = format!(
                "broker {id} has rejoined with an empty disk too many times: use another id"
            );
            return Err(Rejection::new(ErrorCode::ResourceExhausted, message));
        };
        let empty =
            BrokerSpec { id, incarnation, rack: None, addresses: Vec::new(), software: None };
        let broker = self.brokers.entry(id).or_insert_with(|| Broker::new(empty));
        broker.incarnation = incarnation;
        broker.incarnation_token = token;
        self.removed.remove(&id);
        changes.push(Change::Broker(id));
        changes.extend(self.hosted_by(id).map(|(group, _)| Change::Partition(group)));
        // The broker's old disk is gone, and with it any replicas that it still had to delete. Stop
        // waiting for it to report those deletions.
        self.forget_left(|node| node.broker == id && node.incarnation != incarnation);
        self.forget_deleted(|node| node.broker == id && node.incarnation != incarnation, changes);
        Ok(Outcome::Incarnation { incarnation })
    }

    /// Starts or cancels the drain of a broker.
    pub(crate) fn drain(
        &mut self,
        id: BrokerId,
        draining: bool,
        changes: &mut Vec<Change>,
    ) -> Reply {
        let Some(known) = self.brokers.get(&id) else { return Err(unknown_broker(id)) };
        if draining && !known.is_draining {
            self.check_drain(id)?;
        }
        let replicas = u32::try_from(self.hosted_by(id).count()).unwrap_or(u32::MAX);
        let broker = self.brokers.get_mut(&id).expect("the broker exists");
        if broker.is_draining != draining {
            broker.is_draining = draining;
            changes.push(Change::Broker(id));
        }
        Ok(Outcome::BrokerDrains { replicas })
    }

    /// Checks that enough brokers would remain for the replicas of every partition that has to
    /// move.
    fn check_drain(&self, id: BrokerId) -> Result<(), Rejection> {
        let others = self.eligible_brokers_without(id).count();
        let rejected = |message| Err(Rejection::new(ErrorCode::InvalidReplicaAssignment, message));
        if others == 0 {
            return rejected(format!(
                "cannot drain broker {id}: no other broker can take replicas"
            ));
        }
        match self.partitions_blocking_drain(id).next() {
            None => Ok(()),
            Some((group, partition)) => rejected(format!(
                "cannot drain broker {id}: {} has {} replicas, but only {} would remain; \
                 add a broker or lower the replication factor",
                self.partition_name(group),
                partition.replicas.len(),
                plural(others, "broker")
            )),
        }
    }

    /// The brokers that could still receive replicas if `id` were drained.
    pub fn eligible_brokers_without(&self, id: BrokerId) -> impl Iterator<Item = BrokerId> {
        self.eligible_brokers().map(|broker| broker.id).filter(move |taker| *taker != id)
    }

    /// The partitions that prevent draining broker `id`, because their replication factor exceeds
    /// the number of brokers that would remain. Only partitions with a replica on `id` or on
    /// another draining broker are considered.
    pub fn partitions_blocking_drain(
        &self,
        id: BrokerId,
    ) -> impl Iterator<Item = (RaftGroupId, &Partition)> {
        let others = self.eligible_brokers_without(id).count();
        let leaves = move |broker: &BrokerId| {
            *broker == id || self.brokers.get(broker).is_some_and(|known| known.is_draining)
        };
        self.live_partitions().filter(move |(_, partition)| {
            partition.replicas.len() > others && partition.replicas.iter().any(leaves)
        })
    }

    /// Removes a drained broker from the cluster.
    pub(crate) fn remove(
        &mut self,
        id: BrokerId,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        let Some(broker) = self.brokers.get(&id) else {
            let gone = self.removed.contains_key(&id);
            return if gone { Ok(Outcome::BrokerRemoved) } else { Err(unknown_broker(id)) };
        };
        if !broker.is_draining {
            let message = format!("cannot remove broker {id}: drain it first");
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        let incarnation = broker.incarnation;
        let on = self.live_partitions().filter(|(_, partition)| partition.brokers().contains(&id));
        let on: Vec<RaftGroupId> = on.map(|(group, _)| group).collect();
        if let Some(first) = on.first().filter(|_| !canary!(RemovedWhileNeeded)) {
            let (first, more) = (self.partition_name(*first), on.len() - 1);
            let more = if more > 0 { format!(" and of {more} more") } else { String::new() };
            let message = format!("broker {id} still holds a replica of {first}{more}");
            return Err(Rejection::new(ErrorCode::ReassignmentInProgress, message));
        }
        self.brokers.remove(&id);
        self.removed.insert(id, incarnation);
        if self.records_removal_times() {
            // Never move the time back, or a revoked certificate could become valid again.
            self.removal_times.insert(id, self.removed_at(id).map_or(now, |last| last.max(now)));
        }
        changes.push(Change::Broker(id));
        // The removed broker will never report its deletions, so stop waiting for them.
        self.forget_left(|node| node.broker == id);
        self.forget_deleted(|node| node.broker == id, changes);
        Ok(Outcome::BrokerRemoved)
    }
}

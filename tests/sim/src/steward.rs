//! The operator for membership changes. It drains the leaving brokers, sometimes cancels and
//! restarts a drain, removes each broker once it is empty, and finally checks that nothing refers
//! to it.
//!
//! It acts only on the state that the cluster reports, like a command that was interrupted and
//! rerun.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_client::admin::{Admin, BrokerDescription, ClusterDescription, TopicDescription};
use tidelog_client::{BrokerId, TopicName, TopicPartition};
use tokio::time::{sleep, timeout};

use crate::cluster::{COORDINATORS, REPLICAS};
use crate::combined::{DEAD_MIXED, MIXED};
use crate::dice::Dice;
use crate::invariants::the_removed_hold_nothing::{self, Seen, SeenPartition};
use crate::kafka::RECREATED;
use crate::keys::{PROFILES, REGISTERS};
use crate::mirroring::EVENTS;
use crate::queues::{DEAD_JOBS, JOBS};
use crate::roster::Roster;
use crate::torn_tail_wait::Needs;
use crate::transactions::{ACCOUNTS, COPIES};
use crate::trimming::LEDGER;
use crate::viewing::VIEW;
use crate::workload::{Failure, OPERATOR_PATIENCE, Stage, TOPIC, now};

/// The time limit, after faults end, for all leaving brokers to be removed.
const LEAVES_WITHIN: Duration = Duration::from_secs(30);

/// The further time limit for full replication, with no references to removed brokers.
const SETTLES_WITHIN: Duration = Duration::from_secs(20);

/// One in this many polls cancels the drain, while cancellations are allowed.
const LOOKS_PER_CALL_OFF: u64 = 2;

/// One in this many polls tries to remove the broker prematurely, which must be rejected.
const LOOKS_PER_HASTE: u64 = 2;

/// The operator's next action for a leaving broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Drain,
    CallOff,
    Remove,
    RemoveTooSoon,
}

impl Step {
    /// Chooses an action from the broker's reported state.
    fn next(known: &BrokerDescription, may_call_off: bool, dice: &mut Dice) -> Self {
        if known.draining && known.replicas == 0 {
            return Self::Remove;
        }
        if dice.within(0..LOOKS_PER_HASTE) == 0 {
            return Self::RemoveTooSoon;
        }
        if !known.draining {
            return Self::Drain;
        }
        let calls_off = may_call_off && dice.within(0..LOOKS_PER_CALL_OFF) == 0;
        if calls_off { Self::CallOff } else { Self::Wait }
    }
}

impl Stage {
    /// Drains and removes the leaving brokers of `roster`.
    pub(crate) async fn change_brokers(self, roster: Roster) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("steward").await;
        let admin = client.admin();
        sleep(roster.leaves_from.saturating_sub(now())).await;
        let mut dice = Dice::new(self.plan.seed, "steward");
        let mut calls_off = roster.calls_off_max;
        for id in &roster.leaves {
            if let Err(what) = self.leaves(&admin, *id, &mut calls_off, &mut dice).await {
                self.history.violated("changes_of_brokers_come_to_an_end", what);
                return Ok(());
            }
        }
        sleep(self.plan.heal.saturating_sub(now())).await;
        if let Err(what) = self.is_settled(&client.admin(), &roster).await {
            self.history.violated("the_removed_hold_nothing", what);
        }
        Ok(())
    }

    /// Drains and removes one broker, taking one action per poll.
    async fn leaves(
        &self,
        admin: &Admin,
        id: u32,
        calls_off: &mut u64,
        dice: &mut Dice,
    ) -> Result<(), String> {
        loop {
            let said = timeout(OPERATOR_PATIENCE, admin.cluster()).await;
            let said = said.map_err(|err| err.to_string());
            let said = said.and_then(|said| said.map_err(|err| err.to_string()));
            let told = match &said {
                Err(err) => err.clone(),
                Ok(cluster) => match cluster.brokers.iter().find(|known| known.id.0 == id) {
                    None => {
                        self.has_left(id);
                        return Ok(());
                    }
                    Some(known) => {
                        let may_call_off = *calls_off > 0 && now() < self.plan.heal;
                        let step = Step::next(known, may_call_off, dice);
                        *calls_off -= u64::from(step == Step::CallOff);
                        let told = self.take(step, admin, cluster, known.id).await;
                        format!("{} replicas to go, {step:?}: {told}", known.replicas)
                    }
                },
            };
            self.trace.line(format_args!("steward {id}: {told}"));
            if now() >= self.healed_at(Needs::Everything) + LEAVES_WITHIN {
                return Err(format!("broker {id}: {told}, of {said:?}"));
            }
            sleep(dice.ms(50..400)).await;
        }
    }

    fn has_left(&self, id: u32) {
        self.trace.line(format_args!("steward {id} has left"));
        let changes = &mut self.history.lock().changes;
        changes.drained.insert(id);
        changes.removed.insert(id, now());
    }

    /// Performs `step` and describes the result.
    async fn take(
        &self,
        step: Step,
        admin: &Admin,
        cluster: &ClusterDescription,
        broker: BrokerId,
    ) -> String {
        match step {
            Step::Wait => "no step".to_owned(),
            Step::Drain => self.drain_one(admin, cluster, broker).await,
            Step::CallOff => {
                let told = timeout(OPERATOR_PATIENCE, admin.cancel_drain(broker)).await;
                self.history.lock().changes.called_off += u64::from(matches!(told, Ok(Ok(_))));
                format!("{told:?}")
            }
            Step::Remove | Step::RemoveTooSoon => {
                if step == Step::Remove {
                    let changes = &mut self.history.lock().changes;
                    changes.drained.insert(broker.0);
                    // Otherwise the bootstrap list could be left with only a broker that is down.
                    changes.bootstrap.extend(cluster.brokers.iter().map(|known| known.id.0));
                }
                let told = timeout(OPERATOR_PATIENCE, admin.remove_broker(broker)).await;
                format!("{told:?}")
            }
        }
    }

    /// Starts a drain. The cluster rejects it if too few brokers could take the replicas, so after
    /// faults end this cancels any drain that a storm left behind.
    async fn drain_one(
        &self,
        admin: &Admin,
        cluster: &ClusterDescription,
        broker: BrokerId,
    ) -> String {
        let told = timeout(OPERATOR_PATIENCE, admin.drain_broker(broker)).await;
        let other = cluster.brokers.iter().find(|known| known.draining);
        match other.filter(|_| now() >= self.plan.heal && !matches!(told, Ok(Ok(_)))) {
            None => format!("drain: {told:?}"),
            Some(other) => {
                let other = other.id;
                let off = timeout(OPERATOR_PATIENCE, admin.cancel_drain(other)).await;
                format!("drain: {told:?}, that of {other} called off: {off:?}")
            }
        }
    }

    /// Waits until all partitions are fully replicated and nothing refers to a removed broker.
    async fn is_settled(&self, admin: &Admin, roster: &Roster) -> Result<(), String> {
        let left: BTreeSet<u32> = roster.left(self.plan.brokers).collect();
        let begun = now();
        let deadline = || begun.max(self.healed_at(Needs::Everything)) + SETTLES_WITHIN;
        loop {
            // One look can take seconds if it tries a removed broker, and is outdated by then.
            let looked_at = now();
            let found = match timeout(SETTLES_WITHIN, self.seen(admin, roster)).await {
                Ok(Ok(seen)) => the_removed_hold_nothing::check(&left, &seen),
                Ok(Err(err)) => Err(err),
                Err(_) => Err("no answer".to_owned()),
            };
            match found {
                Ok(()) => {
                    let joined = roster.joins.keys().copied();
                    let changes = &mut self.history.lock().changes;
                    changes.joined.extend(joined.clone());
                    changes.bootstrap.extend(joined);
                    return Ok(());
                }
                Err(what) if looked_at >= deadline() => return Err(what),
                Err(what) => self.trace.line(format_args!("steward not settled: {what}")),
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Collects the state that the cluster reports.
    async fn seen(&self, admin: &Admin, roster: &Roster) -> Result<Seen, String> {
        let said = |err: tidelog_client::Error| err.to_string();
        for id in &roster.leaves {
            // Removal is idempotent, but fails if the broker is still a metadata voter.
            admin.remove_broker(BrokerId(*id)).await.map_err(said)?;
        }
        let cluster = admin.cluster().await.map_err(said)?;
        let mut partitions = Vec::new();
        let others = [
            (self.plan.views, VIEW),
            (self.plan.trims, LEDGER),
            (self.plan.transactions, ACCOUNTS),
            (self.plan.transactions, COPIES),
            (self.plan.queues, JOBS),
            (self.plan.queues, DEAD_JOBS),
            (self.plan.keys, REGISTERS),
            (self.plan.has_only_keys, PROFILES),
            (self.plan.combined, MIXED),
            (self.plan.combined, DEAD_MIXED),
            (self.plan.mirror, EVENTS),
            (self.plan.forgets_producers, RECREATED),
        ];
        let others = others.into_iter().filter_map(|(is_there, topic)| is_there.then_some(topic));
        for topic in [TOPIC].into_iter().chain(others) {
            let topic: TopicName = topic.parse().expect("a name");
            let facts = admin.describe_topic(&topic).await.map_err(said)?;
            partitions.extend(self.seen_partitions(admin, facts).await?);
        }
        let mut needed = Vec::new();
        for broker in &cluster.brokers {
            let told = admin.can_stop(broker.id).await.map_err(said)?;
            if !told.can_stop {
                needed.push(format!("{}: {:?}", told.summary, told.risks));
            }
        }
        let health = admin.health().await.map_err(said)?;
        let has_coordinators =
            self.plan.groups || self.plan.transactions || self.plan.combined || self.plan.mirror;
        let coordinators = if has_coordinators { COORDINATORS as usize } else { 0 };
        Ok(Seen {
            brokers: cluster.brokers.iter().map(|broker| broker.id.0).collect(),
            replicas: cluster.brokers.iter().map(|broker| broker.replicas as usize).sum(),
            replicas_wanted: (partitions.len() + coordinators) * REPLICAS as usize,
            partitions,
            needed,
            is_well: health.dead_brokers.is_empty()
                && health.leaderless_count == 0
                && health.under_replicated_count == 0,
        })
    }

    /// Lists the brokers of each partition, from both the metadata and the Raft membership.
    async fn seen_partitions(
        &self,
        admin: &Admin,
        topic: TopicDescription,
    ) -> Result<Vec<SeenPartition>, String> {
        let name = &topic.name;
        let place = |partition| TopicPartition { topic: name.clone(), partition };
        let places = topic.partitions.iter().map(|facts| place(facts.partition));
        let groups = admin.describe_rafts(places).await;
        let seen = topic.partitions.iter().zip(groups).map(|(facts, (place, group))| {
            let group = group.map_err(|err| err.to_string())?;
            let told = [&facts.replicas, &facts.leaving_replicas, &facts.joining_replicas];
            let told = told.into_iter().flatten().copied();
            let members = group.replicas.iter().map(|member| member.broker);
            let votes = |broker: &&BrokerId| {
                group.replicas.iter().any(|member| member.broker == **broker && member.voter)
            };
            Ok(SeenPartition {
                name: format!("{}/{}", place.topic, place.partition),
                named: told.chain(members).map(|broker| broker.0).collect(),
                vote: facts.alive_replicas.iter().filter(votes).count(),
            })
        });
        seen.collect()
    }
}

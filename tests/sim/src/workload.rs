//! The state that all clients share, and the operator, which creates the topic, transfers
//! leadership, moves replicas and runs the final checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use tidelog_client::admin::{
    Admin, BrokerDescription, NewTopic, PartitionDescription, PartitionMove, TopicDescription,
};
use tidelog_client::{
    BrokerId, Client, PartitionId, Position, Producer, Record, TopicName, TopicPartition, Until,
};
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};

use crate::cluster::{self, REPLICAS, Storms};
use crate::dice::Dice;
use crate::disk::TracedDisk;
use crate::faults::Kind;
use crate::grouping::MEMBERS;
use crate::history::{Ack, History, Place, Shared};
use crate::network::HostNetwork;
use crate::plan::Plan;
use crate::surroundings;
use crate::tiering::{self, SimStore};
use crate::torn_tail_wait::Needs;
use crate::trace::Trace;
use crate::viewing::VIEW;

/// The main topic.
pub(crate) const TOPIC: &str = "orders";

/// The poll interval of waiting clients.
pub(crate) const LOOK: Duration = Duration::from_millis(50);

/// The producers' delivery timeout.
pub(crate) const DELIVERY: Duration = Duration::from_secs(30);

/// The time that brokers get to start after faults end.
const STARTS_WITHIN: Duration = Duration::from_secs(10);

/// The grace period after faults end, during which requests may still fail.
const RECOVERED_AFTER: Duration = Duration::from_secs(10);

/// The maximum write latency once the brokers have started (P12).
const WRITES_WITHIN: Duration = Duration::from_secs(2);

/// The further time limit for replica moves to finish.
const SETTLES_WITHIN: Duration = Duration::from_secs(20);

/// The timeout for the operator's requests.
pub(crate) const OPERATOR_PATIENCE: Duration = Duration::from_secs(2);

/// The time limit for readers to catch up after the load ends. It allows for the session of a
/// dropped member to expire.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(20);

/// The timeout for the final read.
const READ_WITHIN: Duration = Duration::from_secs(30);

pub(crate) type Failure = Box<dyn std::error::Error>;

/// A handle to the state that all clients share.
#[derive(Clone, Debug)]
pub(crate) struct Stage {
    pub(crate) plan: Arc<Plan>,
    pub(crate) history: Shared,
    pub(crate) disks: Arc<Vec<TracedDisk>>,
    pub(crate) storms: Storms,
    pub(crate) trace: Trace,
    /// Whether the topic has been created.
    pub(crate) open: Arc<AtomicBool>,
    /// The number of producers and group members that have finished.
    pub(crate) done: Arc<std::sync::atomic::AtomicU32>,
    /// The object store.
    pub(crate) store: SimStore,
}

/// The simulated time.
pub(crate) fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

impl Stage {
    pub(crate) async fn client(&self, name: &str) -> Client {
        let network = HostNetwork::new(name, self.trace.clone());
        let mut dice = Dice::new(self.plan.seed, name);
        loop {
            let env = surroundings::of_client(dice.roll(), network.clone());
            let added = self.history.lock().changes.bootstrap.clone();
            let bootstrap = cluster::bootstrap(&self.plan, &added, cluster::GRPC_PORT);
            let builder = Client::builder(bootstrap).rack(self.plan.rack_of_client(name));
            match builder.environment(env).connect().await {
                Ok(client) => return client,
                Err(err) => self.trace.line(format_args!("client {name} {err}")),
            }
            sleep(LOOK).await;
        }
    }

    /// Returns the disks of all brokers that have not been removed, with their broker ids.
    pub(crate) fn disks_left(&self) -> Vec<(u32, &TracedDisk)> {
        let removed = &self.history.lock().changes.removed;
        let ids = (1..).zip(self.disks.iter());
        ids.filter(|(id, _)| !removed.contains_key(id)).collect()
    }

    /// When the faults ended for the needed Raft groups. A torn-tail wait postpones that.
    pub(crate) fn healed_at(&self, needs: Needs) -> Duration {
        self.history.lock().torn_tail_waits.last_seen(needs).unwrap_or(self.plan.heal)
    }

    /// When the grace period of the needed Raft groups ends.
    pub(crate) fn well_at(&self, needs: Needs) -> Duration {
        self.healed_at(needs) + RECOVERED_AFTER
    }

    /// Whether a request sent at `invoked` must succeed, because the grace period is over.
    pub(crate) fn is_well(&self, invoked: Duration, needs: Needs) -> bool {
        invoked > self.well_at(needs)
    }

    /// Waits until the grace period of the needed Raft groups is over.
    pub(crate) async fn wait_until_well(&self, needs: Needs) {
        while now() < self.well_at(needs) {
            sleep(self.well_at(needs) - now()).await;
        }
    }

    /// Whether `reader` should continue: while the load runs, and then until `has_read` holds for
    /// the last acknowledged record of each partition. Reports a violation if that takes too long.
    pub(crate) fn reads_on(
        &self,
        reader: &str,
        needs: Needs,
        has_read: impl Fn(&History, Place) -> bool,
    ) -> bool {
        if now() < self.plan.end {
            return true;
        }
        let missed = {
            let history = self.history.lock();
            let mut acked = history.acked_last.values().map(|(place, _)| *place);
            acked.find(|place| !has_read(&history, *place))
        };
        let Some((partition, offset)) = missed else { return false };
        if now() < self.plan.end.max(self.well_at(needs)) + CATCHES_UP_WITHIN {
            return true;
        }
        let what = format!("{reader} has not come to offset {offset} of partition {partition}");
        self.history.violated("readers_recover", what);
        false
    }

    pub(crate) async fn opened(&self) {
        while !self.open.load(Ordering::Relaxed) {
            sleep(LOOK).await;
        }
    }

    /// Runs the operator. It creates the topic, transfers leadership and moves replicas during
    /// storms, and reads the whole topic at the end.
    pub(crate) async fn operate(self) -> Result<(), Failure> {
        let client = self.client("operator").await;
        self.create_topic(&client).await?;
        self.open.store(true, Ordering::Relaxed);
        let mut dice = Dice::new(self.plan.seed, "operator");
        while now() < self.plan.heal {
            if self.storms.transfers.is_on() {
                self.transfer(&client, &mut dice).await;
            }
            if self.storms.moves.is_on() {
                match dice.within(0..10) {
                    0 => self.drain(&client, &mut dice).await,
                    1 => self.rebalance(&client).await,
                    _ => self.move_replicas(&client, &mut dice).await,
                }
            }
            sleep(dice.ms(50..400)).await;
        }
        // Give the restarted brokers time to start.
        sleep(STARTS_WITHIN).await;
        let admin = client.admin();
        try_join(self.write_everywhere(&client, WRITES_WITHIN), self.change_metadata(&admin))
            .await?;
        // With membership changes, `steward` runs a stricter check instead.
        if self.plan.moves && self.plan.roster.is_none() {
            self.wait_until_well(Needs::Everything).await;
            self.drains_end(&admin).await;
            self.replicas_settle(&admin).await;
            if self.plan.wipes() {
                self.redirect_other_topics(&admin).await;
            }
        }
        let members = if self.plan.groups { MEMBERS } else { 0 };
        while self.done.load(Ordering::Relaxed) < self.plan.producers + members {
            sleep(LOOK).await;
        }
        if self.plan.groups {
            self.committed_in_the_end(&client).await;
        }
        self.read_in_the_end(&client).await;
        Ok(())
    }

    /// Reads the whole topic. The invariants compare all earlier observations with this read.
    pub(crate) async fn read_in_the_end(&self, client: &Client) {
        let read = timeout(READ_WITHIN, self.read_all(client)).await;
        match read {
            Ok(Ok(read)) => self.history.lock().end = Some(read),
            Ok(Err(err)) => self.history.violated("everything_is_readable", err.to_string()),
            Err(_) => self.history.violated("everything_is_readable", "not in time".to_owned()),
        }
    }

    async fn create_topic(&self, client: &Client) -> Result<(), Failure> {
        let topic: TopicName = TOPIC.parse()?;
        let segment = self.plan.segment_bytes.to_string();
        let acks = if self.plan.powerless.is_some() { "replicated" } else { "fsync" };
        let new = NewTopic::new(topic).partitions(self.plan.partitions);
        let new = new.config("segment.bytes", segment).config("durability", acks);
        self.create(client, "operator", new).await;
        Ok(())
    }

    /// Creates a topic, retrying until it succeeds. `who` names the client in the trace.
    pub(crate) async fn create(&self, client: &Client, who: &str, new: NewTopic) {
        let new = tiering::configure(&self.plan, new).replication_factor(self.plan.replicas);
        loop {
            let created = client.admin().create_topics([new.clone()]).await;
            match created.map(|all| all.into_iter().next()) {
                Ok(Some((_, Ok(_)))) => return,
                // An earlier attempt succeeded, but its response was lost.
                Ok(Some((_, Err(err)))) if err.to_string().contains("exists") => return,
                other => self.trace.line(format_args!("{who} not created: {other:?}")),
            }
            sleep(LOOK).await;
        }
    }

    async fn transfer(&self, client: &Client, dice: &mut Dice) {
        let partition = PartitionId(dice.within(0..u64::from(self.plan.partitions)) as u32);
        let to = dice
            .percent(50)
            .then(|| BrokerId(dice.within(1..u64::from(self.plan.machines()) + 1) as u32));
        let item = TopicPartition { topic: TOPIC.parse().expect("a name"), partition };
        let admin = client.admin();
        let moved = timeout(OPERATOR_PATIENCE, admin.transfer_leaders([(item, to)]));
        let moved =
            moved.await.map(|moved| moved.into_iter().next().map(|(_, moved)| moved.is_ok()));
        if let Ok(Some(true)) = moved {
            self.storms.transfers.rages();
        }
        self.trace.line(format_args!("operator transfer of {partition} to {to:?}: {moved:?}"));
    }

    async fn move_replicas(&self, client: &Client, dice: &mut Dice) {
        let partition = PartitionId(dice.within(0..u64::from(self.plan.partitions)) as u32);
        let mut brokers: Vec<_> = self.plan.ids().map(BrokerId).collect();
        let mut replicas = Vec::new();
        while replicas.len() < REPLICAS as usize {
            let at = dice.within(0..brokers.len() as u64) as usize;
            replicas.push(brokers.swap_remove(at));
        }
        // Only the move of a compacted topic copies a snapshot's records.
        let has_low_disks = self.plan.faults.iter().any(|fault| fault.kind == Kind::LowDisk);
        let moves_view = has_low_disks && dice.percent(50);
        let (topic, partition) =
            if moves_view { (VIEW, PartitionId(0)) } else { (TOPIC, partition) };
        let said = format!("move of {topic}/{partition} to {replicas:?}");
        let partition = TopicPartition { topic: topic.parse().expect("a name"), partition };
        let moves = [PartitionMove { partition, replicas }];
        let moved = timeout(OPERATOR_PATIENCE, client.admin().move_partitions(moves)).await;
        if matches!(&moved, Ok(Ok(count)) if *count > 0) {
            self.storms.moves.rages();
        }
        self.trace.line(format_args!("operator {said}: {moved:?}"));
    }

    /// Cancels the active drain, or starts draining a random broker if there is none.
    async fn drain(&self, client: &Client, dice: &mut Dice) {
        let admin = client.admin();
        let known = timeout(OPERATOR_PATIENCE, admin.cluster()).await;
        let known = known.ok().and_then(Result::ok).map(|cluster| cluster.brokers);
        let draining = known.into_iter().flatten().find(|broker| broker.draining);
        let told = match draining {
            Some(broker) => {
                let told = timeout(OPERATOR_PATIENCE, admin.cancel_drain(broker.id)).await;
                format!("drain of {} called off: {told:?}", broker.id)
            }
            None => {
                let id = BrokerId(dice.within(1..u64::from(self.plan.machines()) + 1) as u32);
                let told = timeout(OPERATOR_PATIENCE, admin.drain_broker(id)).await;
                format!("drain of {id}: {told:?}")
            }
        };
        self.trace.line(format_args!("operator {told}"));
    }

    async fn rebalance(&self, client: &Client) {
        let told = timeout(OPERATOR_PATIENCE, client.admin().rebalance()).await;
        let moves = told.map(|told| told.map(|plan| plan.moves.len()));
        self.trace.line(format_args!("operator rebalance: {moves:?}"));
    }

    /// Waits until all draining brokers have no replicas left.
    async fn drains_end(&self, admin: &Admin) {
        let deadline = now() + SETTLES_WITHIN;
        loop {
            let told = timeout(OPERATOR_PATIENCE, admin.cluster()).await;
            let is_empty = |broker: &BrokerDescription| !broker.draining || broker.replicas == 0;
            if let Ok(Ok(cluster)) = &told
                && cluster.brokers.iter().all(is_empty)
            {
                return;
            }
            if now() >= deadline {
                if !self.plan.wipes() {
                    self.history.violated("drains_come_to_an_end", format!("{told:?}"));
                }
                return;
            }
            sleep(LOOK).await;
        }
    }

    /// Redirects moves that are stuck on a permanently lost broker to other brokers. While a move
    /// is stuck, the partition's earlier replicas cannot be removed.
    async fn turn_round(&self, admin: &Admin, topic: &TopicDescription) {
        let Ok(Ok(cluster)) = timeout(OPERATOR_PATIENCE, admin.cluster()).await else { return };
        let is_gone =
            |id: &BrokerId| cluster.brokers.iter().any(|known| known.id == *id && !known.alive);
        let takers = cluster.brokers.iter().filter(|known| known.alive && !known.draining);
        let takers: Vec<_> = takers.map(|known| known.id).collect();
        let mut moves = Vec::new();
        // A lost broker may still be listed as a voter from before the move, although it would have
        // to catch up as a learner.
        let waits =
            |it: &&PartitionDescription| !it.is_settled() && it.replicas.iter().any(is_gone);
        for facts in topic.partitions.iter().filter(waits) {
            let mut replicas = facts.replicas.clone();
            replicas.retain(|id| !is_gone(id));
            let others = takers.iter().filter(|id| !facts.replicas.contains(id));
            replicas.extend(others.take(REPLICAS as usize - replicas.len()));
            let partition =
                TopicPartition { topic: topic.name.clone(), partition: facts.partition };
            moves.push(PartitionMove { partition, replicas });
        }
        if !moves.is_empty() {
            let told = timeout(OPERATOR_PATIENCE, admin.move_partitions(moves)).await;
            self.trace.line(format_args!("operator turns round: {told:?}"));
        }
    }

    /// Drains and rebalances also move the other topics, whose moves can be stuck in the same way.
    async fn redirect_other_topics(&self, admin: &Admin) {
        let Ok(Ok(topics)) = timeout(OPERATOR_PATIENCE, admin.list_topics()).await else { return };
        for topic in topics.iter().filter(|topic| topic.name.as_str() != TOPIC) {
            if let Ok(Ok(topic)) =
                timeout(OPERATOR_PATIENCE, admin.describe_topic(&topic.name)).await
            {
                self.turn_round(admin, &topic).await;
            }
        }
    }

    /// Waits for all replica moves to finish, except those that involve a permanently lost broker.
    async fn replicas_settle(&self, admin: &Admin) {
        let topic: TopicName = TOPIC.parse().expect("a name");
        let deadline = now() + SETTLES_WITHIN;
        loop {
            let told = timeout(OPERATOR_PATIENCE, admin.describe_topic(&topic)).await;
            if let Ok(Ok(topic)) = &told
                && topic.partitions.iter().all(PartitionDescription::is_settled)
            {
                return;
            }
            if let Ok(Ok(topic)) = &told
                && self.plan.wipes()
            {
                self.turn_round(admin, topic).await;
            }
            if now() >= deadline {
                if !self.waits_for_the_lost(admin, &told).await {
                    self.history.violated("moves_come_to_an_end", format!("{told:?}"));
                }
                return;
            }
            sleep(LOOK).await;
        }
    }

    /// Whether every unfinished move involves a permanently lost broker.
    async fn waits_for_the_lost<E>(
        &self,
        admin: &Admin,
        told: &Result<Result<TopicDescription, E>, Elapsed>,
    ) -> bool {
        let Ok(Ok(topic)) = told else { return false };
        let known = timeout(OPERATOR_PATIENCE, admin.cluster()).await;
        let Ok(Ok(cluster)) = known else { return false };
        let is_lost =
            |id: &BrokerId| cluster.brokers.iter().any(|known| known.id == *id && !known.alive);
        let waits = |it: &PartitionDescription| {
            let named = [&it.replicas, &it.leaving_replicas, &it.joining_replicas];
            named.into_iter().flatten().any(is_lost)
        };
        let mut open = topic.partitions.iter().filter(|it| !it.is_settled());
        self.plan.wipes() && open.all(waits)
    }

    /// P12: checks that every partition accepts a write in time.
    pub(crate) async fn write_everywhere(
        &self,
        client: &Client,
        within: Duration,
    ) -> Result<(), Failure> {
        self.wait_until_well(Needs::Metadata).await;
        let producer = client.producer().delivery_timeout(DELIVERY).build().await?;
        // Use a large id, which cannot collide with those of the workload's producers.
        let id = u64::MAX - now().as_millis() as u64;
        let write = |partition| self.write_in_time(&producer, id, PartitionId(partition), within);
        join_all((0..self.plan.partitions).map(write)).await;
        Ok(())
    }

    async fn write_in_time(
        &self,
        producer: &Producer,
        id: u64,
        partition: PartitionId,
        within: Duration,
    ) {
        self.wait_until_well(Needs::Partition(partition)).await;
        let value = format!("healed-{partition}-{}", now().as_millis());
        self.history.lock().sent.insert(value.clone());
        let record = Record::to(TOPIC).value(value.clone()).partition(partition);
        let invoked = now();
        let sent = producer.send(record).await;
        let (completed, took) = (now(), now() - invoked);
        if let Ok(at) = &sent {
            let place = (at.partition, at.offset);
            self.history.lock().ack(Ack { value, producer: id, place, invoked, completed });
        }
        if sent.is_err() || took > within {
            let what = format!("partition {partition} after {took:?}: {sent:?}");
            self.history.violated("healed_partitions_take_writes", what);
        }
    }

    /// Checks that the metadata accepts a write too. Partitions can keep working without it, which
    /// would hide a failure.
    async fn change_metadata(&self, admin: &Admin) -> Result<(), Failure> {
        self.wait_until_well(Needs::Metadata).await;
        let for_ever = ("retention.ms".to_owned(), Some("-1".to_owned()));
        if let Err(err) = admin.alter_configs(&TOPIC.parse()?, [for_ever]).await {
            self.history.violated("healed_metadata_take_writes", err.to_string());
        }
        Ok(())
    }

    async fn read_all(&self, client: &Client) -> Result<BTreeMap<Place, String>, Failure> {
        let reader = client.reader().topic(TOPIC, Position::Earliest).until(Until::End);
        let mut reader = reader.build().await?;
        let mut read = BTreeMap::new();
        let refused = |err| {
            self.refused("operator", &err);
            err
        };
        while let Some(record) = reader.recv().await.map_err(refused)? {
            let value = String::from_utf8(record.value.unwrap_or_default().to_vec())?;
            read.insert((record.partition, record.offset), value);
        }
        self.trace.line(format_args!("operator read {} records", read.len()));
        Ok(read)
    }
}

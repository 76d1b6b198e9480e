//! Consumer group workloads. In one group, members join, consume, commit and leave. The other group
//! has no members, and clients use its committed offsets as a register.

use std::time::Duration;

use tidelog_client::{
    Client, ConsumeError, Consumer, Offset, PartitionId, StartPolicy, TopicPartition,
};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::history::{RegisterCall, Shown};
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, LOOK, Stage, TOPIC, now};

/// The group whose offsets are used as a register.
pub(crate) const REGISTER: &str = "register";

/// The group with members.
pub(crate) const WORKERS: &str = "workers";

/// The number of members in [`WORKERS`].
pub(crate) const MEMBERS: u32 = 2;

/// The timeout for one group request.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

/// The session timeout. It is shorter than many faults, so that they cause rebalances.
pub(crate) const SESSION: Duration = Duration::from_secs(3);

impl Stage {
    /// Commits offsets and reads them back.
    pub(crate) async fn use_register(self, number: u32) -> Result<(), Failure> {
        self.opened().await;
        let name = format!("register-{number}");
        let client = self.client(&name).await;
        let mut dice = Dice::new(self.plan.seed, &name);
        while now() < self.plan.end {
            sleep(dice.ms(50..800)).await;
            let partition = PartitionId(dice.within(0..u64::from(self.plan.partitions)) as u32);
            let acked = self.history.lock().acked_last.get(&partition).map(|(place, _)| place.1.0);
            let Some(end) = acked else { continue };
            let commit = if dice.percent(50) { Some(dice.within(0..end + 1)) } else { None };
            self.call_register(&client, partition, commit).await;
        }
        Ok(())
    }

    async fn call_register(&self, client: &Client, partition: PartitionId, commit: Option<u64>) {
        let invoked = now();
        let call = async {
            match commit {
                Some(offset) => commit_offset(client, partition, offset).await.map(Some),
                None => committed_offset(client, REGISTER, partition).await,
            }
        };
        let shown = match timeout(WAIT_MAX, call).await {
            Ok(Ok(Some(offset))) => Shown::Offset(offset),
            Ok(Ok(None)) => Shown::Nothing,
            Ok(Err(err)) => {
                self.trace.line(format_args!("register of {partition} {commit:?}: {err}"));
                Shown::Unknown
            }
            Err(_) => Shown::Unknown,
        };
        self.record_register_call(partition, commit, invoked, shown);
    }

    /// Records a request on the register that has just ended.
    pub(crate) fn record_register_call(
        &self,
        partition: PartitionId,
        commit: Option<u64>,
        invoked: Duration,
        shown: Shown,
    ) {
        self.trace.line(format_args!("register of {partition} {commit:?} shows {shown:?}"));
        if shown == Shown::Unknown && self.is_well(invoked, Needs::Group(REGISTER)) {
            let what = format!("offset {commit:?} of partition {partition} at {invoked:?}");
            self.history.violated("healed_groups_answer", what);
        }
        let call = RegisterCall { partition, commit, invoked, completed: now(), shown };
        self.history.lock().register.push(call);
    }

    /// Runs a group member that repeatedly joins and then either leaves or is dropped.
    pub(crate) async fn work(self, number: u32) -> Result<(), Failure> {
        self.opened().await;
        let name = format!("worker-{number}");
        let client = self.client(&name).await;
        let mut dice = Dice::new(self.plan.seed, &name);
        while self.workers_read_on() {
            let consumer = client.consumer(WORKERS).topics([TOPIC]).start(StartPolicy::Earliest);
            let consumer = consumer.session_timeout(SESSION).manual_commit();
            match timeout(WAIT_MAX, consumer.build()).await {
                Ok(Ok(consumer)) => self.work_for_a_while(consumer, &name, &mut dice).await?,
                Ok(Err(err)) => self.trace.line(format_args!("{name} {err}")),
                Err(_) => {}
            }
            sleep(dice.ms(50..2_000)).await;
        }
        self.done.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Ok(())
    }

    /// Whether the group still has records to consume.
    pub(crate) fn workers_read_on(&self) -> bool {
        self.reads_on(WORKERS, Needs::Group(WORKERS), |history, place| {
            history.delivered.contains(&place)
        })
    }

    /// Whether a member that plans to leave at `until` stays. If the load ends first, it stays until
    /// the remaining records are consumed.
    pub(crate) fn worker_stays(&self, until: Duration) -> bool {
        now() < until.min(self.plan.end) || until >= self.plan.end && self.workers_read_on()
    }

    async fn work_for_a_while(
        &self,
        mut consumer: Consumer,
        name: &str,
        dice: &mut Dice,
    ) -> Result<(), Failure> {
        let until = now() + dice.ms(1_000..20_000);
        while self.worker_stays(until) {
            match timeout(LOOK, consumer.recv()).await {
                Ok(Ok(Some(record))) => {
                    let value = record.value.clone().unwrap_or_default();
                    let value = String::from_utf8(value.to_vec())?;
                    let place = (record.partition, record.offset);
                    self.was_read(place, value);
                    self.history.lock().delivered.insert(place);
                    consumer.mark(&record);
                }
                Ok(Ok(None)) => return Ok(()),
                Ok(Err(ConsumeError::Partition(err))) => self.refused(name, &err),
                Ok(Err(err)) => self.trace.line(format_args!("{name} {err}")),
                Err(_) => {}
            }
            if dice.percent(2) {
                let committed = timeout(WAIT_MAX, consumer.commit()).await;
                self.trace.line(format_args!("{name} commits: {committed:?}"));
                self.note_committed(&consumer).await;
            }
        }
        if dice.percent(50) {
            let closed = timeout(WAIT_MAX, consumer.close()).await;
            self.trace.line(format_args!("{name} leaves: {closed:?}"));
        }
        Ok(())
    }

    /// Records the committed offsets that the coordinator reports to a member.
    async fn note_committed(&self, consumer: &Consumer) {
        let all = (0..self.plan.partitions).map(|partition| place(PartitionId(partition)));
        let Ok(Ok(told)) = timeout(WAIT_MAX, consumer.committed(all)).await else { return };
        let mut history = self.history.lock();
        for (TopicPartition { partition, .. }, committed) in told {
            let Some(committed) = committed else { continue };
            let shown = history.shown.entry(partition).or_default();
            *shown = committed.offset.max(*shown);
        }
    }

    /// Records the final committed offsets of [`WORKERS`].
    pub(crate) async fn committed_in_the_end(&self, client: &Client) {
        self.wait_until_well(Needs::Group(WORKERS)).await;
        for partition in (0..self.plan.partitions).map(PartitionId) {
            match committed_offset(client, WORKERS, partition).await {
                Ok(Some(offset)) => drop(self.history.lock().committed.insert(partition, offset)),
                Ok(None) => drop(self.history.lock().committed.remove(&partition)),
                Err(err) => {
                    let what = format!("partition {partition}: {err}");
                    self.history.violated("healed_groups_answer", what);
                }
            }
        }
    }
}

fn place(partition: PartitionId) -> TopicPartition {
    TopicPartition { topic: TOPIC.parse().expect("a name"), partition }
}

/// Commits `offset` and returns the resulting committed offset.
async fn commit_offset(
    client: &Client,
    partition: PartitionId,
    offset: u64,
) -> Result<Offset, tidelog_client::Error> {
    let commits = [(place(partition), Offset(offset))];
    let admin = client.admin();
    let committed = admin.commit_group_offsets(REGISTER, commits).await?;
    let (_, committed) = committed.into_iter().next().expect("one outcome for each offset");
    Ok(committed?.offset)
}

/// Returns the committed offset of `group`, or `None` if it has none or does not exist yet.
async fn committed_offset(
    client: &Client,
    group: &str,
    partition: PartitionId,
) -> Result<Option<Offset>, tidelog_client::Error> {
    use tidelog_client::ErrorCode::GroupIdNotFound;
    let facts = match client.admin().describe_group(group).await {
        Ok(facts) => facts,
        Err(err) if err.code() == Some(GroupIdNotFound) => return Ok(None),
        Err(err) => return Err(err),
    };
    let of = facts.partitions.into_iter().find(|of| of.partition.partition == partition);
    Ok(of.and_then(|of| of.committed).map(|committed| committed.offset))
}

//! The Kafka versions of the group workloads in [`crate::grouping`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_client::{Offset, PartitionId};
use tidelog_kafka_wire::ApiKey;
use tokio::time::{sleep, timeout};

use super::Protocol;
use super::classic::Classic;
use super::client::{BACKOFF, Client};
use super::consumer_protocol::ConsumerProtocol;
use super::coordinator::Coordinator;
use super::fetcher::Fetcher;
use crate::dice::Dice;
use crate::grouping::{REGISTER, WAIT_MAX, WORKERS};
use crate::history::Shown;
use crate::workload::{Failure, Stage, now};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// One member's side of a group protocol.
pub(super) trait Membership {
    /// Joins the group or sends a heartbeat, and adopts any new assignment. The caller gives up
    /// partitions that are no longer [`owned`](Self::owned) before it calls this again.
    async fn heartbeat(&mut self, coordinator: &mut Coordinator<'_>);

    async fn leave(&self, coordinator: &mut Coordinator<'_>);

    /// The partitions that the member may read and commit.
    fn owned(&self) -> &[i32];

    /// The member id, and the generation or member epoch.
    fn identity(&self) -> (&str, i32);
}

impl Stage {
    /// Runs a group member that repeatedly joins and then either leaves or is dropped.
    pub(crate) async fn work_with_kafka(
        self,
        number: u32,
        protocol: Protocol,
    ) -> Result<(), Failure> {
        self.opened().await;
        let mut client = Client::new(&self, &format!("kafka-worker-{number}"));
        if protocol == Protocol::Consumer {
            // Older versions have no member epochs.
            client = client.with_newest(ApiKey::OffsetCommit);
        }
        let mut dice = Dice::new(self.plan.seed, &client.name);
        while self.workers_read_on() {
            match protocol {
                Protocol::Classic => consume(&client, Classic::default(), &mut dice).await,
                Protocol::Consumer => {
                    consume(&client, ConsumerProtocol::new(&client, &mut dice), &mut dice).await;
                }
            }
            sleep(dice.ms(50..2_000)).await;
        }
        self.done.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Reads the offsets that gRPC clients commit. It commits none, because Kafka lets a commit
    /// lower an offset, and the register never decreases.
    pub(crate) async fn read_register_with_kafka(self) -> Result<(), Failure> {
        self.opened().await;
        let client = Client::new(&self, "kafka-register");
        let mut dice = Dice::new(self.plan.seed, &client.name);
        let mut coordinator = Coordinator::new(&client, REGISTER);
        while now() < self.plan.end {
            sleep(dice.ms(50..800)).await;
            let partition = PartitionId(dice.within(0..u64::from(self.plan.partitions)) as u32);
            let read = async {
                loop {
                    match coordinator.committed(partition.0 as i32).await.map(u64::try_from) {
                        Some(Ok(offset)) => return Shown::Offset(Offset(offset)),
                        Some(Err(_)) => return Shown::Nothing,
                        None => sleep(BACKOFF).await,
                    }
                }
            };
            let invoked = now();
            let shown = timeout(WAIT_MAX, read).await.unwrap_or(Shown::Unknown);
            self.record_register_call(partition, None, invoked, shown);
        }
        Ok(())
    }
}

/// Consumes as one member for a while.
async fn consume(client: &Client, mut member: impl Membership, dice: &mut Dice) {
    let (stage, until) = (&client.stage, now() + dice.ms(1_000..20_000));
    let (mut coordinator, mut fetcher) =
        (Coordinator::new(client, WORKERS), Fetcher::new(client, dice));
    let mut heartbeat_at = now();
    while stage.worker_stays(until) {
        if now() >= heartbeat_at {
            heartbeat_at = now() + HEARTBEAT_INTERVAL;
            member.heartbeat(&mut coordinator).await;
            follow_assignment(member.owned(), &mut coordinator, &mut fetcher).await;
        }
        for (place, value) in fetcher.poll().await {
            stage.was_read(place, value);
            stage.history.lock().delivered.insert(place);
        }
        // A commit without a response may arrive after a later one and undo it, as in Kafka. The
        // member therefore makes no later one, and its successor fences the delayed commit.
        if dice.percent(15) && commit(&member, &mut coordinator, &fetcher).await.is_none() {
            break;
        }
    }
    if dice.percent(50) {
        member.leave(&mut coordinator).await;
    }
}

/// Stops reading revoked partitions, and starts new ones at their committed offsets.
async fn follow_assignment(
    owned: &[i32],
    coordinator: &mut Coordinator<'_>,
    fetcher: &mut Fetcher<'_>,
) {
    fetcher.retain(owned);
    let (client, reading) = (coordinator.client, fetcher.offsets());
    for &partition in owned.iter().filter(|partition| !reading.contains_key(partition)) {
        let known = client.stage.history.lock().shown.get(&PartitionId(partition as u32)).copied();
        let Some(offset) = coordinator.committed(partition).await else { return };
        if let Some(known) = known.filter(|known| offset < known.to_wire()) {
            let what = format_args!("partition {partition} is committed at {offset} after {known}");
            client.violated("commits_are_kept", what);
        }
        client.log(format_args!("starts partition {partition} at {offset}"));
        fetcher.seek(partition, offset.max(0));
    }
}

/// Commits the positions and records those that succeed. Returns `None` if no response arrives.
async fn commit(
    member: &impl Membership,
    coordinator: &mut Coordinator<'_>,
    fetcher: &Fetcher<'_>,
) -> Option<()> {
    let (client, offsets) = (coordinator.client, fetcher.offsets());
    if offsets.is_empty() {
        return Some(());
    }
    let committed = coordinator.commit(member.identity(), &offsets).await?;
    client.log(format_args!("commits {offsets:?} as {:?}: {committed:?}", member.identity()));
    client.count("offsets committed", committed.len());
    let mut history = client.stage.history.lock();
    for partition in committed {
        let shown = history.shown.entry(PartitionId(partition as u32)).or_default();
        *shown = Offset(offsets[&partition] as u64).max(*shown);
    }
    Some(())
}

//! The Kafka versions of the two readers in [`crate::reading`].

use std::collections::BTreeMap;

use tidelog_client::{Offset, PartitionId};
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::fetcher::{EARLIEST, Fetcher, LATEST, list_offset};
use crate::dice::Dice;
use crate::history::Place;
use crate::invariants::ends_never_go_back::Ends;
use crate::invariants::readers_skip_nothing::Next;
use crate::invariants::reads_are_fresh;
use crate::reading::GLANCE;
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, Stage, now};

impl Stage {
    /// Tails all partitions from their start.
    pub(crate) async fn read_with_kafka(self) -> Result<(), Failure> {
        self.opened().await;
        let client = Client::new(&self, "kafka-reader");
        let mut fetcher = Fetcher::new(&client, &mut Dice::new(self.plan.seed, &client.name));
        (0..self.plan.partitions).for_each(|partition| fetcher.seek(partition as i32, 0));
        let mut next = Next::default();
        while self.follows(&next) {
            for (place, value) in fetcher.poll().await {
                self.history.note("readers_skip_nothing", next.check(place));
                self.was_read(place, value);
            }
        }
        Ok(())
    }

    /// Repeatedly looks up the ends of a random partition, and fetches its last acked record.
    pub(crate) async fn glance_with_kafka(self) -> Result<(), Failure> {
        self.opened().await;
        let client = Client::new(&self, "kafka-glancer");
        let mut dice = Dice::new(self.plan.seed, &client.name);
        let mut ends = BTreeMap::new();
        while now() < self.plan.end {
            sleep(dice.ms(20..1_000)).await;
            let partition = PartitionId(dice.within(0..u64::from(self.plan.partitions)) as u32);
            let acked = self.history.lock().acked_last.get(&partition).cloned();
            let Some((place, value)) = acked else { continue };
            check_ends(&client, place, ends.entry(partition).or_default()).await;
            let invoked = now();
            match timeout(GLANCE, first_from(Fetcher::new(&client, &mut dice), place)).await {
                Ok((at, found)) => {
                    let found = (at == place).then_some(found.as_str());
                    let fresh = reads_are_fresh::check(place, &value, found);
                    self.history.note("reads_are_fresh", fresh);
                }
                Err(_) if self.is_well(invoked, Needs::Partition(partition)) => {
                    client.violated("readers_recover", format_args!("no record at {place:?}"));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }
}

/// Checks that a partition's ends have not decreased, and that they include the `acked` record.
async fn check_ends(client: &Client, acked: Place, ends: &mut Ends) {
    let partition = acked.0.0 as i32;
    let Some(start) = list_offset(client, partition, EARLIEST).await else { return };
    let Some(end) = list_offset(client, partition, LATEST).await else { return };
    client.stage.history.note("ends_never_go_back", ends.check(start, end));
    if end <= acked.1 {
        client
            .violated("reads_are_fresh", format_args!("{acked:?} is acked, but the end is {end}"));
    }
}

/// Polls until a record at or after the given position arrives. An empty response proves nothing,
/// because a deposed leader may not have noticed yet.
async fn first_from(
    mut fetcher: Fetcher<'_>,
    (partition, Offset(offset)): Place,
) -> (Place, String) {
    fetcher.seek(partition.0 as i32, offset as i64);
    loop {
        if let Some(first) = fetcher.poll().await.into_iter().next() {
            return first;
        }
    }
}

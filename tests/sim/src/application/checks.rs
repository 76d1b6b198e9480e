//! Compares what the application has seen with the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::monitor::EventKind;
use tidelog_client::{BoxError, Client, ErrorCode, Position, ReadRecord, Until};
use tokio::time::sleep;

use super::ledger::id;
use super::scenario::{Fate, Service};
use super::{DEAD_LETTERS, DEPLOYMENTS, GROUP, Instance, OUTPUT, TOPIC, World};
use crate::workload::now;

/// The time for the last instance to finish the backlog.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(400);

impl World {
    /// Checks that every record below a committed offset has been finished, or is one that fails.
    pub(super) async fn check_commits(&self, client: &Client) -> Result<(), BoxError> {
        if self.scenario.service == Service::Worker {
            return Ok(());
        }
        let committed = committed(client).await?;
        let entries = self.ledger.entries();
        for (partition, ids) in &entries.read {
            let below = ids.iter().take(committed.get(&partition.0).copied().unwrap_or(0) as usize);
            let is_skipped = |id: &&u64| {
                self.scenario.fate(**id) == Fate::Succeeds && !entries.finished.contains_key(id)
            };
            if let Some(id) = { below }.find(is_skipped) {
                self.ledger.violated(
                    "groups_skip_nothing",
                    format!("record {id} is committed, but not finished"),
                );
            }
        }
        Ok(())
    }

    /// Waits until the last instance has caught up, stops it, and checks the whole run.
    pub(super) async fn check_outcome(
        self: &Arc<Self>,
        client: &Client,
        mut last: Instance,
    ) -> Result<(), BoxError> {
        let log = read_all(client, TOPIC).await?;
        let deadline = now() + CATCH_UP_WITHIN;
        let mut replacements = DEPLOYMENTS + 1..;
        while !self.has_caught_up(client, &log).await? {
            if now() > deadline {
                self.ledger
                    .violated("calls_end_in_time", "the service does not catch up".to_owned());
                break;
            }
            sleep(Duration::from_secs(2)).await;
            // A forgotten record blocks commits until its partition moves. Only the event says so.
            let name = format!("instance-{}", replacements.start - 1);
            if self.ledger.entries().reported.contains(&(name, EventKind::CommitBlocked)) {
                let new = self.start(replacements.next().unwrap_or_default()).await?;
                self.stop(std::mem::replace(&mut last, new)).await;
            }
        }
        self.stop(last).await;
        self.check_commits(client).await?;
        self.check_reads(&log);
        self.check_repeats();
        self.check_topics(client, &log).await?;
        let entries = self.ledger.entries();
        for (name, kind) in entries.owed.difference(&entries.reported) {
            self.ledger
                .violated("failures_are_reported", format!("{name} has not reported {kind:?}"));
        }
        Ok(())
    }

    async fn has_caught_up(&self, client: &Client, log: &[ReadRecord]) -> Result<bool, BoxError> {
        let is_read = self.ledger.entries().read.values().map(Vec::len).sum::<usize>() >= log.len();
        Ok(is_read
            && match self.scenario.service {
                Service::Worker => client.queue(GROUP).describe().await?.unfinished() == 0,
                _ => committed(client).await?.values().sum::<u64>() >= log.len() as u64,
            })
    }

    fn check_reads(&self, log: &[ReadRecord]) {
        let (entries, mut partitions) = (self.ledger.entries(), BTreeMap::<_, Vec<_>>::new());
        log.iter()
            .for_each(|record| partitions.entry(record.partition).or_default().push(id(record)));
        if partitions != entries.read {
            self.ledger.violated(
                "readers_skip_nothing",
                "the reader's records differ from the log".to_owned(),
            );
        }
        let written = BTreeSet::from_iter(log.iter().map(id));
        for id in entries.flushed.difference(&written) {
            self.ledger.violated(
                "flush_means_written",
                format!("record {id} was flushed, but is not in the log"),
            );
        }
        for id in written.iter().filter(|id| self.scenario.fate(**id) == Fate::Succeeds) {
            if !entries.finished.contains_key(id) {
                self.ledger
                    .violated("groups_skip_nothing", format!("record {id} was never finished"));
            }
        }
    }

    fn check_repeats(&self) {
        let invariant = match self.scenario.service {
            Service::View => "outputs_stand_once",
            // A call counts as finished only when its transaction commits.
            Service::ExactlyOnce => return,
            _ if self.scenario.is_clean() => "clean_deployments_repeat_nothing",
            _ => return,
        };
        for (id, times) in self.ledger.entries().finished.iter().filter(|(_, times)| **times > 1) {
            self.ledger.violated(invariant, format!("record {id} was finished {times} times"));
        }
    }

    /// Checks the dead letters and the output of transactions.
    async fn check_topics(&self, client: &Client, log: &[ReadRecord]) -> Result<(), BoxError> {
        let service = self.scenario.service;
        let (good, bad): (Vec<_>, Vec<_>) =
            sorted_ids(log).into_iter().partition(|id| self.scenario.fate(*id) == Fate::Succeeds);
        if matches!(service, Service::ExactlyOnce | Service::Transactions)
            && sorted_ids(&read_all(client, OUTPUT).await?) != good
        {
            self.ledger
                .violated("outputs_stand_once", "the invoices differ from the orders".to_owned());
        }
        let mut letters = sorted_ids(&read_all(client, DEAD_LETTERS).await?);
        if !self.scenario.is_clean() && service != Service::ExactlyOnce {
            letters.dedup();
        }
        if service != Service::Worker && letters != bad {
            self.ledger.violated(
                "groups_skip_nothing",
                format!("the dead letters are {letters:?}, not {bad:?}"),
            );
        }
        Ok(())
    }
}

/// The group's committed offsets, by partition.
async fn committed(client: &Client) -> Result<BTreeMap<u32, u64>, BoxError> {
    let partitions = match client.admin().describe_group(GROUP).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Vec::new(),
        described => described?.partitions,
    };
    let offsets = partitions
        .into_iter()
        .filter_map(|it| Some((it.partition.partition.0, it.committed?.offset.0)));
    Ok(offsets.collect())
}

async fn read_all(client: &Client, topic: &str) -> Result<Vec<ReadRecord>, BoxError> {
    let mut reader =
        client.reader().topic(topic, Position::Earliest).until(Until::End).build().await?;
    let mut records = Vec::new();
    while let Some(record) = reader.recv().await? {
        records.push(record);
    }
    Ok(records)
}

fn sorted_ids(records: &[ReadRecord]) -> Vec<u64> {
    let mut ids = Vec::from_iter(records.iter().map(id));
    ids.sort_unstable();
    ids
}

//! The transaction workload (P16).
//!
//! Producers write to several partitions of [`ACCOUNTS`] in transactions, which they commit, abort
//! or abandon. Read-committed consumers read that topic meanwhile, and two exactly-once runners copy
//! it to [`COPIES`].
//!
//! # Invariants
//!
//! - `lost_write`, `aborted_read`, `torn_transaction`, `duplicate_write` and `offset_identity`: the
//!   rules of `tests/checker`.
//! - `fenced_producers_cannot_commit`: a commit fails once another producer has taken over the id.
//! - `healed_transactions_commit`: without faults, no transaction fails.
//! - `transactions_end`: after the load, no partition and no coordinator has an open transaction.
//! - `offsets_commit_with_records`: a group has the offset of the last transaction that committed.
//! - `copies_are_exact`: the runners have copied each committed record once.

mod consumers;
mod producer;
mod recorder;

use std::time::Duration;

use futures_util::future::{join_all, try_join};
use tidelog_client::admin::{Admin, NewTopic};
use tidelog_client::{Client, PartitionId, TopicPartition};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(crate) use recorder::{Planned, PlannedRecord, Recorder};

use crate::dice::Dice;
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, LOOK, Stage, now};

/// The topic that the producers write. It is compacted in half of the seeds.
pub(crate) const ACCOUNTS: &str = "accounts";

/// The number of partitions of [`ACCOUNTS`].
pub(crate) const PARTITIONS: u32 = 3;

/// The topic that the runners write, which has one partition.
pub(crate) const COPIES: &str = "copies";

/// The group whose offset for partition 0 the Kafka producer commits.
pub(crate) const POSITIONS: &str = "positions";

/// The transaction timeout. It is shorter than many faults.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(4);

/// The time limit for each of the final checks.
const FINISHES_WITHIN: Duration = Duration::from_secs(30);

impl Stage {
    /// Runs all transactional clients, and then the final checks.
    pub(crate) async fn run_transactions(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("auditor").await;
        self.create_accounts(&client).await?;
        let (stop, stopped) = watch::channel(false);
        let copiers = join_all([1, 2].map(|number| self.copy_accounts(number, stopped.clone())));
        let load = async {
            let native = join_all([1, 2].map(|number| self.transact(number)));
            let kafka = async {
                match self.plan.kafka {
                    Some(_) => try_join(self.transact_with_kafka(), self.audit_with_kafka()).await,
                    None => Ok(((), ())),
                }
            };
            let (_, audited, kafka) = tokio::join!(native, self.audit(), kafka);
            audited.and(kafka)?;
            self.check_accounts(&client).await;
            stop.send_replace(true);
            Ok::<_, Failure>(())
        };
        try_join(load, async { Ok(copiers.await) }).await?;
        let admin = client.admin();
        let is_idle = async || Ok(admin.list_unfinished_transactions().await?.is_empty());
        self.eventually(
            Needs::Transactions,
            "transactions_end",
            "a coordinator has an open transaction",
            is_idle,
        )
        .await;
        Ok(())
    }

    /// Reports a violation if a transaction that began at `begun` had no reason to fail.
    pub(crate) fn transaction_failed(&self, who: &str, begun: Duration, why: &str) {
        self.trace.line(format_args!("{who} failed: {why}"));
        if self.is_well(begun, Needs::Transactions) {
            self.history
                .violated("healed_transactions_commit", format!("{who} at {begun:?}: {why}"));
        }
    }

    async fn create_accounts(&self, client: &Client) -> Result<(), Failure> {
        let policy = if self.plan.compacts_accounts() { "compact" } else { "delete" };
        // A mirror stops if it falls further behind than this.
        let choices: &[&str] =
            if self.plan.mirror { &["86400000"] } else { &["0", "3000", "86400000"] };
        let markers_stay = Dice::new(self.plan.seed, "markers").pick(choices);
        let new = NewTopic::new(ACCOUNTS.parse()?).partitions(PARTITIONS);
        let new = new.config("cleanup.policy", policy).config("min.cleanable.dirty.ratio", "0.3");
        let new = new.config("delete.retention.ms", markers_stay);
        self.create(client, "auditor", new.config("segment.bytes", "4096")).await;
        self.create(client, "auditor", NewTopic::new(COPIES.parse()?).partitions(1)).await;
        Ok(())
    }

    async fn check_accounts(&self, client: &Client) {
        let admin = client.admin();
        let is_decided = async || has_no_open_transaction(&admin).await;
        if !self
            .eventually(
                Needs::Transactions,
                "transactions_end",
                "a partition has an open transaction",
                is_decided,
            )
            .await
        {
            return;
        }
        let mut ids = Vec::new();
        let is_read = async || {
            ids = self.read_accounts(client, true).await?;
            Ok(true)
        };
        if !self
            .eventually(Needs::Transactions, "readers_recover", "cannot read the accounts", is_read)
            .await
        {
            return;
        }
        let violations = self.history.lock().transactions.check();
        self.history.lock().violations.extend(violations);
        ids.sort_unstable();
        self.check_position(&admin, &ids).await;
        self.check_copies(client, &ids).await;
    }

    async fn check_position(&self, admin: &Admin, committed: &[u64]) {
        let Some(expected) = self.history.lock().transactions.last_position(committed) else {
            return;
        };
        let has_offset = async || {
            let partitions = admin.describe_group(POSITIONS).await?.partitions;
            Ok(partitions
                .iter()
                .filter_map(|it| it.committed.as_ref())
                .any(|it| it.offset.0 == expected))
        };
        let what = format!("the committed offset is not {expected}");
        self.eventually(Needs::Transactions, "offsets_commit_with_records", &what, has_offset)
            .await;
    }

    async fn check_copies(&self, client: &Client, committed: &[u64]) {
        let mut copies = Vec::new();
        let has_all = async || {
            copies = consumers::read_ids(client, COPIES, |_, _| {}).await?;
            copies.sort_unstable();
            Ok(copies.len() >= committed.len())
        };
        if self
            .eventually(Needs::Transactions, "copies_are_exact", "records are missing", has_all)
            .await
            && copies != committed
        {
            self.history
                .violated("copies_are_exact", format!("{copies:?} instead of {committed:?}"));
        }
    }

    /// Polls `holds`. Reports `what` and returns false if it does not become true in time.
    pub(crate) async fn eventually(
        &self,
        needs: Needs,
        invariant: &'static str,
        what: &str,
        mut holds: impl AsyncFnMut() -> Result<bool, Failure>,
    ) -> bool {
        let begun = now();
        let deadline = || begun.max(self.well_at(needs)) + FINISHES_WITHIN;
        loop {
            match timeout(FINISHES_WITHIN, holds()).await {
                Ok(Ok(true)) => return true,
                _ if now() < deadline() => sleep(LOOK * 10).await,
                last => {
                    self.history.violated(invariant, format!("{what}: {last:?}"));
                    return false;
                }
            }
        }
    }
}

async fn has_no_open_transaction(admin: &Admin) -> Result<bool, Failure> {
    for partition in (0..PARTITIONS).map(PartitionId) {
        let partition = TopicPartition { topic: ACCOUNTS.parse()?, partition };
        if !admin.list_open_transactions(&partition).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

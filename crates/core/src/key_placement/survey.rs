//! The task that reads a partition on its leader, and finds the misplaced keys.
//!
//! A large log takes longer than a request may. So the task finishes even if its caller has left, and
//! keeps its findings for a while. The next query reads only the new records.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::{SurveyKeysRequest, SurveyKeysResponse};
use tidelog_raft::ReadPause;
use tidelog_types::partitioner::KeyHash;
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset, RaftGroupId};
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::findings::Findings;
use crate::cluster::Cluster;
use crate::partition::{
    Batches, LogReader, Need, decode, fresh_view, led_partition, serving, wait_until_readable,
};
use crate::{Core, Error, invalid, limits};

/// How many bytes are read from the log in one step.
const STEP_BYTES: usize = 256 << 10;

/// How long a caller waits for the findings before it is told to retry.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the findings are kept after the last query.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// How long, and how often, the leader looks for a moment without a batch in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const DRAIN_INTERVAL: Duration = Duration::from_millis(5);

/// Asks for findings that cover every acknowledged record.
#[derive(Debug)]
pub(super) struct Query {
    /// The topic's partition count.
    partitions: u32,
    reply: oneshot::Sender<Result<Findings, Error>>,
}

struct Survey {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    group: RaftGroupId,
    /// Covers only records below the last stable offset, because later ones may be aborted.
    findings: Option<Findings>,
}

/// Handles `SurveyKeys` on a partition's leader.
pub(crate) async fn survey_keys(
    core: &Arc<Core>,
    request: &SurveyKeysRequest,
) -> Result<SurveyKeysResponse, Error> {
    let group = request.partition[..].try_into().ok().filter(|_| request.partitions > 0);
    let group =
        group.ok_or_else(|| invalid("the partition or the partition count is malformed"))?;
    let (cluster, group) = (core.cluster()?, RaftGroupId::from_bytes(group));
    if let Some(hash) = KeyHash::from_name(&request.enforced_hash) {
        wait_until_enforced(&cluster, group, hash).await?;
    }
    let findings = findings(core, &cluster, group, request.partitions).await?;
    let misplaced = KeyHash::ALL.into_iter().filter_map(|hash| {
        Some((hash.name().to_owned(), findings.misplaced(hash, request.counted())?.to_wire()))
    });
    Ok(SurveyKeysResponse { misplaced: misplaced.collect() })
}

/// Returns the findings for a partition that this broker leads.
pub(super) async fn findings(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    partitions: u32,
) -> Result<Findings, Error> {
    serving(cluster, group, Need::Leader)?;
    let start = |queries| {
        let (core, cluster) = (Arc::clone(core), Arc::clone(cluster));
        Survey { core, cluster, group, findings: None }.run(queries)
    };
    let mailbox = core.placement_checks.surveys.mailbox(group, start);
    let (reply, response) = oneshot::channel();
    let query = async {
        mailbox.send(Query { partitions, reply }).await.ok()?;
        response.await.ok()
    };
    let result = timeout(QUERY_TIMEOUT, query).await.ok().flatten();
    result.unwrap_or_else(|| Err(not_yet("the leader is still reading the partition's keys")))
}

/// Waits until the batches that the leader admitted without `hash` are in the log.
async fn wait_until_enforced(
    cluster: &Cluster,
    group: RaftGroupId,
    hash: KeyHash,
) -> Result<(), Error> {
    let replica = serving(cluster, group, Need::Leader)?.replica;
    if replica.batch_rules().placement.is_none_or(|placement| placement.hash != hash) {
        return Err(not_yet("the leader has not applied the topic's key.hash yet"));
    }
    // A busy partition always has a batch in flight, but after this long it is a newer one.
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while replica.share.used() > 0 && Instant::now() < deadline {
        sleep(DRAIN_INTERVAL).await;
    }
    Ok(())
}

impl Survey {
    async fn run(mut self, mut queries: mpsc::Receiver<Query>) {
        let stopped = self.core.stopped();
        tokio::select! {
            biased;
            () = stopped => {}
            () = self.serve(&mut queries) => {}
        }
    }

    async fn serve(&mut self, queries: &mut mpsc::Receiver<Query>) {
        loop {
            match timeout(IDLE_TIMEOUT, queries.recv()).await {
                Ok(Some(Query { partitions, reply })) => {
                    drop(reply.send(self.catch_up(partitions).await));
                }
                Ok(None) => return,
                Err(_) if self.core.placement_checks.surveys.retire(&self.group, queries) => return,
                Err(_) => {}
            }
        }
    }

    async fn catch_up(&mut self, partitions: u32) -> Result<Findings, Error> {
        let partition = led_partition(&self.cluster, self.group)?;
        let end = fresh_view(&self.core, &self.cluster, &partition).await?.progress.high_watermark;
        wait_until_readable(&partition, end).await?;
        drop(partition);
        let kept = self.findings.take();
        let kept = kept.filter(|kept| kept.partitions == partitions && kept.next <= end);
        let findings = kept.unwrap_or_else(|| Findings::new(self.group.partition.0, partitions));
        let stable = self.read(findings, Isolation::ReadCommitted, end).await?;
        self.findings = Some(stable.clone());
        // An open transaction may still commit its keys.
        self.read(stable, Isolation::ReadUncommitted, end).await
    }

    /// Adds the records below `end` that `isolation` shows.
    async fn read(
        &self,
        mut findings: Findings,
        isolation: Isolation,
        end: Offset,
    ) -> Result<Findings, Error> {
        let mut pause = ReadPause::default();
        loop {
            let mut reader = LogReader::new(led_partition(&self.cluster, self.group)?, isolation);
            let view = reader.partition.watermarks();
            reader.pause = pause;
            reader.refresh(&view);
            let from = findings.next.max(view.progress.log_start);
            if from >= end.min(reader.end(&view)) {
                findings.trim(view.progress.log_start);
                return Ok(findings);
            }
            match reader.throttled_until(from) {
                Some(due) => sleep_until(due).await,
                None => yield_now().await,
            }
            match reader.read(&self.core, from, STEP_BYTES).await {
                Ok(batches) => findings = self.add(findings, batches).await?,
                // Retention has overtaken the survey.
                Err(_) if from < reader.partition.watermarks().progress.log_start => {}
                Err(error) => return Err(error),
            }
            pause = reader.pause;
        }
    }

    async fn add(&self, mut findings: Findings, read: Batches) -> Result<Findings, Error> {
        let Batches { batches, aborted } = read;
        if batches.is_empty() {
            return Err(not_yet("the log has changed"));
        }
        let add = move |batches| (findings.add_batches(batches, &aborted), findings);
        let (added, findings) = decode(&self.core, batches, add).await?;
        if let Err(err) = added {
            let message = format!("cannot read the keys at offset {}: {err}", findings.next);
            return Err(Error::new(ErrorCode::CorruptMessage, message));
        }
        Ok(findings)
    }
}

fn not_yet(reason: &str) -> Error {
    Error::new(ErrorCode::OffsetNotAvailable, reason).with_retry_after(limits::RETRY_AFTER)
}

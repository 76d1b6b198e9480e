//! Starts and monitors the local cluster of a benchmark.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tidelog_client::admin::{HealthStatus, OffsetAt, RaftDescription};
use tidelog_client::{BrokerId, Client, TopicPartition};
use tidelog_terminal::{Failure, Globals, Interrupt};
use tokio::time::{Instant, sleep};

use super::interrupted;
use super::topic::Topic;
use crate::local::{Broker, Error, LocalCluster, Setup, WorkDir};

/// How long to wait for brokers to become ready.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// The default request timeout. It is long because creating a thousand partitions is slow.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum poll interval, which limits the precision of times measured by polling.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The number of partitions per request, chosen to stay within the broker's limit.
const PARTITIONS_PER_REQUEST: usize = 500;

/// A partition, and the state of its Raft group as its leader reports it.
type Leader = (TopicPartition, RaftDescription);

/// Runs `work` until it finishes or Ctrl-C is pressed. `work` gets an empty directory: `dir` if
/// given, or else a temporary one. The temporary directory is deleted unless `work` fails.
pub(super) async fn in_work_dir<T>(
    dir: Option<&Path>,
    prefix: &str,
    work: impl AsyncFnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let work_dir = WorkDir::new(dir, prefix).map_err(local)?;
    let mut interrupt = Interrupt::listen()?;
    // On Ctrl-C, `work` is dropped, which kills its brokers. The early return then drops
    // `work_dir`, which deletes the directory if it is temporary.
    let done = interrupt.race(work(work_dir.path())).await.ok_or_else(interrupted)?;
    done.map_err(|failure| {
        failure.next_step(format!(
            "the brokers' data and log files are kept in {}",
            work_dir.keep().display()
        ))
    })
}

/// Starts `nodes` brokers under `dir` with extra `settings`, and waits until all are ready.
pub(super) async fn start(
    dir: &Path,
    nodes: u32,
    settings: toml::Table,
) -> Result<LocalCluster, Failure> {
    let setup = Setup { settings, ..Setup::new(dir, nodes).map_err(local)? };
    let mut cluster = LocalCluster::create(&setup).map_err(local)?;
    cluster.start_all().map_err(local)?;
    cluster.ready(READY_TIMEOUT).await.map_err(local)?;
    Ok(cluster)
}

/// Connects a new client to the cluster.
pub(super) async fn connect(globals: &Globals, cluster: &LocalCluster) -> Result<Client, Failure> {
    connect_to(globals, cluster.bootstrap()).await
}

/// Connects a new client to the given broker addresses.
pub(super) async fn connect_to(globals: &Globals, brokers: Vec<String>) -> Result<Client, Failure> {
    let client = Client::builder(brokers).client_id("tidelog-bench");
    let client = client.request_timeout(globals.timeout.unwrap_or(REQUEST_TIMEOUT));
    Ok(client.connect().await?)
}

/// Waits until the partition has a leader that satisfies `wanted`, and returns its id.
pub(super) async fn leader(
    client: &Client,
    topic: &Topic,
    partition: u32,
    within: Duration,
    wanted: impl Fn(u32) -> bool,
) -> Result<u32, Failure> {
    let mut found = 0;
    let what = format!("{}/{partition} did not elect a leader", topic.name);
    until(&what, within, async || {
        let info = client.admin().describe_topic(&topic.name).await?;
        let leader = info.partitions.get(partition as usize).and_then(|p| p.leader.as_ref());
        found = leader.map_or(0, |leader| leader.broker.0);
        Ok(leader.is_some() && wanted(found))
    })
    .await?;
    Ok(found)
}

/// Waits until the cluster reports that it is healthy and every replica of `topic` is at most
/// `lag_max` entries behind its leader.
pub(super) async fn in_sync(
    client: &Client,
    topic: &Topic,
    lag_max: u64,
    within: Duration,
) -> Result<(), Failure> {
    until("some replicas did not catch up", within, async || {
        if client.admin().health().await?.status != HealthStatus::Healthy {
            return Ok(false);
        }
        let rafts = leaders(client, topic).await?;
        Ok(rafts.iter().all(|(_, raft)| is_in_sync(raft, lag_max)))
    })
    .await
}

/// Waits until every replica on a restarted broker has reached its leader's current commit index.
/// This asks the restarted broker for its progress, because a leader may still report the progress
/// from before the restart.
pub(super) async fn caught_up(
    client: &Client,
    topic: &Topic,
    broker: &Broker,
    within: Duration,
) -> Result<(), Failure> {
    let (id, address) = (BrokerId(broker.id()), broker.ports().client_address());
    let mut goals = Vec::new();
    until("some leaders did not report their commit index", within, async || {
        goals = leaders(client, topic).await?;
        Ok(true)
    })
    .await?;
    goals.retain(|(_, raft)| raft.replicas.iter().any(|replica| replica.broker == id));
    until(&format!("broker {id} did not catch up"), within, async || {
        for part in goals.chunks(PARTITIONS_PER_REQUEST) {
            let names = part.iter().map(|(name, _)| name.clone());
            let own = client.admin().describe_rafts_at(&address, names).await?;
            for ((_, leader), (_, own)) in part.iter().zip(own) {
                let own = own?;
                let behind = own.last_log < leader.committed;
                if behind || own.leader.is_none() || own.quarantined.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    })
    .await
}

/// Returns the Raft state of every partition of `topic`, as reported by the partition's leader.
///
/// Looks up the leaders on every call. The client's cached leaders may predate the last election,
/// and a former leader would still respond.
async fn leaders(client: &Client, topic: &Topic) -> Result<Vec<Leader>, Failure> {
    let info = client.admin().describe_topic(&topic.name).await?;
    let mut by_address = BTreeMap::<_, Vec<_>>::new();
    for (name, info) in topic.all().into_iter().zip(info.partitions) {
        let address = info.leader.and_then(|leader| leader.address);
        let address = address.ok_or_else(|| Failure::new(format!("{name} has no leader")))?;
        by_address.entry(address).or_default().push(name);
    }
    let mut all = Vec::new();
    for (address, names) in by_address {
        for part in names.chunks(PARTITIONS_PER_REQUEST) {
            let rafts = client.admin().describe_rafts_at(&address, part.to_vec()).await?;
            for (name, raft) in rafts {
                let raft = raft?;
                if !raft.leads {
                    return Err(Failure::new(format!("the leader of {name} has just changed")));
                }
                all.push((name, raft));
            }
        }
    }
    Ok(all)
}

fn is_in_sync(raft: &RaftDescription, lag_max: u64) -> bool {
    raft.replicas.iter().all(|replica| {
        let leads = Some(replica.broker) == raft.leader;
        let near = replica.matched.is_some() && replica.lag_entries.unwrap_or(0) <= lag_max;
        replica.alive && replica.voter && (leads || near)
    })
}

/// Waits until every partition of `topic` has a leader that serves requests. The broker `dead`, if
/// given, does not count as a leader.
pub(super) async fn serving(
    globals: &Globals,
    cluster: &LocalCluster,
    topic: &Topic,
    dead: Option<u32>,
    within: Duration,
) -> Result<(), Failure> {
    let client = connect(globals, cluster).await?;
    let what = format!("some partitions of {} did not elect a leader", topic.name);
    until(&what, within, async || {
        let info = client.admin().describe_topic(&topic.name).await?;
        let led = |leader: Option<BrokerId>| leader.is_some_and(|leader| Some(leader.0) != dead);
        let mut leaders = info.partitions.iter().map(|p| p.leader.as_ref().map(|l| l.broker));
        Ok(info.partitions.len() == topic.partitions as usize && leaders.all(led))
    })
    .await?;
    // Check that every leader serves requests by listing the end offsets. A leader answers that
    // request only after a quorum has confirmed its leadership. Use a new client, because the
    // existing one may have cached former leaders.
    let client = connect(globals, cluster).await?;
    topic.offsets(&client, OffsetAt::Latest).await.map(drop)
}

/// Polls the condition `holds` until it returns true. Errors are retried until the deadline,
/// because a broker that is being killed may fail requests.
pub(super) async fn until(
    message: &str,
    within: Duration,
    mut holds: impl AsyncFnMut() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let deadline = Instant::now() + within;
    loop {
        let asked = Instant::now();
        let result = holds().await;
        if matches!(result, Ok(true)) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let message = format!("{message} within {} s", within.as_secs());
            return Err(match result {
                Ok(_) => Failure::new(message),
                Err(failure) => failure.at(|why| format!("{message}: {why}")),
            });
        }
        // Spend at most half of the time polling, so that polling does not slow down the cluster.
        sleep(POLL_INTERVAL.max(asked.elapsed())).await;
    }
}

/// Wraps an error from managing the local broker processes in a command failure.
pub(super) fn local(err: Error) -> Failure {
    Failure::because("the local cluster failed", &err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_reports_the_last_error() {
        let within = Duration::ZERO;
        let message = until("it is not there", within, async || Ok(false)).await.unwrap_err();
        assert_eq!(message.to_string(), "it is not there within 0 s");
        let message = until("it is not there", within, async || Err(Failure::new("refused"))).await;
        assert_eq!(message.unwrap_err().to_string(), "it is not there within 0 s: refused");
    }

    #[tokio::test]
    async fn transient_errors_are_retried() {
        let mut asked = 0;
        let holds = async || {
            asked += 1;
            if asked < 3 { Err(Failure::new("refused")) } else { Ok(true) }
        };
        until("it is not there", Duration::from_secs(3), holds).await.unwrap();
        assert_eq!(asked, 3);
    }
}

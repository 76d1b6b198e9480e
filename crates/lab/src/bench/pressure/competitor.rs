//! The workloads that `bench pressure` runs alongside a light produce load, to measure how much
//! they slow it down.

use std::convert::Infallible;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use futures_util::FutureExt;
use rustix::process::setpriority_process;
use tidelog_client::{Client, PartitionId, Position};
use tidelog_terminal::{Failure, Globals};
use tidelog_types::RaftGroupId;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::super::nodes;
use super::super::payload::Payloads;
use super::super::produce::Acks;
use super::super::progress::Counter;
use super::super::source::Plan;
use super::super::topic::Topic;
use super::super::verify::{bytes_of, next_batch, read_to_end};
use super::bystander::Bystander;
use super::{PressureArgs, VALUE_BYTES};
use crate::local::LocalCluster;

/// The number of partitions in the topic that the competing consumers read.
const STORED_PARTITIONS: u32 = 4;

/// Pause of a slow consumer after each batch.
const SLOW_CONSUMER_DELAY: Duration = Duration::from_millis(200);

/// The nice value for competing clients, which is the lowest priority.
const LOWEST_PRIORITY: i32 = 19;

/// A workload that competes for resources with the light produce load whose latency is measured.
#[derive(Clone)]
pub(super) struct Pressure {
    kind: Kind,
    globals: Globals,
    brokers: Vec<String>,
    /// Counts the data that this workload has read or written, over all rounds of the benchmark.
    pub(super) counter: Arc<Counter>,
}

#[derive(Clone)]
enum Kind {
    /// A consumer that processes records much more slowly than the broker can send them.
    SlowConsumer(Stored),
    /// A consumer that reads a topic from the start after it is evicted from the page cache.
    ColdReads(Stored),
    /// A producer that writes to one partition of another topic as fast as possible.
    HotPartition(Topic),
    /// Writes as many bytes as `HotPartition`, but directly to the disk. Comparing the two shows
    /// how much latency comes from disk contention rather than from the broker.
    Bystander(Bystander),
}

/// A topic that was filled with records in advance.
#[derive(Clone)]
struct Stored {
    topic: Topic,
    /// The directories of all its replicas.
    replicas: Vec<PathBuf>,
}

impl Stored {
    /// Creates the topic and writes `megabytes` of records to it.
    async fn fill(
        globals: &Globals,
        cluster: &LocalCluster,
        client: &Client,
        megabytes: u64,
    ) -> Result<Self, Failure> {
        let topic = Topic::create(client, "stored", STORED_PARTITIONS).await?;
        let plan = Plan {
            records: Some(megabytes * 1_000_000 / u64::from(VALUE_BYTES)),
            ..Plan::new(&topic)
        };
        let payloads = Payloads::random(VALUE_BYTES);
        let writer = nodes::connect(globals, cluster).await?;
        plan.start(&[writer], |_| Acks::new(payloads.clone())).await?.join().await?;
        let id = client.admin().describe_topic(&topic.name).await?.id;
        let groups =
            (0..topic.partitions).map(|partition| RaftGroupId::new(id, PartitionId(partition)));
        let on_all = |group: RaftGroupId| {
            let brokers = cluster.brokers().iter();
            brokers.map(move |broker| broker.data_dir().join(group.to_string()))
        };
        let replicas = groups.flat_map(on_all).collect();
        Ok(Self { topic, replicas })
    }
}

impl Pressure {
    /// Creates one workload of each kind for the cluster in `dir`, in the order they run.
    pub(super) async fn all(
        globals: &Globals,
        args: &PressureArgs,
        dir: &Path,
        cluster: &LocalCluster,
        client: &Client,
    ) -> Result<[Self; 4], Failure> {
        let pressure = |kind| Self {
            kind,
            globals: globals.clone(),
            brokers: cluster.bootstrap(),
            counter: Arc::default(),
        };
        let stored = Stored::fill(globals, cluster, client, args.stored).await?;
        let hot = pressure(Kind::HotPartition(Topic::create(client, "hot", 1).await?));
        let bystander =
            Bystander::new(dir, Arc::clone(&hot.counter), Duration::from_secs(args.seconds));
        Ok([
            pressure(Kind::SlowConsumer(stored.clone())),
            pressure(Kind::ColdReads(stored)),
            hot,
            pressure(Kind::Bystander(bystander)),
        ])
    }

    pub(super) const fn name(&self) -> &'static str {
        match self.kind {
            Kind::SlowConsumer(_) => "a slow consumer",
            Kind::ColdReads(_) => "cold reads",
            Kind::HotPartition(_) => "a hot partition",
            Kind::Bystander(_) => "as much written by another program",
        }
    }

    /// Runs this workload until `work` completes.
    ///
    /// The competing client runs on a separate low-priority thread, because it stands in for a
    /// client on another machine. The benchmark should measure the brokers' work, not the client's
    /// CPU usage.
    pub(super) async fn beside<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let ((stop, stopped), (end, mut ended)) = (oneshot::channel(), oneshot::channel());
        let pressure = self.clone();
        // After Ctrl-C, no task waits for the workload's result, so ignore a failure to send it.
        let run_load = move || drop(end.send(pressure.run_until(stopped)));
        let cannot = |err| Failure::because("cannot start the competing workload's thread", &err);
        thread::Builder::new().name("competitor".to_owned()).spawn(run_load).map_err(cannot)?;
        let gone = || {
            Failure::new(format!("the competing workload ({}) stopped unexpectedly", self.name()))
        };
        let done = tokio::select! {
            biased;
            done = work => done,
            early = &mut ended => return Err(early.ok().and_then(Result::err).unwrap_or_else(gone)),
        };
        drop(stop);
        ended.await.map_err(|_| gone())?.and(done)
    }

    /// Runs the workload on the current thread at the lowest priority, until the sender of
    /// `stopped` is dropped.
    fn run_until(&self, stopped: oneshot::Receiver<Infallible>) -> Result<(), Failure> {
        // On Linux this lowers the priority of only the calling thread, not of the whole process.
        // See `setpriority(2)`.
        setpriority_process(None, LOWEST_PRIORITY)
            .map_err(|err| Failure::because("cannot lower the thread's priority", &err))?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|err| Failure::because("cannot start an async runtime", &err))?;
        let load = async {
            tokio::select! {
                biased;
                _ = stopped => Ok(()),
                ended = self.run_load() => ended,
            }
        };
        runtime.block_on(load.boxed_local())
    }

    async fn run_load(&self) -> Result<(), Failure> {
        let client = nodes::connect_to(&self.globals, self.brokers.clone()).await?;
        match &self.kind {
            Kind::SlowConsumer(stored) => loop {
                self.read(&client, &stored.topic, Some(SLOW_CONSUMER_DELAY)).await?;
            },
            Kind::ColdReads(stored) => loop {
                for replica in &stored.replicas {
                    evict_from_cache(replica).map_err(|err| {
                        Failure::because("cannot evict files from the page cache", &err)
                    })?;
                }
                self.read(&client, &stored.topic, None).await?;
            },
            Kind::HotPartition(topic) => {
                let plan = Plan { counter: Arc::clone(&self.counter), ..Plan::new(topic) };
                let payloads = Payloads::random(VALUE_BYTES);
                let sources = plan.start(&[client], |_| Acks::new(payloads.clone())).await?;
                sources.join().await.map(drop)
            }
            Kind::Bystander(bystander) => {
                let written = bystander.write(&self.counter).await;
                written.map_err(|err| Failure::because("cannot write to the brokers' disk", &err))
            }
        }
    }

    /// Reads a topic from its start to its end, with a `pause` after each batch.
    async fn read(
        &self,
        client: &Client,
        topic: &Topic,
        pause: Option<Duration>,
    ) -> Result<(), Failure> {
        let all = (0..topic.partitions).map(|partition| (partition, Position::Earliest));
        let mut reader = read_to_end(client, topic, all).await?;
        while let Some(batch) = next_batch(&mut reader).await? {
            self.counter.add(batch.len() as u64, bytes_of(&batch));
            if let Some(pause) = pause {
                sleep(pause).await;
            }
        }
        Ok(())
    }
}

/// Evicts the files in the directory `replica` from the OS page cache. Other files stay cached, so
/// that the brokers don't have to reread the segments that they are writing to.
fn evict_from_cache(replica: &Path) -> io::Result<()> {
    for entry in fs::read_dir(replica)? {
        let file = File::open(entry?.path());
        match file.and_then(|file| drop_cache(&file)) {
            // The broker may have deleted the file since it was listed.
            Err(err) if err.kind() == io::ErrorKind::NotFound => {}
            done => done?,
        }
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn drop_cache(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
fn drop_cache(_file: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

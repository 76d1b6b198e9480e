//! The kinds of pressure, and who exerts them.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::process::setpriority_process;
use tidelog_client::{Client, PartitionId, Position, Until};
use tidelog_types::GroupId;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::super::nodes;
use super::super::payload::Payloads;
use super::super::produce::Acks;
use super::super::source::Plan;
use super::super::topic::Topic;
use super::super::verify::{bytes_of, next_batch};
use super::super::watched::Counter;
use super::bystander::Bystander;
use super::{PressureArgs, VALUE_BYTES, create};
use crate::Failure;
use crate::args::Globals;
use crate::local::LocalCluster;

/// Partitions of the topic that is there to be read.
const STORED_PARTITIONS: u32 = 4;

/// Pause of a slow consumer after each batch.
const SLOWNESS: Duration = Duration::from_millis(200);

/// The nice value of who presses: the least urgent there is.
const NICEST: i32 = 19;

/// What a quiet load has to live with.
#[derive(Clone)]
pub(super) struct Pressure {
    kind: Kind,
    globals: Globals,
    brokers: Vec<String>,
    /// What it has read or written, in all its turns.
    pub(super) counter: Arc<Counter>,
}

#[derive(Clone)]
enum Kind {
    /// A consumer takes what it is sent far more slowly than it is there.
    SlowConsumer(Stored),
    /// A consumer reads from the start what is in no cache any more.
    ColdReads(Stored),
    /// One partition of another topic takes records as fast as acks come.
    HotPartition(Topic),
    /// Not the brokers but another program writes as much, to compare with.
    Bystander(Bystander),
}

/// A topic that holds something.
#[derive(Clone)]
struct Stored {
    topic: Topic,
    /// The directories of all its replicas.
    replicas: Vec<PathBuf>,
}

impl Stored {
    /// Creates the topic, and writes so many megabytes to it.
    async fn fill(
        globals: &Globals,
        cluster: &LocalCluster,
        client: &Client,
        megabytes: u64,
    ) -> Result<Self, Failure> {
        let topic = create(client, "stored", STORED_PARTITIONS).await?;
        let plan = Plan {
            records: Some(megabytes * 1_000_000 / u64::from(VALUE_BYTES)),
            ..Plan::new(&topic)
        };
        let payloads = Payloads::random(VALUE_BYTES);
        let writer = nodes::connect(globals, cluster).await?;
        plan.start(&[writer], |_, _| Acks::new(payloads.clone())).await?.join().await?;
        let id = client.admin().describe_topic(&topic.name).await?.id;
        let groups =
            (0..topic.partitions).map(|partition| GroupId::new(id, PartitionId(partition)));
        let on_all = |group: GroupId| {
            let brokers = cluster.brokers().iter();
            brokers.map(move |broker| broker.data_dir().join(group.to_string()))
        };
        let replicas = groups.flat_map(on_all).collect();
        Ok(Self { topic, replicas })
    }
}

impl Pressure {
    /// One of each kind, in the order of their turns, on the cluster in `dir`.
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
        let hot = pressure(Kind::HotPartition(create(client, "hot", 1).await?));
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

    /// Presses for as long as `work` takes.
    ///
    /// Its client stands for one on another machine, so it has a thread of its own that gives way to all others: what
    /// counts is what the brokers do for it, not what it does itself.
    pub(super) async fn beside<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let ((stop, stopped), (end, mut ended)) = (oneshot::channel(), oneshot::channel());
        let pressure = self.clone();
        // Nobody listens after Ctrl-C.
        let press = move || drop(end.send(pressure.press_until(stopped)));
        let cannot = |err| Failure::because("start a thread", &err);
        thread::Builder::new().name("press".to_owned()).spawn(press).map_err(cannot)?;
        let gone = || Failure::new(format!("{} has ended", self.name()));
        let done = tokio::select! {
            biased;
            done = work => done,
            early = &mut ended => return Err(early.ok().and_then(Result::err).unwrap_or_else(gone)),
        };
        drop(stop);
        ended.await.map_err(|_| gone())?.and(done)
    }

    /// Blocks this thread until the sender of `stopped` is dropped.
    fn press_until(&self, stopped: oneshot::Receiver<Infallible>) -> Result<(), Failure> {
        // Linux has a nice value for each thread, see `setpriority(2)`.
        setpriority_process(None, NICEST).map_err(|err| Failure::because("give way", &err))?;
        let runtime = Builder::new_current_thread().enable_all().build();
        runtime.map_err(|err| Failure::because("start a runtime", &err))?.block_on(async {
            tokio::select! {
                biased;
                _ = stopped => Ok(()),
                ended = self.press() => ended,
            }
        })
    }

    async fn press(&self) -> Result<(), Failure> {
        let client = nodes::connect_to(&self.globals, self.brokers.clone()).await?;
        match &self.kind {
            Kind::SlowConsumer(stored) => loop {
                self.read(&client, &stored.topic, Some(SLOWNESS)).await?;
            },
            Kind::ColdReads(stored) => loop {
                for replica in &stored.replicas {
                    forget(replica).map_err(|err| Failure::because("drop what is cached", &err))?;
                }
                self.read(&client, &stored.topic, None).await?;
            },
            Kind::HotPartition(topic) => {
                let plan = Plan { counter: Arc::clone(&self.counter), ..Plan::new(topic) };
                let payloads = Payloads::random(VALUE_BYTES);
                let sources = plan.start(&[client], |_, _| Acks::new(payloads.clone())).await?;
                sources.join().await.map(drop)
            }
            Kind::Bystander(bystander) => {
                let written = bystander.write(&self.counter).await;
                written.map_err(|err| Failure::because("write beside the brokers", &err))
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
        let all = (0..topic.partitions).map(PartitionId);
        let reader = all.fold(client.reader().until(Until::End), |reader, partition| {
            reader.partition(topic.name.clone(), partition, Position::Earliest)
        });
        let mut reader = reader.build().await?;
        while let Some(batch) = next_batch(&mut reader).await? {
            self.counter.add(batch.len() as u64, bytes_of(&batch));
            if let Some(pause) = pause {
                sleep(pause).await;
            }
        }
        Ok(())
    }
}

/// Has the system drop what it caches of the files in `replica`, and of no others: a segment that is written to
/// would first have to be read again.
fn forget(replica: &Path) -> io::Result<()> {
    for entry in fs::read_dir(replica)? {
        let file = File::open(entry?.path());
        match file.and_then(|file| drop_cache(&file)) {
            // Brokers create and delete files meanwhile.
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

//! The steps of the demo on a local cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, TopicName};
use tidelog_terminal::connection::Access;
use tidelog_terminal::progress::Step;
use tidelog_terminal::thousands;
use tokio::time::{Instant, sleep};

use super::load::{Load, REDRAW_INTERVAL, connect, in_flight_max};
use super::report::{Kill, Report, Shape};
use super::syncs::SyncWatch;
use super::verifier::run_verifier;
use super::{Args, BROKERS, Error, LoadSetup, PARTITIONS, TOPIC};
use crate::local::{LocalCluster, Setup};

/// The partition whose leader is killed.
const VICTIM: u32 = 1;
/// The number of records that must be in flight on that partition when its leader is killed.
const IN_FLIGHT_AT_KILL: u64 = 1_000;
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the whole demo below `dir`.
pub(super) async fn run_scenario(args: &Args, dir: &Path) -> Result<Report, Error> {
    let seed = args.seed.unwrap_or_else(rand::random);
    if cfg!(debug_assertions) {
        eprintln!(
            "this is the partly optimized dev build; `cargo run --release -- demo` is faster"
        );
    }
    eprintln!("starting {BROKERS} brokers in {} (seed {seed})", dir.display());
    let setup = Setup::new(dir, BROKERS)?;
    let mut cluster = LocalCluster::create(&setup)?;
    cluster.start_all()?;
    cluster.ready(READY_TIMEOUT).await?;
    let client = connect(&cluster.bootstrap(), "demo").await?;
    create_topic(&client).await?;
    let syncs = SyncWatch::start(&cluster);

    let load = LoadSetup {
        bootstrap: cluster.bootstrap(),
        topic: TOPIC.to_owned(),
        partitions: PARTITIONS,
        producers: args.producers,
        records: Some(args.records),
        in_flight_max: in_flight_max(args),
        pause: Duration::ZERO,
        seed,
        dir: dir.to_owned(),
    };
    let mut step = Step::new("producing", args.records);
    let mut load = Load::start(load).await?;
    let kill = kill_under_load(&mut cluster, &client, &load, &mut step, args.records).await?;
    let stats = Arc::clone(load.stats());
    load.join_with_progress(step).await?;
    cluster.ready(READY_TIMEOUT).await?;
    drop(client);
    let brokers = syncs.end().await;

    eprintln!("killing and restarting all {BROKERS} brokers");
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.ready(READY_TIMEOUT).await?;
    let verdict =
        run_verifier(args, &setup.binary, &cluster.bootstrap(), &Access::default(), TOPIC, dir)
            .await?;

    let shape = Shape {
        brokers: BROKERS,
        topic: TOPIC.to_owned(),
        partitions: PARTITIONS,
        replicas: BROKERS,
        producers: args.producers,
    };
    let pause = stats.longest_pause(VICTIM);
    Ok(Report { kill: Some(kill), brokers, ..Report::new(verdict, &stats, pause, seed, shape) })
}

/// Kills a partition's leader with SIGKILL, and restarts that broker after a new leader is elected.
/// The kill waits until half of all records are acked and the partition has many records in flight.
async fn kill_under_load(
    cluster: &mut LocalCluster,
    client: &Client,
    load: &Load,
    step: &mut Step,
    records: u64,
) -> Result<Kill, Error> {
    let stats = load.stats();
    let broker = wait_for_leader(client, VICTIM, |_| true).await?;
    // The leader is killed only when its partition has this many records in flight. Lower the
    // threshold for a small run, which would never reach `IN_FLIGHT_AT_KILL`.
    let in_flight_min = IN_FLIGHT_AT_KILL.min(records / 40);
    let mut last_update = Instant::now();
    stats
        .until(|stats| {
            if last_update.elapsed() >= REDRAW_INTERVAL {
                last_update = Instant::now();
                step.reach(stats.acked());
            }
            // Wait until half of the records are acked and enough are in flight. If the producers
            // finish first, kill the leader anyway: the report shows how many records were actually
            // in flight.
            let due = stats.acked() >= records / 2 && stats.in_flight(VICTIM) >= in_flight_min;
            due || load.is_done()
        })
        .await;
    let in_flight = stats.in_flight(VICTIM);
    stats.watch(VICTIM);
    cluster.broker_mut(broker).kill()?;
    step.say(&format!(
        "killed broker {broker}, leader of {TOPIC}/{VICTIM}, with {} records in flight",
        thousands(in_flight)
    ));
    let new_leader = wait_for_leader(client, VICTIM, |leader| leader != broker).await?;
    cluster.broker_mut(broker).start()?;
    step.say(&format!("broker {new_leader} now leads {TOPIC}/{VICTIM}; restarted broker {broker}"));
    Ok(Kill { partition: VICTIM, broker, new_leader: Some(new_leader), in_flight })
}

async fn create_topic(client: &Client) -> Result<(), Error> {
    let name = TopicName::new(TOPIC).map_err(tidelog_client::Error::from)?;
    let topic = NewTopic::new(name).partitions(PARTITIONS).replication_factor(BROKERS);
    let created = client.admin().create_topics([topic]).await?;
    created.into_iter().try_for_each(|(_, created)| created.map(drop))?;
    for partition in 0..PARTITIONS {
        wait_for_leader(client, partition, |_| true).await?;
    }
    Ok(())
}

/// Waits until the partition has a leader that satisfies `wanted`.
async fn wait_for_leader(
    client: &Client,
    partition: u32,
    wanted: impl Fn(u32) -> bool,
) -> Result<u32, Error> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        // Retry errors until the deadline, because a broker that is being killed may fail requests.
        let found = leader_now(client, TOPIC, partition).await;
        match found {
            Ok(Some(leader)) if wanted(leader) => return Ok(leader),
            Err(err) if Instant::now() >= deadline => return Err(err),
            Ok(_) if Instant::now() >= deadline => {
                let what = format!("{TOPIC}/{partition} did not elect a leader");
                return Err(Error::TimedOut { what, seconds: LEADER_TIMEOUT.as_secs() });
            }
            Ok(_) | Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Returns the partition's current leader according to the cluster metadata.
///
/// # Errors
/// Fails if the topic does not exist or no broker responds.
pub async fn leader_now(
    client: &Client,
    topic: &str,
    partition: u32,
) -> Result<Option<u32>, Error> {
    let topic = TopicName::new(topic).map_err(tidelog_client::Error::from)?;
    let mut leader = None;
    for (_, described) in client.admin().describe_topics([topic]).await? {
        let partitions = described?.partitions;
        let found = partitions.into_iter().find(|p| p.partition.0 == partition);
        leader = found.and_then(|p| p.leader).map(|leader| leader.broker.0);
    }
    Ok(leader)
}

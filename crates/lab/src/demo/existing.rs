//! `tidelog demo --existing`: produces to a temporary topic on an existing cluster and audits it,
//! without killing any broker.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, ErrorCode, TopicName};
use tidelog_terminal::connection::{Access, connect};
use tidelog_terminal::progress::Step;
use tidelog_terminal::{Failure, Globals, Interrupt, Target};

use super::load::{Load, in_flight_max};
use super::report::{Report, Shape};
use super::verifier::run_verifier;
use super::{Args, Error, LoadSetup, PARTITIONS, audit_failed, failed, kept, print};
use crate::local::WorkDir;

/// How long to wait for the new topic to elect its leaders.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the demo on the cluster given on the command line.
pub(super) async fn run(globals: &Globals, args: &Args) -> Result<ExitCode, Failure> {
    let work_dir =
        WorkDir::new(args.dir.as_deref(), "tidelog-demo-").map_err(|err| failed(err.into()))?;
    let mut interrupt = Interrupt::listen()?;
    let target = Target::find(globals)?;
    let client = connect(globals).await?;
    let name = create(&client, args).await?;
    let access = Access::to(&target, globals)?;
    let scenario = run_scenario(&client, target.bootstrap, &access, &name, args, work_dir.path());
    let result = interrupt.race(scenario).await.map(|result| result.map_err(failed));
    if let Some(Ok(report)) = &result {
        print(globals, report);
    }
    // Keep the topic if the audit failed, so that the user can investigate.
    let keep = args.keep || matches!(&result, Some(Ok(report)) if !report.holds);
    let left = if keep || !delete(&client, &name).await {
        format!("; topic {name} still exists, remove it with: tidelog topic delete {name}")
    } else {
        String::new()
    };
    match result {
        Some(Ok(report)) if report.holds && (left.is_empty() || args.keep) => Ok(ExitCode::SUCCESS),
        Some(Ok(report)) if report.holds => Err(Failure::new(format!("the audit passed{left}"))),
        Some(Ok(_)) => Err(audit_failed(work_dir, &left)),
        Some(Err(failure)) => Err(failure.next_step(kept(work_dir) + &left)),
        // Don't keep the files that list the acked records: they are useless after an interrupt.
        None => Err(Failure::new(format!("interrupted before the audit{left}"))),
    }
}

/// Deletes the demo's topic, and returns whether that succeeded.
async fn delete(client: &Client, name: &TopicName) -> bool {
    let deleted = client.admin().delete_topics([name.clone()]).await;
    deleted.is_ok_and(|deleted| deleted.into_iter().all(|(_, deleted)| deleted.is_ok()))
}

/// Creates the demo's topic. Fails if the name is already in use.
async fn create(client: &Client, args: &Args) -> Result<TopicName, Failure> {
    let name = args.topic.clone().unwrap_or_else(new_name);
    let mut new = NewTopic::new(name.clone()).partitions(args.partitions.unwrap_or(PARTITIONS));
    if let Some(replicas) = args.replicas {
        new = new.replication_factor(replicas);
    }
    for (_, created) in client.admin().create_topics([new]).await? {
        let advice =
            "the demo creates and deletes its own topic: choose an unused name with --topic";
        created.map_err(|error| {
            Failure::from(error).next_step_for(ErrorCode::TopicAlreadyExists, advice)
        })?;
    }
    Ok(name)
}

fn new_name() -> TopicName {
    let name = format!("orders-demo-{:08x}", rand::random::<u32>());
    TopicName::new(&name).expect("letters, hyphens and digits make a topic name")
}

/// Produces the orders, reads them back and audits them.
async fn run_scenario(
    client: &Client,
    bootstrap: Vec<String>,
    access: &Access,
    name: &TopicName,
    args: &Args,
    dir: &Path,
) -> Result<Report, Error> {
    let seed = args.seed.unwrap_or_else(rand::random);
    eprintln!("recording the acks for topic {name} in {} (seed {seed})", dir.display());
    client.admin().wait_for_leaders(name, LEADERS_TIMEOUT).await?;
    let partitions = client.admin().describe_topic(name).await?.partitions;
    let shape = Shape {
        brokers: client.admin().cluster().await?.brokers.len() as u32,
        topic: name.to_string(),
        partitions: partitions.len() as u32,
        replicas: partitions.first().map_or(0, |partition| partition.replicas.len() as u32),
        producers: args.producers,
    };
    let load = LoadSetup {
        bootstrap: bootstrap.clone(),
        topic: name.to_string(),
        partitions: shape.partitions,
        producers: args.producers,
        records: Some(args.records),
        in_flight_max: in_flight_max(args),
        pause: Duration::ZERO,
        seed,
        dir: dir.to_owned(),
    };
    let step = Step::new("producing", args.records);
    let mut load = Load::start_with(load, |builder| access.configure(builder)).await?;
    let stats = Arc::clone(load.stats());
    (0..shape.partitions).for_each(|partition| stats.watch(partition));
    load.join_with_progress(step).await?;
    let binary = std::env::current_exe().map_err(Error::at("find", Path::new("this binary")))?;
    let verdict = run_verifier(args, &binary, &bootstrap, access, name.as_str(), dir).await?;
    let pauses = (0..shape.partitions).map(|partition| stats.longest_pause(partition));
    let pause = pauses.max().unwrap_or_default();
    Ok(Report::new(verdict, &stats, pause, seed, shape))
}

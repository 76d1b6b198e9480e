//! `tidelog bench consume`: records read per second, from the start of a topic to its end.
//!
//! Each client reads its share of the partitions, one batch at a time. The reported latency is the
//! wait for the next batch, which is near zero while prefetching keeps ahead of the reader.

use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, Position, Reader};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::latency::Latencies;
use super::measured::{Measured, Rate};
use super::options::LoadArgs;
use super::payload::Payloads;
use super::progress::{Counter, with_progress};
use super::source::Plan;
use super::topic::{Topic, with_topic};
use super::verify::{bytes_of, next_batch, read_to_end};

/// The default number of records to write to a temporary topic.
const RECORDS: u64 = 1_000_000;

/// Arguments of `tidelog bench consume`.
#[derive(Args, Debug)]
pub struct ConsumeArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Number of records to write to the temporary topic before measuring [default: 1000000]. With
    /// --topic, nothing is written, and reading stops after at least this many records [default:
    /// all]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<u64>,
}

/// Runs the benchmark, and deletes the topic if it created one.
pub(crate) async fn run(globals: &Globals, args: ConsumeArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let measured = with_topic(&client, &args.load, async |topic| {
        reject_idle_clients(topic, args.load.clients)?;
        match &args.load.topic {
            Some(_) => read_existing_topic(globals, &client, topic, &args).await,
            None => read_new_topic(globals, topic, &args).await,
        }
    });
    let measured = measured.await?;
    globals.output().item("bench", &measured, |_| measured.page())?;
    Ok(ExitCode::SUCCESS)
}

fn reject_idle_clients(topic: &Topic, clients: u32) -> Result<(), Failure> {
    if clients <= topic.partitions {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{clients} clients cannot share {} partitions; use --clients {0} or less",
        topic.partitions
    )))
}

async fn read_existing_topic(
    globals: &Globals,
    client: &Client,
    topic: &Topic,
    args: &ConsumeArgs,
) -> Result<Measured, Failure> {
    let first = topic.offsets(client, OffsetAt::Earliest).await?;
    let end = topic.offsets(client, OffsetAt::Latest).await?;
    let stored = first.iter().zip(&end).map(|(first, end)| end.0 - first.0).sum::<u64>();
    if stored == 0 {
        return Err(Failure::new(format!("topic {} is empty", topic.name)));
    }
    let wanted = args.records.unwrap_or(u64::MAX);
    let measured = measure(globals, topic, args, stored.min(wanted), wanted).await?;
    Ok(Measured { value_bytes: None, ..measured })
}

async fn read_new_topic(
    globals: &Globals,
    topic: &Topic,
    args: &ConsumeArgs,
) -> Result<Measured, Failure> {
    let records = args.records.unwrap_or(RECORDS);
    let clients = args.load.connect(globals).await?;
    let payloads = Payloads::random(args.load.size);
    let plan = Plan { records: Some(records), ..Plan::new(topic) };
    let sources = plan.start(&clients, |_| payloads.clone()).await?;
    with_progress("filling", records, &plan.counter, sources.join()).await?;
    drop(clients);
    let measured = measure(globals, topic, args, records, u64::MAX).await?;
    if measured.rate.records != records {
        let read = measured.rate.records;
        return Err(Failure::new(format!("read {read} records, but {records} were written")));
    }
    Ok(measured)
}

/// Reads the topic to its end, or until the clients together have read `wanted` records. `total` is
/// the expected count, for the progress bar.
async fn measure(
    globals: &Globals,
    topic: &Topic,
    args: &ConsumeArgs,
    total: u64,
    wanted: u64,
) -> Result<Measured, Failure> {
    let clients = args.load.connect(globals).await?;
    let counter = Arc::new(Counter::default());
    let begun = Instant::now();
    let mut readers = JoinSet::new();
    for (number, client) in (0..).zip(&clients) {
        let own = (number..topic.partitions).step_by(args.load.clients as usize);
        let reader = read_to_end(client, topic, own.map(|own| (own, Position::Earliest))).await?;
        readers.spawn(read(reader, Arc::clone(&counter), wanted));
    }
    let all = async {
        let mut waits = Latencies::new();
        while let Some(done) = readers.join_next().await {
            let own = done.map_err(|err| Failure::new(format!("a reader panicked: {err}")))??;
            waits.add(&own);
        }
        Ok::<_, Failure>(waits)
    };
    let waits = with_progress("reading", total, &counter, all).await?;
    Ok(Measured::new(topic, &args.load, Rate::new(&counter, begun.elapsed()), &waits))
}

async fn read(
    mut reader: Reader,
    counter: Arc<Counter>,
    wanted: u64,
) -> Result<Latencies, Failure> {
    let mut waits = Latencies::new();
    while counter.records() < wanted {
        let asked = Instant::now();
        let Some(records) = next_batch(&mut reader).await? else { break };
        waits.record(asked.elapsed());
        counter.add(records.len() as u64, bytes_of(&records));
    }
    Ok(waits)
}

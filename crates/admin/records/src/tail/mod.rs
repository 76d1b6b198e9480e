//! `tidelog tail`: prints the last records of a topic, then follows new ones.

mod newest;

use std::process::ExitCode;

use clap::Args;
use tidelog_client::{Client, Position, Until};
use tidelog_terminal::connection::offsets::last_records;
use tidelog_terminal::connection::{connect_streaming, select_partitions};
use tidelog_terminal::record::Consumed;
use tidelog_terminal::record::bounded::BoundedReader;
use tidelog_terminal::record::conversion::consumed;
use tidelog_terminal::{Failure, Globals, Interrupt};
use tidelog_types::{Offset, TopicName, TopicPartition};

use crate::consume::{RecordFormat, Sink, print_records};

/// The maximum for `-n`, the number of existing records to print. It bounds memory use, because
/// those records are buffered until all partitions have been read.
const NUMBER_MAX: u64 = 10_000;

/// Arguments of `tidelog tail`.
#[derive(Args, Debug)]
pub struct TailArgs {
    /// Name of the topic
    topic: TopicName,
    /// Number of existing records to print first: the newest by timestamp across all partitions
    #[arg(
        short = 'n',
        long = "number",
        value_name = "N",
        default_value_t = 20,
        value_parser = clap::value_parser!(u64).range(..=NUMBER_MAX)
    )]
    number: u64,
    /// The output format of records.
    #[command(flatten)]
    record_format: RecordFormat,
}

/// Prints the last records of a topic and follows it.
pub async fn run(globals: &Globals, args: &TailArgs) -> Result<ExitCode, Failure> {
    let client = connect_streaming(globals, "").await?;
    let mut interrupt = Interrupt::listen_with_stdout()?;
    let partitions = select_partitions(&client, &args.topic, &[]).await?;
    let ranges = interrupt.race(last_records(&client, &partitions, args.number)).await;
    let Some(ranges) = ranges.transpose()? else { return Ok(ExitCode::SUCCESS) };

    let number = usize::try_from(args.number).unwrap_or(usize::MAX);
    let mut last = Vec::new();
    for (partition, range) in partitions.iter().zip(&ranges) {
        let read = interrupt.race(read(&client, partition, range.start, range.end)).await;
        let Some(read) = read.transpose()? else { return Ok(ExitCode::SUCCESS) };
        // To bound memory, keep only the newest `number` records after reading each partition. A
        // record dropped here cannot be among the newest of the whole topic.
        last = newest::newest(vec![last, read], number);
    }
    let mut sink = Sink::stdout(globals, &client, &args.record_format);
    for record in last {
        sink.print(record).await?;
    }
    // Follow each existing partition from where the read above ended. Read any partition that is
    // added later from its beginning.
    let mut follow = client.reader().topic(&args.topic, Position::Earliest);
    for (partition, range) in partitions.iter().zip(ranges) {
        let end = Position::Offset(range.end);
        follow = follow.partition(&partition.topic, partition.partition, end);
    }
    let follow = BoundedReader::new(follow.build().await?, None);
    print_records(follow, sink, None, false, &mut interrupt).await
}

/// Reads the records of a partition in `start..end`.
async fn read(
    client: &Client,
    partition: &TopicPartition,
    start: Offset,
    end: Offset,
) -> Result<Vec<Consumed>, Failure> {
    if start == end {
        return Ok(Vec::new());
    }
    let reader = client.reader().until(Until::Offset(end));
    let reader = reader.partition(&partition.topic, partition.partition, Position::Offset(start));
    let mut reader = reader.build().await?;
    let mut records = Vec::new();
    while let Some(record) = reader.recv().await? {
        records.push(consumed(record));
    }
    Ok(records)
}

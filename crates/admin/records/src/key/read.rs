//! `tidelog key get`, `history`, `scan` and `watch`.

use std::ffi::OsString;
use std::ops::Bound;

use clap::Args;
use tidelog_client::Client;
use tidelog_client::keys::{Change, Keys, Token};
use tidelog_terminal::record::conversion::consumed;
use tidelog_terminal::{Failure, Globals, Interrupt, warn};
use tidelog_text::positions::Moment;
use tidelog_types::{PartitionId, TopicName};

use super::bytes;
use crate::consume::{RecordFormat, Sink};

/// The topic of a read, and which writes the read must see.
#[derive(Args, Debug)]
struct Source {
    /// Name of the topic
    topic: TopicName,
    /// Read this partition, for producers that don't partition keys with murmur2
    #[arg(short, long, value_name = "N")]
    partition: Option<u32>,
    /// See at least the writes of this token, which `key append` prints
    #[arg(long, value_name = "TOKEN")]
    after: Option<Token>,
    /// With --after: first wait until this consumer group has committed those writes
    #[arg(short, long, value_name = "GROUP", requires = "after")]
    group: Option<String>,
    #[command(flatten)]
    format: RecordFormat,
}

/// Arguments of `key get`.
#[derive(Args, Debug)]
pub struct GetArgs {
    #[command(flatten)]
    source: Source,
    /// The key
    key: OsString,
    /// Read all partitions, and print the newest record
    #[arg(long, conflicts_with = "partition")]
    all_partitions: bool,
}

/// Arguments of `key history`.
#[derive(Args, Debug)]
pub struct HistoryArgs {
    #[command(flatten)]
    source: Source,
    /// The key
    key: OsString,
    /// Print the newest record first
    #[arg(short, long)]
    reverse: bool,
    /// The first version to print
    #[arg(long, value_name = "VERSION")]
    from_version: Option<u64>,
    /// The last version to print
    #[arg(long, value_name = "VERSION")]
    to_version: Option<u64>,
    /// Print only records from this time on, such as 2026-11-02 or -1h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<Moment>,
    /// Print only records before this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    until: Option<Moment>,
    /// Exit after printing this many records
    #[arg(short = 'n', long, value_name = "N")]
    number: Option<u64>,
}

/// Arguments of `key scan`.
#[derive(Args, Debug)]
pub struct ScanArgs {
    #[command(flatten)]
    source: Source,
    /// Print only the keys that start with this text
    #[arg(long)]
    prefix: Option<OsString>,
    /// Exit after printing this many keys
    #[arg(short = 'n', long, value_name = "N")]
    number: Option<u64>,
}

/// Arguments of `key watch`.
#[derive(Args, Debug)]
#[command(
    after_help = "A deleted key is printed without a value. On exit, the token for --resume is printed on stderr."
)]
pub struct WatchArgs {
    /// Name of the topic
    topic: TopicName,
    /// Print only the keys that start with this text
    #[arg(long)]
    prefix: Option<OsString>,
    /// Print only the changes since the token of an earlier watch
    #[arg(long, value_name = "TOKEN")]
    resume: Option<Token>,
    /// Exit after printing this many records
    #[arg(short = 'n', long, value_name = "N")]
    number: Option<u64>,
    #[command(flatten)]
    format: RecordFormat,
}

impl Source {
    fn keys(&self, client: &Client) -> Keys {
        let mut keys = client.keys(&self.topic);
        if let Some(token) = &self.after {
            keys = keys.after_group(self.group.as_deref().unwrap_or_default(), token);
        }
        self.partition.map_or_else(|| keys.clone(), |number| keys.in_partition(PartitionId(number)))
    }
}

pub(super) async fn get(globals: &Globals, client: &Client, args: GetArgs) -> Result<(), Failure> {
    let (keys, key) = (args.source.keys(client), bytes(&args.key));
    let entry = if args.all_partitions { keys.find(key).await? } else { keys.get(key).await? };
    let (name, topic) = (args.key.to_string_lossy(), &args.source.topic);
    let record = match entry.record {
        Some(record) if record.value.is_some() => record,
        Some(_) => {
            return Err(Failure::new(format!(
                "key {name:?} of topic {topic} is deleted, at version {}",
                entry.version
            )));
        }
        None => return Err(Failure::new(format!("topic {topic} has no key {name:?}"))),
    };
    let mut sink = Sink::stdout(globals, client, &args.source.format);
    sink.print(consumed(record)).await?;
    Ok(sink.flush()?)
}

pub(super) async fn history(
    globals: &Globals,
    client: &Client,
    args: HistoryArgs,
) -> Result<(), Failure> {
    let time =
        |moment: Option<Moment>| moment.map(|moment| globals.zone().resolve(&moment)).transpose();
    let times = (
        time(args.since)?.map_or(Bound::Unbounded, Bound::Included),
        time(args.until)?.map_or(Bound::Unbounded, Bound::Excluded),
    );
    let versions =
        [args.from_version, args.to_version].map(|it| it.map_or(Bound::Unbounded, Bound::Included));
    let history = args
        .source
        .keys(client)
        .history(bytes(&args.key))
        .times(times)
        .versions((versions[0], versions[1]));
    let mut history = if args.reverse { history.backward() } else { history };
    let mut sink = Sink::stdout(globals, client, &args.source.format).or_template(r"%n\t%T\t%v\n");
    for _ in 0..args.number.unwrap_or(u64::MAX) {
        let Some(record) = history.next().await? else { break };
        sink.print(consumed(record)).await?;
    }
    Ok(sink.flush()?)
}

pub(super) async fn scan(
    globals: &Globals,
    client: &Client,
    args: ScanArgs,
) -> Result<(), Failure> {
    let mut scan = args.source.keys(client).scan(bytes(&args.prefix.unwrap_or_default()));
    let mut sink = Sink::stdout(globals, client, &args.source.format).or_template(KEY_AND_VALUE);
    for _ in 0..args.number.unwrap_or(u64::MAX) {
        let Some(record) = scan.next().await? else { break };
        sink.print(consumed(record)).await?;
    }
    Ok(sink.flush()?)
}

const KEY_AND_VALUE: &str = r"%k\t%v\n";

pub(super) async fn watch(
    globals: &Globals,
    client: &Client,
    args: WatchArgs,
) -> Result<(), Failure> {
    let watch = client.keys(&args.topic).watch(bytes(&args.prefix.unwrap_or_default()));
    let mut watch = args.resume.into_iter().fold(watch, |watch, token| watch.resume(token));
    let mut sink = Sink::stdout(globals, client, &args.format).or_template(KEY_AND_VALUE);
    let (mut interrupt, mut left) =
        (Interrupt::listen_with_stdout()?, args.number.unwrap_or(u64::MAX));
    let result = loop {
        if left == 0 {
            break Ok(());
        }
        let Some(change) = interrupt.race(watch.next()).await else { break Ok(()) };
        match change {
            Ok(Change::Record(record)) => {
                sink.print(consumed(record)).await?;
                sink.flush()?;
                left -= 1;
            }
            Ok(Change::Reset) => {
                warn(globals.color(), "some changes were missed, so all current values follow")
            }
            Ok(_) => {}
            Err(err) => break Err(err),
        }
    };
    if let Some(token) = watch.token() {
        eprintln!("to continue from here: --resume {token}");
    }
    Ok(result?)
}

//! Arguments of `tidelog consume` and `tidelog tail`.

use clap::Args;
use tidelog_terminal::record::Template;
use tidelog_text::positions::{From, Until};
use tidelog_types::TopicName;

/// Arguments of `tidelog consume`.
#[derive(Args, Debug)]
#[command(
    after_help = "Positions apply to each partition: -5 selects the last five records of each, and \
        @-1h the records of the last hour. Without --until, the command follows new records until \
        Ctrl-C or the -n limit, and reads newly added partitions from their beginning.\n\n\
        With -g, the group's members share the partitions. Offsets of printed records are \
        committed every 5 seconds and on exit, including on SIGTERM and Ctrl-C. The group resumes \
        from its committed offsets. --from (start, end or @TIME) only applies to partitions that \
        have no committed offset and existed when the group subscribed; newer partitions start at \
        their beginning. --until waits until the whole group has reached the position. A record \
        counts as consumed once it is printed: if the reader of a pipe dies, records still in the \
        pipe are committed anyway."
)]
pub struct ConsumeArgs {
    /// Topics to read
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<TopicName>,
    /// Join this consumer group, and commit the offsets of printed records
    #[arg(short, long, value_name = "GROUP")]
    pub(crate) group: Option<String>,
    /// With -g: static membership ID (Kafka's group.instance.id). A member that restarts with the
    /// same ID within the 10 s session timeout keeps its partitions
    #[arg(long, value_name = "ID")]
    pub(crate) instance: Option<String>,
    /// Start position: start (or earliest), end (or latest), an offset, -N (the last N records),
    /// @TIME or @-1h (one hour ago)
    #[arg(long, value_name = "POSITION", default_value = "start", allow_hyphen_values = true)]
    pub(crate) from: From,
    /// The same as --from start
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,
    /// Stop before this position: end (the current log end), an offset, @TIME or @-1h (one hour
    /// ago)
    #[arg(long, value_name = "POSITION")]
    pub(crate) until: Option<Until>,
    /// Exit after printing this many records
    #[arg(short = 'n', long = "number", value_name = "N")]
    pub(crate) number: Option<u64>,
    /// Read only these partitions; repeatable or comma-separated
    #[arg(short, long = "partition", value_name = "N", value_delimiter = ',')]
    pub(crate) partitions: Vec<u32>,
    /// Read from the replicas in this rack, where they are up to date
    #[arg(long, value_name = "RACK")]
    pub(crate) rack: Option<String>,
    /// The output format of records.
    #[command(flatten)]
    pub(crate) record_format: RecordFormat,
}

/// The output format of records.
#[derive(Args, Clone, Debug)]
pub(crate) struct RecordFormat {
    /// Print each record using a template: %t topic, %p partition, %o offset, %k key, %v value, %h
    /// headers, %T timestamp, %K key size, %V value size, %n key version, \n newline
    #[arg(short, long, value_name = "TEMPLATE", conflicts_with = "json")]
    pub(crate) format: Option<Template>,
    /// Print one JSON object per record, in the format that `produce --json` reads
    #[arg(long)]
    pub(crate) json: bool,
    /// Print keys and values as they are stored. By default, those with a schema in one of
    /// their topic's subjects are decoded, except in JSON output
    #[arg(long)]
    pub(crate) raw: bool,
    /// Decode with the schemas of all subjects, such as those named after a record type
    #[arg(long, conflicts_with_all = ["raw", "json"])]
    pub(crate) any_subject: bool,
}

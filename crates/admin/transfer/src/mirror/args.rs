//! Arguments of `tidelog mirror`.

use std::time::Duration;

use clap::{ArgAction, Args, Subcommand};
use tidelog_client::Client;
use tidelog_client::mirrors::{Mirror, OFFSET_GAP_DEFAULT};
use tidelog_terminal::parse_duration;
use tidelog_types::TopicName;

/// Subcommands of `tidelog mirror`.
#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Start copying from the cluster in the file NAME.toml of the brokers' mirror.sources_dir
    Create(CreateArgs),
    /// Show each topic's state and lag, and the reason for a stop
    #[command(visible_alias = "list")]
    Status(StatusArgs),
    /// Check whether it is safe to switch: compare records, configs, offsets, schemas, queues, exchanges and ACLs
    Verify(VerifyArgs),
    /// Make topics writable, after the last record, offset and schema has arrived
    #[command(after_help = "A Tidelog source becomes read-only. For any other source, stop the \
        producers first: the command waits until no record has arrived for 10 s.")]
    Promote(PromoteArgs),
    /// Make topics writable without their source, giving up the records that have not arrived
    Failover(FailoverArgs),
    /// On a former Tidelog source: follow the promoted cluster, without copying old records again
    Rejoin(RejoinArgs),
    /// Consent to something that the mirror leaves out, ahead of a promotion or a failover
    Accept(AcceptArgs),
    /// Stop copying
    Pause(Named),
    /// Continue copying, and make stopped partitions try again
    Resume(Named),
    /// Delete a mirror. Its unpromoted topics keep their records, and stay read-only
    #[command(visible_alias = "rm")]
    Delete(Named),
}

/// The mirror that a command changes.
#[derive(Args, Debug)]
pub struct Named {
    /// Name of the mirror
    pub(super) name: String,
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl Named {
    pub(super) fn open(&self, client: &Client) -> Mirror {
        client.mirror(&self.name).dry_run(self.dry_run)
    }
}

/// Arguments of `mirror create`.
#[derive(Args, Debug)]
pub struct CreateArgs {
    #[command(flatten)]
    pub(super) mirror: Named,
    /// Copy the topics whose whole name matches this regular expression, including later ones
    #[arg(long, value_name = "REGEX")]
    pub(super) topics: String,
    /// Leave out the topics whose whole name matches this regular expression
    #[arg(long, value_name = "REGEX")]
    pub(super) exclude: Option<String>,
    /// Copy the offsets in those topics of the groups that match. A switch needs consent for the others
    #[arg(long, value_name = "REGEX", default_value = ".*")]
    pub(super) groups: String,
    /// Copy the schema registry, with the same ids [default: true if the source's file has a registry]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) schemas: Option<bool>,
    /// Copy the ACLs
    #[arg(long)]
    pub(super) acls: bool,
    /// Copy the users, API tokens and quotas of a Tidelog source
    #[arg(long)]
    pub(super) users: bool,
    /// Apply each topic's retention here, instead of deleting what the source deletes
    #[arg(long)]
    pub(super) own_retention: bool,
    /// Replace the settings of an existing mirror. Its topics stay, also if the source was restored
    #[arg(long)]
    pub(super) replace: bool,
    /// Copy promoted and diverged topics again, as after a failover test. Their own records move to TOPIC.diverged
    #[arg(long)]
    pub(super) recopy: bool,
}

/// Arguments of `mirror status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    /// Name of the mirror [default: all]
    pub(super) name: Option<String>,
    /// Also list the partitions
    #[arg(long)]
    pub(super) partitions: bool,
}

/// Arguments of `mirror verify`.
#[derive(Args, Debug)]
pub struct VerifyArgs {
    /// Name of the mirror
    pub(super) name: String,
    /// Topics to compare [default: all]
    #[arg(value_name = "TOPIC")]
    pub(super) topics: Vec<TopicName>,
    /// Compare only the last 1000 offsets of each partition, as when the producers have stopped after a full run
    #[arg(long)]
    pub(super) quick: bool,
}

/// Some or all topics of a mirror.
#[derive(Args, Debug)]
pub(crate) struct Selection {
    #[command(flatten)]
    pub(super) mirror: Named,
    /// Names of the topics
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    pub(super) topics: Vec<TopicName>,
    /// Select all topics
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// Wait at most this long. The command is safe to run again
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5m")]
    pub(super) wait: Duration,
}

/// Arguments of `mirror accept`.
#[derive(Args, Debug)]
pub struct AcceptArgs {
    #[command(flatten)]
    pub(super) mirror: Named,
    /// Items as `mirror status` names them, such as subject:cards-value
    #[arg(value_name = "ITEM", required = true)]
    pub(super) items: Vec<String>,
}

/// Arguments of `mirror promote`.
#[derive(Args, Debug)]
pub struct PromoteArgs {
    #[command(flatten)]
    pub(super) selection: Selection,
    /// Continue without an item that needs consent, as `mirror status` names it. Repeatable
    #[arg(long, value_name = "ITEM")]
    pub(super) accept: Vec<String>,
}

/// Arguments of `mirror failover`.
#[derive(Args, Debug)]
pub struct FailoverArgs {
    #[command(flatten)]
    pub(super) promotion: PromoteArgs,
    /// Give the groups the offsets from when all copies were complete, so that they repeat input whose output was lost. With false, they skip that input
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true, action = ArgAction::Set)]
    pub(super) rewind_groups: bool,
    /// Offsets to skip beyond the source's last known end, so that none names two different records
    #[arg(long, value_name = "N", default_value_t = OFFSET_GAP_DEFAULT)]
    pub(super) offset_gap: u64,
}

/// Arguments of `mirror rejoin`.
#[derive(Args, Debug)]
pub struct RejoinArgs {
    #[command(flatten)]
    pub(super) selection: Selection,
    /// If a topic has diverged, save its uncopied records to TOPIC.diverged and copy it again
    #[arg(long)]
    pub(super) recopy: bool,
}

//! A node's settings.

use std::path::PathBuf;
use std::time::Duration;

use tidelog_types::NodeId;

use super::compaction::CompactionConfig;
use super::recovery::scrub::ScrubConfig;
use crate::throttle::background::BackgroundLimits;

/// A node's settings.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// This node's id.
    pub node: NodeId,
    /// The id of the cluster that the node belongs to.
    pub cluster_id: String,
    /// The `host:port` that this node advertises to the peers that it connects to.
    pub address: Option<String>,
    /// The directory that holds the logs.
    pub data_dir: PathBuf,
    /// The size of the cache of recent entries, shared by all Raft groups. With a smaller cache,
    /// replication to lagging followers reads from disk more often.
    pub tail_cache_bytes: usize,
    /// The segment size of the metadata and coordinator logs. Each segment starts with a snapshot,
    /// so smaller segments write more snapshots and larger ones replay more commands at startup.
    pub commands_segment_bytes: u64,
    /// A leader sends Raft heartbeats when a follower has acked nothing for this long, or for up
    /// to twice as long after an entry. Failure detection normally doesn't depend on them, because
    /// the liveness probes between brokers (`probe`) are faster.
    pub heartbeat: Duration,
    /// The minimum election timeout. It is much longer than the failure timeout (`probe_missed`),
    /// because heartbeats can be late under heavy load, and elections would only add to that load.
    pub election_min: Duration,
    /// The maximum election timeout. It is also the leader's lease: the time after a leader's last
    /// message during which its followers reject other candidates.
    pub election_max: Duration,
    /// The interval between liveness probes to each peer.
    pub probe: Duration,
    /// The failure timeout: a broker that is silent for this long is considered dead. If it is too
    /// short, busy brokers lose leadership. If it is too long, failover from a frozen broker is
    /// slow.
    pub probe_missed: Duration,
    /// How long a Raft group must go without writes to count as idle. `None` also turns off coalesced
    /// heartbeats for the Raft groups that this node leads.
    pub sleep_after: Option<Duration>,
    /// The interval between checks for segments to delete. A longer interval makes retention less
    /// precise.
    pub clean_every: Duration,
    /// The maximum number of deleted segment files that each log keeps to reuse for new segments. A
    /// file that stays unused is removed after a few retention checks. A lower limit slows down
    /// busy logs, and a higher one uses more disk space.
    pub spares_max: usize,
    /// The settings of the scrubber, which rereads logs to detect corruption.
    pub scrubbing: ScrubConfig,
    /// The settings of log compaction.
    pub compacting: CompactionConfig,
    /// The maximum bytes per second that this node sends to all learners together. 0 is unlimited.
    /// If this is below the produce rate, learners never catch up.
    pub learn_rate_max: u64,
    /// The maximum bytes per second that this node reads from disk for all consumers together. 0 is
    /// unlimited. If this is below the produce rate, lagging consumers never catch up.
    pub read_rate_max: u64,
    /// The limits that keep small writes fast by throttling high-throughput partitions and
    /// consumers that read old data.
    pub bulk: BackgroundLimits,
    /// The node rejects records when the disk has fewer free bytes than this. 0 disables the check.
    /// If this is less than a second or two of writes, the disk can still fill up.
    pub free_min: u64,
}

impl NodeConfig {
    /// Returns the default settings.
    #[must_use]
    pub fn new(node: NodeId, cluster_id: String, data_dir: PathBuf) -> Self {
        Self {
            node,
            cluster_id,
            address: None,
            data_dir,
            tail_cache_bytes: 320 * 1024 * 1024,
            commands_segment_bytes: 4 * 1024 * 1024,
            heartbeat: Duration::from_millis(500),
            election_min: Duration::from_millis(3_000),
            election_max: Duration::from_millis(4_500),
            probe: Duration::from_millis(200),
            probe_missed: Duration::from_millis(900),
            sleep_after: Some(Duration::from_secs(3)),
            clean_every: Duration::from_secs(10),
            spares_max: 16,
            scrubbing: ScrubConfig::default(),
            compacting: CompactionConfig::default(),
            learn_rate_max: 100 * 1024 * 1024,
            read_rate_max: 0,
            bulk: BackgroundLimits::default(),
            free_min: 0,
        }
    }
}

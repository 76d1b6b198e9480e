//! Clients that speak Kafka's wire protocol. In some seeds they take the places of gRPC clients,
//! and record what they observe in the same history, so the same invariants judge both.
//!
//! They follow the Java client's rules for retries, epochs and metadata:
//!
//! ```text
//! producer, reader, member   the workloads
//! forgetting                 evictions and recreated topics, under a `forgotten_producer`
//! transactional              a transactional producer and a read-committed reader
//! fetcher                    positions, long polls and leader epoch validation
//! coordinator                finds a group's coordinator, commits and fetches offsets
//! classic, consumer_protocol the two group protocols
//! client                     versions, metadata, and a connection to each broker
//! connection                 frames and correlation ids
//! ```
//!
//! # Invariants
//!
//! - `kafka_errors_are_retriable`: each handler lists the error codes that the Java client recovers
//!   from by itself. Any other code would reach the application, or make it duplicate records.
//! - `kafka_responses_are_well_formed`: responses decode, arrive in request order, and answer for
//!   each requested partition.

mod classic;
mod client;
mod connection;
mod consumer_protocol;
mod coordinator;
mod fetch_session;
mod fetcher;
mod forgetting;
mod forgotten_producer;
mod member;
mod producer;
mod reader;
mod transactional;

pub(crate) use self::forgetting::RECREATED;
pub(crate) use self::forgotten_producer::RESUMED;
use crate::dice::Dice;
use crate::grouping::MEMBERS;

/// The port of each broker's Kafka listener.
pub(crate) const PORT: u16 = 9092;

/// The percentage of seeds with Kafka clients.
const KAFKA_PERCENT: u64 = 40;

/// Which clients of a seed speak Kafka's protocol.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Roles {
    /// The producers with numbers up to this one. There is at least one.
    pub(crate) producers: u32,
    /// The reader that tails the topic.
    pub(crate) tails: bool,
    /// The reader that fetches records just after their acks.
    pub(crate) glances: bool,
    /// The group members with numbers up to this one, if the seed has groups.
    pub(crate) members: u32,
    /// The group protocol of those members.
    pub(crate) protocol: Protocol,
}

/// A group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// `JoinGroup`, `SyncGroup` and `Heartbeat`. It cannot share a group with gRPC members.
    Classic,
    /// `ConsumerGroupHeartbeat` (KIP-848).
    Consumer,
}

impl Roles {
    /// Draws the roles from a stream of their own, so the rest of the plan does not depend on them.
    pub(crate) fn draw(seed: u64, producers: u32) -> Option<Self> {
        let mut dice = Dice::new(seed, "kafka");
        let (protocol, members) = dice.pick(&[
            (Protocol::Classic, MEMBERS),
            (Protocol::Consumer, MEMBERS),
            (Protocol::Consumer, 1),
        ]);
        dice.percent(KAFKA_PERCENT).then(|| Self {
            producers: dice.within(1..u64::from(producers) + 1) as u32,
            tails: dice.percent(70),
            glances: dice.percent(70),
            members,
            protocol,
        })
    }
}

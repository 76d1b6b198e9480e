//! Allocates producer ids from blocks that the controller assigns to each broker.

use std::ops::Range;
use std::time::Duration;

use tidelog_metadata::{Command, Outcome};
use tidelog_proto::v1::Error;
use tidelog_types::ProducerId;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cluster::{Cluster, unexpected};

/// The timeout for allocating a new block.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// How many low bits of a producer id come from the controller's counter. Each producer takes an id
/// when it starts, so at 1,000 starts a second the counter lasts 35 years.
const BLOCK_BITS: u32 = 40;

/// The total number of bits in a producer id. It is 53 because many JSON parsers store numbers as
/// doubles, which would round a larger id.
const ID_BITS: u32 = 53;

/// The unused ids in this broker's block. They are discarded when the broker stops, which is
/// harmless because ids are plentiful.
#[derive(Debug, Default)]
pub struct ProducerIds(Mutex<Range<i64>>);

impl ProducerIds {
    /// Returns a unique producer id.
    ///
    /// After a restore from backup or an unsafe recovery, the controller can assign a block of ids
    /// that was already used. To make a repeated id unlikely, each block gets random high bits from
    /// `entropy`.
    pub async fn take(
        &self,
        cluster: &Cluster,
        entropy: impl Fn() -> u64,
    ) -> Result<ProducerId, Error> {
        // Hold the lock while fetching a block, so that concurrent callers share one request.
        let mut left = self.0.lock().await;
        if let Some(id) = left.next() {
            return Ok(ProducerId(id));
        }
        let command = Command::AllocateProducerIds { broker: cluster.me.broker };
        match cluster.propose(&command, Instant::now() + BLOCK_TIMEOUT).await? {
            Outcome::ProducerIds { first, count } => {
                let drawn = (entropy() % (1 << (ID_BITS - BLOCK_BITS))) as i64;
                let first = first.0 | drawn << BLOCK_BITS;
                *left = first + 1..first + i64::from(count);
                Ok(ProducerId(first))
            }
            other => Err(unexpected(&other)),
        }
    }
}

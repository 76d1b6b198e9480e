//! Offset lookups for clients that track leader epochs themselves (KIP-320).

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_raft::{Partition, Watermarks};
use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, Term, Timestamp};

use crate::auth::{Operation, Resource};
use crate::partition::{Need, epoch_end};
use crate::partition::{find_time, fresh_view, serving, visible_end};
use crate::request::PartitionRef;
use crate::{Error, Session};

/// The offset that [`Session::look_up`] is to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the last stable offset for a read-committed consumer.
    Latest,
    /// The first record with this timestamp or a later one.
    Time(Timestamp),
    /// The first record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// The end offset of a leader epoch. For an epoch older than any that the log still records,
    /// this is the start offset of the oldest recorded epoch.
    EpochEnd(Term),
    /// The first offset on the leader's disk (KIP-405).
    EarliestLocal,
    /// The last offset in the object store (KIP-1005).
    LatestTiered,
}

/// The result of a [`Lookup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// The offset.
    pub offset: Offset,
    /// The record's timestamp, if the lookup was by time.
    pub timestamp: Option<Timestamp>,
    /// The partition's current leader epoch.
    pub leader_epoch: i32,
}

impl Session {
    /// Looks up an offset in a partition that this broker leads, after a quorum has confirmed the
    /// leadership. Returns `None` if no record or epoch matches.
    #[inline(never)]
    pub fn look_up<'a>(
        &'a self,
        at: PartitionRef<'a>,
        leader_epoch: Option<i32>,
        lookup: Lookup,
        isolation: Isolation,
    ) -> BoxFuture<'a, Result<Option<Found>, Error>> {
        async move {
            self.authorize(Operation::Describe, Resource::Topic(at.topic))?;
            let cluster = self.core.cluster()?;
            let group = cluster.find_fresh(at.topic, at.partition, at.topic_id).await?;
            let need = leader_epoch.map_or(Need::Leader, Need::LeaderIn);
            let partition = serving(&cluster, group, need)?.partition().clone();
            let view = fresh_view(&self.core, &cluster, &partition).await?;
            let term = partition.leadership().borrow().term;
            let end = visible_end(&partition, &view, isolation);
            let by_time = |(offset, time)| (offset < end).then_some((offset, Some(time)));
            let found = match lookup {
                Lookup::Earliest => Some((view.progress.log_start, None)),
                Lookup::Latest => Some((end, None)),
                Lookup::EarliestLocal => Some((partition.local_start(), None)),
                Lookup::LatestTiered => {
                    partition.archive().extent.end.0.checked_sub(1).map(|last| (Offset(last), None))
                }
                Lookup::Time(time) => find_time(&partition, view, time).await?.and_then(by_time),
                Lookup::MaxTimestamp => find_newest(&partition, view).await?.and_then(by_time),
                Lookup::EpochEnd(epoch) if epoch > term => None,
                Lookup::EpochEnd(epoch) => {
                    let end = epoch_end(&partition, epoch).await?;
                    Some((end.unwrap_or(view.progress.high_watermark), None))
                }
            };
            let leader_epoch = term.to_leader_epoch();
            Ok(found.map(|(offset, timestamp)| Found { offset, timestamp, leader_epoch }))
        }
        .boxed()
    }
}

/// Finds the first record with the largest timestamp, by binary search over all possible
/// timestamps. Probing a timestamp above the largest one is cheap, because it reads only the index.
async fn find_newest(
    partition: &Partition,
    view: Watermarks,
) -> Result<Option<(Offset, Timestamp)>, Error> {
    let mut newest = None;
    // Binary search over timestamps. Invariant: no record has a timestamp above `high`, and
    // `newest` is the newest of the records with a timestamp below `low`.
    let (mut low, mut high) = (0, i64::MAX);
    while low <= high {
        let middle = low + (high - low) / 2;
        match find_time(partition, view, Timestamp(middle)).await? {
            None => high = middle - 1,
            Some((offset, time)) => {
                newest = Some((offset, time));
                let Some(above) = time.0.max(middle).checked_add(1) else { break };
                low = above;
            }
        }
    }
    Ok(newest)
}

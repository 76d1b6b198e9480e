//! `ProduceRecords` and `FetchRecords`, for clients that cannot encode record batches. Any broker
//! accepts these calls, converts between records and batches, and forwards to the partition's
//! leader.

use std::time::Duration;

use tidelog_types::{BrokerId, ErrorCode, Kind, RaftGroupId};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::{Error, Session};

/// The delay before looking up the partition's leader again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The broker to forward a call to: the partition's leader. Returns `None` if the leader is unknown
/// or is this broker, or if the call may not be forwarded.
pub(super) fn remote_leader(
    session: &Session,
    cluster: &Cluster,
    group: RaftGroupId,
) -> Option<BrokerId> {
    let (leader, _) = cluster.leader_of(group)?;
    (leader != cluster.me && session.may_forward()).then_some(leader.broker)
}

pub(super) fn may_retry(session: &Session, error: &Error, until: Instant) -> bool {
    // Don't retry if this broker could not reach a new leader, because the call would only stall
    // until its deadline. That is so in two cases: a call that was forwarded here may not be
    // forwarded again, and a stopping broker no longer learns of new leaders.
    if !session.may_forward() || session.core.is_stopping() {
        return false;
    }
    let retriable = error.error_code().map_or(error.retriable, |code| {
        matches!(code.kind(), Kind::Retry | Kind::Redirect) && code != ErrorCode::ResourceExhausted
    });
    retriable && !error.maybe_written && Instant::now() + RETRY_DELAY < until
}

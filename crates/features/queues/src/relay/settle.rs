//! Sends settlements to the leaders of their partitions.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tidelog_core::Error;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{self, PeerSettlement, Receipt, SettleAction, SettleOperation};
use tidelog_types::CollectTree;
use tidelog_types::queue::{ERROR_BYTES_MAX, RECORDS_PER_CALL_MAX};
use tokio::time::Instant;

use super::{Target, malformed};
use crate::{Action, SettleOutcome};

/// [`Action::Reclaim`] in a `PeerSettlement`. It is not a `SettleAction`, so native clients cannot
/// send it.
const RECLAIM: i32 = -1;

/// Returns one result per settlement. Those of a partition are applied in order.
pub(crate) async fn settle(
    queue: &Target,
    settlements: &[(Receipt, Action)],
    deadline: Instant,
) -> Vec<Result<SettleOutcome, Error>> {
    let mut by_partition: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for (index, (receipt, _)) in settlements.iter().enumerate() {
        by_partition.entry(receipt.partition).or_default().push(index);
    }
    let calls = by_partition.into_iter().map(|(partition, indexes)| async move {
        let (target, mut results) = (queue.with_partition(partition), Vec::new());
        for chunk in indexes.chunks(RECORDS_PER_CALL_MAX) {
            let operation = operation(chunk.iter().map(|index| &settlements[*index]));
            let response = target.call_until(operation, deadline).await;
            results.extend(chunk.iter().enumerate().map(|(position, index)| {
                let outcome =
                    response.as_ref().map(|it| it.results.get(position)).map_err(Error::clone);
                (*index, outcome.and_then(outcome_of))
            }));
        }
        results
    });
    let by_index: BTreeMap<_, _> = join_all(calls).await.into_iter().flatten().collect_tree();
    by_index.into_values().collect()
}

/// The operation that applies the settlements of one partition.
pub(super) fn operation<'a>(settlements: impl Iterator<Item = &'a (Receipt, Action)>) -> Operation {
    Operation::Settle(SettleOperation { settlements: settlements.map(to_peer).collect() })
}

fn to_peer((receipt, action): &(Receipt, Action)) -> PeerSettlement {
    let reclaims = matches!(action, Action::Reclaim { .. });
    let (action, time_ms, error) = match action {
        Action::Ack => (SettleAction::Ack, None, ""),
        Action::Retry { delay_ms, error } => (SettleAction::Retry, *delay_ms, error.as_str()),
        Action::Release { delay_ms } => (SettleAction::Release, Some(*delay_ms), ""),
        Action::Reject { error } => (SettleAction::Reject, None, error.as_str()),
        Action::Renew { lease_ms } | Action::Reclaim { lease_ms } => {
            (SettleAction::Renew, Some(*lease_ms), "")
        }
        _ => (SettleAction::Unspecified, None, ""),
    };
    let error = error.chars().take(ERROR_BYTES_MAX).collect();
    let (offset, lease) = (receipt.offset.cast_unsigned(), receipt.lease_id);
    let action = if reclaims { RECLAIM } else { action.into() };
    PeerSettlement { offset, lease, action, time_ms, error }
}

pub(crate) fn action_of(settlement: &PeerSettlement) -> Action {
    let (time_ms, error) = (settlement.time_ms, settlement.error.clone());
    if settlement.action == RECLAIM {
        return Action::Reclaim { lease_ms: time_ms.unwrap_or_default() };
    }
    match SettleAction::try_from(settlement.action).unwrap_or_default() {
        SettleAction::Unspecified => Action::Return,
        SettleAction::Ack => Action::Ack,
        SettleAction::Retry => Action::Retry { delay_ms: time_ms, error },
        SettleAction::Release => Action::Release { delay_ms: time_ms.unwrap_or_default() },
        SettleAction::Reject => Action::Reject { error },
        SettleAction::Renew => Action::Renew { lease_ms: time_ms.unwrap_or_default() },
    }
}

pub(crate) const fn outcome_to_proto(outcome: SettleOutcome) -> v1::SettleOutcome {
    match outcome {
        SettleOutcome::Applied => v1::SettleOutcome::Applied,
        SettleOutcome::Finished => v1::SettleOutcome::Finished,
        _ => v1::SettleOutcome::LeaseLost,
    }
}

pub(super) fn outcome_of(number: Option<&u64>) -> Result<SettleOutcome, Error> {
    let all = [SettleOutcome::Applied, SettleOutcome::Finished, SettleOutcome::LeaseLost];
    let found = all.into_iter().find(|it| number == Some(&(outcome_to_proto(*it) as u64)));
    found.ok_or_else(|| malformed("unknown outcome of a settlement"))
}

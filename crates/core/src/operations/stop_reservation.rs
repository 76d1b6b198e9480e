//! Keeps two brokers from both being told that they can stop.
//!
//! Every live broker keeps the reservation in memory, so it outlasts the stop of any of them. All
//! callers ask the brokers in the order of their ids, so the first broker decides a race.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_proto::v1::{CanStopRequest, Error};
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, ErrorCode};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::replicas::quorums::{RESPONSE_TIMEOUT, stopping};

/// How long a reservation lasts if its broker does not restart. A graceful stop takes less.
const LASTS_FOR: Duration = Duration::from_secs(60);

/// The brokers that were told that they can stop, and when.
#[derive(Debug, Default)]
pub(crate) struct StopReservation(Mutex<Option<(BTreeSet<BrokerId>, Instant)>>);

impl StopReservation {
    /// Returns why another reservation stands in the way. Otherwise makes or ends one here, if
    /// asked to.
    pub(super) fn admit(&self, cluster: &Cluster, request: &CanStopRequest) -> Option<String> {
        if request.release {
            self.release(&stopping(cluster, request));
            return None;
        }
        let machine = cluster.machine();
        let is_done = |id, since| {
            machine
                .broker(id)
                .is_none_or(|broker| cluster.node.has_restarted_since(broker.node(), since))
        };
        let holder = self.holder(stopping(cluster, request), request.reserve, is_done)?;
        Some(format!(
            "broker {holder} has reserved a stop, which ends when it restarts, after a minute, or with `cluster can-stop {holder} --release`"
        ))
    }

    /// Like [`Self::admit`], on every live broker.
    pub(super) async fn admit_everywhere(
        &self,
        cluster: &Cluster,
        request: &CanStopRequest,
    ) -> Result<Option<String>, Error> {
        for broker in cluster.live_brokers() {
            let refusal = if broker == cluster.me.broker {
                self.admit(cluster, request)
            } else {
                // An older broker reserves nothing, and responds with the risks of a plain check.
                let response = cluster.forward(broker, request, RESPONSE_TIMEOUT).await;
                let failed = |err| {
                    Error::new(
                        ErrorCode::BrokerNotAvailable,
                        format!("cannot update the stop reservation on broker {broker}: {err}"),
                    )
                };
                let mut response = response.map_err(failed)?;
                response.risks.pop().filter(|_| response.is_reserved).map(|risk| risk.reason)
            };
            if refusal.is_some() {
                return Ok(refusal);
            }
        }
        Ok(None)
    }

    /// Whether a broker was recently told that it can stop.
    pub(crate) fn is_held(&self) -> bool {
        let reserved = self.0.locked();
        reserved
            .as_ref()
            .is_some_and(|(holders, since)| !holders.is_empty() && since.elapsed() < LASTS_FOR)
    }

    fn release(&self, brokers: &BTreeSet<BrokerId>) {
        if let Some((holders, _)) = &mut *self.0.locked() {
            holders.retain(|holder| !brokers.contains(holder));
        }
    }

    fn holder(
        &self,
        brokers: BTreeSet<BrokerId>,
        reserves: bool,
        is_done: impl Fn(BrokerId, Instant) -> bool,
    ) -> Option<BrokerId> {
        let mut reserved = self.0.locked();
        if let Some((holders, since)) =
            reserved.as_ref().filter(|(_, since)| since.elapsed() < LASTS_FOR)
            && let Some(other) =
                holders.difference(&brokers).find(|other| !is_done(**other, *since))
        {
            // Each broker of a rack may stop under the rack's reservation.
            return (!brokers.is_subset(holders)).then_some(*other);
        }
        if reserves {
            *reserved = Some((brokers, Instant::now()));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reservation_ends_with_a_restart_a_release_or_after_a_minute() {
        let reservation = StopReservation::default();
        let reserve = |ids: &[u32], has_restarted| {
            reservation
                .holder(ids.iter().copied().map(BrokerId).collect(), true, |_, _| has_restarted)
        };
        assert_eq!([reserve(&[1], false), reserve(&[1], false)], [None, None]);
        assert_eq!(reserve(&[2], false), Some(BrokerId(1)));
        assert_eq!([reserve(&[2, 3], true), reserve(&[3], false)], [None, None]);
        assert_eq!(reserve(&[1], false), Some(BrokerId(2)));
        tokio::time::advance(LASTS_FOR).await;
        assert_eq!(reserve(&[1], false), None);
        for (released, holder) in [(2, Some(BrokerId(1))), (1, None)] {
            reservation.release(&[BrokerId(released)].into());
            assert_eq!(reserve(&[2], false), holder);
        }
    }
}

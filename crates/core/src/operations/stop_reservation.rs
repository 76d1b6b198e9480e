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

/// The latest reservation, if any.
#[derive(Debug, Default)]
pub(crate) struct StopReservation(Mutex<Option<Reservation>>);

#[derive(Debug)]
struct Reservation {
    /// The brokers that were told that they can stop.
    holders: BTreeSet<BrokerId>,
    since: Instant,
    /// The user who made it. Empty if an older broker has forwarded the request.
    owner: String,
}

impl Reservation {
    fn is_current(&self) -> bool {
        !self.holders.is_empty() && self.since.elapsed() < LASTS_FOR
    }
}

impl StopReservation {
    /// Returns why another reservation stands in the way. Otherwise makes or ends one here, if
    /// asked to.
    pub(super) fn admit(&self, cluster: &Cluster, request: &CanStopRequest) -> Option<String> {
        if request.release {
            let is_released = self.release(&stopping(cluster, request), &request.owner);
            return (!is_released).then(|| "another user has reserved the stop".to_owned());
        }
        let machine = cluster.machine();
        let is_done = |id, since| {
            machine
                .broker(id)
                .is_none_or(|broker| cluster.node.has_restarted_since(broker.node(), since))
        };
        let holder = self.holder(
            stopping(cluster, request),
            request.reserve.then_some(&request.owner),
            is_done,
        )?;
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
        self.0.locked().as_ref().is_some_and(Reservation::is_current)
    }

    /// Returns false if another user has reserved one of `brokers`. An empty `user` may release any.
    fn release(&self, brokers: &BTreeSet<BrokerId>, user: &str) -> bool {
        let mut reserved = self.0.locked();
        let concerns = |it: &&mut Reservation| it.is_current() && !it.holders.is_disjoint(brokers);
        let Some(Reservation { holders, owner, .. }) = reserved.as_mut().filter(concerns) else {
            return true;
        };
        let may_release = user.is_empty() || owner.is_empty() || owner == user;
        holders.retain(|holder| !may_release || !brokers.contains(holder));
        may_release
    }

    /// Returns the broker whose reservation stands in the way. Otherwise reserves for `user`, if any.
    fn holder(
        &self,
        brokers: BTreeSet<BrokerId>,
        user: Option<&str>,
        is_done: impl Fn(BrokerId, Instant) -> bool,
    ) -> Option<BrokerId> {
        let mut reserved = self.0.locked();
        let mut owner = user.map(str::to_owned);
        if let Some(known @ Reservation { holders, since, .. }) = &*reserved
            && known.is_current()
        {
            if let Some(other) = holders.difference(&brokers).find(|id| !is_done(**id, *since)) {
                // Each broker of a rack may stop under the rack's reservation.
                return (!brokers.is_subset(holders)).then_some(*other);
            }
            // A renewal keeps the owner. Otherwise any user could take a reservation over, and release it.
            if holders.iter().any(|id| !is_done(*id, *since)) {
                owner = owner.map(|_| known.owner.clone());
            }
        }
        if let Some(owner) = owner {
            *reserved = Some(Reservation { holders: brokers, since: Instant::now(), owner });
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
            reservation.holder(ids.iter().copied().map(BrokerId).collect(), Some("ops"), |_, _| {
                has_restarted
            })
        };
        assert_eq!([reserve(&[1], false), reserve(&[1], false)], [None, None]);
        assert_eq!(reserve(&[2], false), Some(BrokerId(1)));
        assert_eq!([reserve(&[2, 3], true), reserve(&[3], false)], [None, None]);
        assert_eq!(reserve(&[1], false), Some(BrokerId(2)));
        tokio::time::advance(LASTS_FOR).await;
        assert_eq!(reserve(&[1], false), None);
        for (released, holder) in [(2, Some(BrokerId(1))), (1, None)] {
            assert!(reservation.release(&[BrokerId(released)].into(), "ops"));
            assert_eq!(reserve(&[2], false), holder);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_its_owner_or_an_administrator_releases_a_reservation() {
        let (reservation, one) = (StopReservation::default(), BTreeSet::from([BrokerId(1)]));
        for releaser in ["ops", ""] {
            for user in ["ops", "viewer"] {
                assert_eq!(reservation.holder(one.clone(), Some(user), |_, _| false), None);
            }
            assert!(!reservation.release(&one, "viewer") && reservation.is_held());
            assert!(reservation.release(&one, releaser) && !reservation.is_held());
        }
    }
}

//! The claims by which a cluster recognizes its object store.
//!
//! A *claim* is an empty object with a rising number and a random name. A broker commits the name, and only
//! then uploads the object. So a store without a known claim is not the cluster's, and an unknown claim comes
//! from disks with another history. Only the first claim is uploaded before it is committed. It has number 0.

use tidelog_state::Rejection;
use tidelog_state::archive::ObjectId;
use tidelog_types::ErrorCode;

/// How many claims are remembered. An older one proves nothing, because its upload may have been delayed.
const RECENT_MAX: usize = 16;

/// The committed claims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    /// The newest that a broker has seen in the store.
    stored: Option<ObjectId>,
    /// The last ones, with consecutive numbers.
    recent: Vec<ObjectId>,
}

stored! {
    struct Claims { stored, recent };
}

/// What the claims in a store say about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Custody {
    /// The cluster has not claimed a store yet.
    Unclaimed,
    /// It is the cluster's store, and this is its newest claim.
    Own(ObjectId),
    /// It is another store, an outdated copy, or it was emptied.
    Absent,
    /// Brokers with the cluster's id and another history have uploaded this claim.
    Foreign(ObjectId),
}

impl Claims {
    /// The last committed claim.
    #[must_use]
    pub fn last(&self) -> Option<ObjectId> {
        self.recent.last().copied()
    }

    /// Judges a store by its `listed` claims. `earlier` is the state from before the listing. A foreign
    /// claim is certain only if this state is newer than the listing.
    #[must_use]
    pub fn judge(&self, earlier: &Self, listed: &[ObjectId]) -> Custody {
        let is_known = |id: &ObjectId| {
            [self, earlier]
                .iter()
                .any(|claims| claims.stored == Some(*id) || claims.recent.contains(id))
        };
        let (known, unknown): (Vec<ObjectId>, Vec<ObjectId>) =
            listed.iter().copied().partition(is_known);
        let first = self.recent.first().map_or(1, |first| first.number.max(1));
        let foreign = unknown.into_iter().max().filter(|id| id.number >= first);
        let own = known.into_iter().max().filter(|id| Some(*id) >= earlier.stored);
        match (foreign, own) {
            (Some(id), _) => Custody::Foreign(id),
            (_, Some(id)) => Custody::Own(id),
            _ if earlier.recent.is_empty() => Custody::Unclaimed,
            _ => Custody::Absent,
        }
    }

    /// See [`TieringChange::Claim`](super::TieringChange::Claim).
    pub(crate) fn add(
        &mut self,
        stored: Option<ObjectId>,
        next: ObjectId,
    ) -> Result<(), Rejection> {
        let last = self.last().map(|last| last.number);
        match stored {
            _ if self.recent.contains(&next) => {}
            None if last < Some(next.number) => *self = Self { stored: None, recent: vec![next] },
            Some(_) if last == next.number.checked_sub(1) => {
                self.stored = self.stored.max(stored);
                self.recent.push(next);
                self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX));
            }
            _ => {
                return Err(Rejection::new(
                    ErrorCode::ConditionFailed,
                    "another broker has just claimed the object store",
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::Term;

    use super::Custody::{Absent, Foreign, Own, Unclaimed};
    use super::*;

    fn own(number: u64) -> ObjectId {
        ObjectId::new(number, Term(0), 1)
    }

    fn other(number: u64) -> ObjectId {
        ObjectId::new(number, Term(0), 2)
    }

    /// `count` claims, of which those after `stored` never reached the store.
    fn claims(count: u64, stored: u64) -> Claims {
        let mut claims = Claims::default();
        for number in 0..count {
            claims
                .add(number.checked_sub(1).map(|last| own(last.min(stored))), own(number))
                .unwrap();
        }
        claims
    }

    #[test]
    fn a_store_is_judged_by_its_claims() {
        for (why, claims, listed, custody) in [
            ("new", claims(0, 0), vec![], Unclaimed),
            ("an uncommitted first claim", claims(0, 0), vec![other(0)], Unclaimed),
            ("two first claims", claims(1, 0), vec![own(0), other(0)], Own(own(0))),
            ("disks from before the first claim", claims(0, 0), vec![own(3)], Foreign(own(3))),
            ("current", claims(6, 5), vec![own(4), own(5)], Own(own(5))),
            ("a long outage", claims(99, 4), vec![own(4)], Own(own(4))),
            ("a late upload", claims(99, 4), vec![own(4), own(9)], Own(own(4))),
            ("older disks", claims(6, 5), vec![own(5), own(6)], Foreign(own(6))),
            ("a race with a clone", claims(6, 5), vec![other(4), own(5)], Foreign(other(4))),
            ("an empty store", claims(6, 5), vec![], Absent),
            ("an outdated copy of the store", claims(6, 5), vec![own(3)], Absent),
        ] {
            assert_eq!(claims.judge(&claims, &listed), custody, "{why}");
        }
    }

    #[test]
    fn a_slow_listing_is_not_taken_for_another_store() {
        assert_eq!(claims(99, 98).judge(&claims(6, 5), &[own(5)]), Own(own(5)));
    }

    #[test]
    fn only_one_claim_gets_a_number_and_a_new_start_overrules_earlier_ones() {
        let mut claims = claims(6, 5);
        assert!(claims.add(Some(own(4)), own(5)).is_ok());
        assert!(claims.add(Some(own(4)), other(5)).is_err() && claims.add(None, other(0)).is_err());
        claims.add(None, own(50)).unwrap();
        assert_eq!(claims.judge(&claims, &[other(9), own(50)]), Own(own(50)));
    }
}

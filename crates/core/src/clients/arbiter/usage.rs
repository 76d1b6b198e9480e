//! Compares what the clients hold of one limit.

use crate::limits::fair::Sharing;

/// A client with fewer connections or calls than this crowds nobody out, unless it has all there are.
const COUNT_MIN: usize = 16;
const WHOLE_COUNT_MIN: usize = 4;

/// Nor does a client with less than this part of all holdings. The broker is then simply full, and the
/// running clients keep their room.
const SHARE_MIN_DIVISOR: usize = 32;

/// One client's part of a limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) held: usize,
    pub(super) lack: usize,
}

/// The clients that crowd others out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Standing {
    /// Their positions, with the largest holder first.
    pub(super) culprits: Vec<usize>,
    /// The greatest lack of a client that the largest holder crowds out.
    pub(super) lack: usize,
}

impl Standing {
    /// `broker` is the broker's own work, which can lack room but is never restrained.
    pub(super) fn of(sharing: Sharing, clients: &[Tally], broker: Tally) -> Self {
        let all = || clients.iter().chain([&broker]);
        let largest = all().map(|tally| tally.held).max().unwrap_or_default();
        let total: usize = all().map(|tally| tally.held).sum();
        let needy = || all().filter(|tally| tally.lack > 0);
        let Some(least) = needy().map(|tally| tally.held).min() else { return Self::default() };
        let is_culprit = |at: &usize| {
            let held = clients[*at].held;
            let is_many = held >= COUNT_MIN || held == total && held >= WHOLE_COUNT_MIN;
            let is_large = 2 * held >= largest && held >= total / SHARE_MIN_DIVISOR;
            held > 2 * least && is_large && (is_many || sharing != Sharing::Count)
        };
        let mut culprits = Vec::from_iter((0..clients.len()).filter(is_culprit));
        culprits.sort_by_key(|at| std::cmp::Reverse(clients[*at].held));
        let held = culprits.first().map_or(0, |at| clients[*at].held);
        let crowded_out = needy().filter(|tally| held > 2 * tally.held);
        Self { culprits, lack: crowded_out.map(|tally| tally.lack).max().unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_holds_far_more_than_one_with_a_lack_is_a_culprit() {
        let tally = |(held, lack)| Tally { held, lack };
        for (sharing, clients, broker, culprits, lack) in [
            (Sharing::Count, &[(100, 9)][..], (0, 0), &[][..], 0),
            (Sharing::Count, &[(100, 9), (2, 0)], (0, 0), &[], 0),
            (Sharing::Count, &[(100, 9), (2, 3)], (0, 0), &[0], 3),
            (Sharing::Count, &[(60, 0), (100, 0), (20, 0), (0, 3)], (0, 0), &[1, 0], 3),
            (Sharing::Count, &[(100, 0), (50, 3)], (0, 0), &[], 0),
            (Sharing::Count, &[(3, 0), (3, 0), (0, 1)], (0, 0), &[], 0),
            (Sharing::Count, &[(4, 0), (0, 1)], (0, 0), &[0], 1),
            (Sharing::Bytes, &[(100, 0); 40], (0, 5), &[], 0),
            (Sharing::Passing, &[(100, 0)], (0, 5), &[0], 5),
            (Sharing::Passing, &[(10, 0), (1, 5)], (100, 0), &[], 0),
        ] {
            let tallies = Vec::from_iter(clients.iter().copied().map(tally));
            let expected = Standing { culprits: culprits.to_vec(), lack };
            assert_eq!(Standing::of(sharing, &tallies, tally(broker)), expected, "{clients:?}");
        }
    }
}

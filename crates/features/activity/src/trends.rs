//! The recent rates of each topic or queue, for the charts on its page.

use std::collections::{BTreeMap, VecDeque};

use crate::SAMPLE_INTERVAL;

/// A cluster can have thousands of topics, so each keeps only 15 minutes, in 1.4 KiB.
pub(crate) const RATES_MAX: usize = (900 / SAMPLE_INTERVAL.as_secs()) as usize;

/// Two rates for each key and sample, oldest first. A key that has been idle throughout has no entry.
#[derive(Debug, Default)]
pub(crate) struct Trends<K>(BTreeMap<K, VecDeque<[f32; 2]>>);

impl<K: Clone + Ord> Trends<K> {
    /// Adds a sample. Keys that are not in `current` are forgotten, so that a new topic does not
    /// inherit the rates of a deleted one.
    pub(crate) fn add<V>(&mut self, current: &BTreeMap<K, V>, rates_of: impl Fn(&V) -> [f64; 2]) {
        let mut previous = std::mem::take(&mut self.0);
        for (key, activity) in current {
            let mut rates = previous.remove(key).unwrap_or_default();
            push_bounded(&mut rates, rates_of(activity).map(|rate| rate as f32), RATES_MAX);
            if rates.iter().rev().any(|pair| *pair != [0.0; 2]) {
                self.0.insert(key.clone(), rates);
            }
        }
    }

    /// The key's rates, newest first, followed by endless zeros.
    pub(crate) fn newest_first(&self, key: &K) -> impl Iterator<Item = [f64; 2]> {
        let known = self.0.get(key).into_iter().flatten().rev();
        known.map(|pair| pair.map(f64::from)).chain(std::iter::repeat([0.0; 2]))
    }
}

pub(crate) fn push_bounded<T>(items: &mut VecDeque<T>, item: T, count_max: usize) {
    if items.len() == count_max {
        items.pop_front();
    }
    items.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(trends: &mut Trends<u64>, rates: &[(u64, f64)]) {
        trends.add(&rates.iter().copied().collect(), |rate| [*rate, 0.0]);
    }

    #[test]
    fn only_keys_with_recent_traffic_take_memory() {
        let mut trends = Trends::default();
        add(&mut trends, &[(1, 0.0), (2, 5.0), (3, 5.0)]);
        add(&mut trends, &[(1, 0.0), (2, 7.0)]);
        assert_eq!(Vec::from_iter(trends.0.keys()), [&2]);
        let rates = trends.newest_first(&2).map(|[first, _]| first);
        assert_eq!(Vec::from_iter(rates.take(3)), [7.0, 5.0, 0.0]);
        (0..RATES_MAX).for_each(|_| add(&mut trends, &[(2, 0.0)]));
        assert!(trends.0.is_empty());
    }
}

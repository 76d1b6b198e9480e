//! Runs the changes of one request concurrently, so that they share the round trips to the controller
//! and its disk syncs.
//!
//! Each change is still a command of its own, with its own result.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use crate::limits;

/// What a change applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The topic with this name, and no other.
    Topic(String),
    /// Anything else, such as the defaults of all topics. Such a change runs alone.
    Other,
}

/// Runs `changes` in rounds, and returns their results in the same order. A round has consecutive
/// changes to different topics, so a change sees the earlier ones that could affect it.
pub async fn in_rounds<F: Future>(changes: Vec<(Target, F)>) -> Vec<F::Output> {
    let mut results = Vec::with_capacity(changes.len());
    let mut changes = changes.into_iter();
    while !changes.as_slice().is_empty() {
        let count = round_len(changes.as_slice());
        let round: Vec<F> = changes.by_ref().take(count).map(|(_, change)| change).collect();
        results.extend(join_all(round).await);
    }
    results
}

/// How many of `changes`, which is not empty, the next round has.
fn round_len<F>(changes: &[(Target, F)]) -> usize {
    let mut topics = BTreeSet::new();
    let candidates = changes.iter().take(limits::ADMIN_TOPICS_MAX);
    let independent = candidates.take_while(
        |(target, _)| matches!(target, Target::Topic(name) if topics.insert(name.as_str())),
    );
    independent.count().max(1)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    /// The round in which each change runs. An empty name stands for [`Target::Other`].
    async fn rounds(names: impl Iterator<Item = String>) -> Vec<u64> {
        let began = Instant::now();
        let change = |name: String| {
            let target = if name.is_empty() { Target::Other } else { Target::Topic(name) };
            (target, async move {
                let round = began.elapsed().as_secs();
                sleep(Duration::from_secs(1)).await;
                round
            })
        };
        in_rounds(names.map(change).collect()).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_hundred_topics_share_a_round() {
        let rounds = rounds((0..101).map(|number| number.to_string())).await;
        assert_eq!(rounds, [vec![0; 100], vec![1]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_for_the_earlier_ones_that_could_affect_it() {
        let names = ["a", "b", "a", "c", "", "d", "e"].into_iter().map(str::to_owned);
        assert_eq!(rounds(names).await, [0, 0, 1, 1, 2, 3, 3]);
    }
}

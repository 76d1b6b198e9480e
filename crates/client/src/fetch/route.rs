//! Chooses between a partition's leader and a follower in the client's rack (KIP-392).

use std::time::Duration;

use tokio::time::Instant;

/// How long a fetcher stays with the leader after a follower has failed. The leader may still
/// recommend that follower, for example if only the client cannot reach it.
const DISTRUST_MIN: Duration = Duration::from_secs(1);
const DISTRUST_MAX: Duration = Duration::from_secs(300);

/// The broker that a stream goes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The leader, which is told the client's rack and may name a follower.
    Leader,
    /// The leader, which is not told the rack before this time.
    LeaderUntil(Instant),
    /// The follower at this address.
    Follower(String),
}

/// The current route of one fetcher.
#[derive(Debug)]
pub(super) struct Router {
    route: Route,
    distrust: Duration,
}

impl Router {
    pub(super) const fn new() -> Self {
        Self { route: Route::Leader, distrust: DISTRUST_MIN }
    }

    pub(super) const fn route(&self) -> &Route {
        &self.route
    }

    /// Takes note of a response other than the one that opens a stream. Returns whether the route
    /// has changed.
    pub(super) fn record_response(&mut self, read_replica: String) -> bool {
        self.route = match self.route {
            Route::Leader if !read_replica.is_empty() => Route::Follower(read_replica),
            Route::LeaderUntil(time) if time <= Instant::now() => Route::Leader,
            Route::Follower(_) => {
                self.distrust = DISTRUST_MIN;
                return false;
            }
            _ => return false,
        };
        true
    }

    /// Returns to the leader after a failure. Returns whether it was a follower that failed.
    pub(super) fn leave_follower(&mut self) -> bool {
        let was_follower = matches!(self.route, Route::Follower(_));
        if was_follower {
            self.route = Route::LeaderUntil(Instant::now() + self.distrust);
            self.distrust = (self.distrust * 4).min(DISTRUST_MAX);
        }
        was_follower
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unreachable_follower_is_tried_less_and_less_often() {
        let mut router = Router::new();
        for seconds in [1, 4, 16, 64, 256, 300] {
            assert!(router.record_response("follower:1".to_owned()));
            assert!(router.leave_follower());
            tokio::time::advance(Duration::from_secs(seconds - 1)).await;
            assert!(!router.record_response(String::new()));
            tokio::time::advance(Duration::from_secs(1)).await;
            assert!(router.record_response(String::new()));
        }
        assert!(!router.leave_follower());
    }
}

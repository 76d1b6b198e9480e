//! Turns openraft's election timer on and off.
//!
//! The timer runs while the replica may campaign and is *awake*: no coalesced heartbeat covers it.
//! openraft does not see those heartbeats, so its timeout has long expired when they end. The timer
//! therefore starts only after a delay, in which a leader's message, or a failover, resets the timeout.

use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

/// Turns the timer on (`true`) or off.
type Switch = Box<dyn Fn(bool) + Send + Sync>;

/// One replica's election timer.
pub(super) struct ElectionTimer {
    switch: Switch,
    wake_delay: Duration,
    state: Mutex<State>,
}

struct State {
    activity: Activity,
    may_campaign: bool,
    pauses: usize,
}

/// Keeps the timer off until it is dropped.
pub(super) struct Pause<'a>(&'a ElectionTimer);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.pauses -= 1);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Quiesced,
    Waking { until: Instant },
    Awake,
}

impl State {
    fn is_on(&self) -> bool {
        self.may_campaign && self.activity == Activity::Awake && self.pauses == 0
    }
}

impl ElectionTimer {
    /// Wraps the timer of a newly opened replica, which is already on if `may_campaign` is true.
    pub(super) fn new(switch: Switch, may_campaign: bool, wake_delay: Duration) -> Self {
        let state = Mutex::new(State { activity: Activity::Awake, may_campaign, pauses: 0 });
        Self { switch, wake_delay, state }
    }

    /// Records whether the replica's log is complete enough to campaign with.
    pub(super) fn set_may_campaign(&self, may_campaign: bool) {
        self.change(|state| state.may_campaign = may_campaign);
    }

    pub(super) fn pause(&self) -> Pause<'_> {
        self.change(|state| state.pauses += 1);
        Pause(self)
    }

    /// Records whether the replica is awake. Returns when to call this again to start the timer.
    pub(super) fn set_awake(&self, is_awake: bool) -> Option<Instant> {
        let now = Instant::now();
        self.change(|state| {
            state.activity = match state.activity {
                _ if !is_awake => Activity::Quiesced,
                Activity::Quiesced => Activity::Waking { until: now + self.wake_delay },
                Activity::Waking { until } if now < until => Activity::Waking { until },
                Activity::Waking { .. } | Activity::Awake => Activity::Awake,
            };
            match state.activity {
                Activity::Waking { until } => Some(until),
                Activity::Quiesced | Activity::Awake => None,
            }
        })
    }

    /// Applies `change`, and switches the timer under the same lock, so that the two agree.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.locked();
        let was_on = state.is_on();
        let result = change(&mut state);
        if state.is_on() != was_on {
            (self.switch)(state.is_on());
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::time::advance;

    use super::*;

    const DELAY: Duration = Duration::from_secs(2);

    /// Returns a timer, and a function that tells whether it is on.
    fn timer(may_campaign: bool) -> (ElectionTimer, impl Fn() -> bool) {
        let is_on = Arc::new(AtomicBool::new(may_campaign));
        let switched = Arc::clone(&is_on);
        let switch = Box::new(move |on| switched.store(on, Ordering::Relaxed));
        (ElectionTimer::new(switch, may_campaign, DELAY), move || is_on.load(Ordering::Relaxed))
    }

    #[tokio::test(start_paused = true)]
    async fn the_timer_stops_while_quiesced_and_starts_late_after_waking() {
        let (timer, is_on) = timer(true);
        assert_eq!((timer.set_awake(true), is_on()), (None, true));
        assert_eq!((timer.set_awake(false), is_on()), (None, false));
        let due = Instant::now() + DELAY;
        for _ in 0..2 {
            assert_eq!((timer.set_awake(true), is_on()), (Some(due), false));
            advance(DELAY / 2).await;
        }
        assert_eq!((timer.set_awake(true), is_on()), (None, true));
    }

    #[tokio::test(start_paused = true)]
    async fn neither_waking_nor_catching_up_starts_the_timer_alone() {
        let (timer, is_on) = timer(false);
        timer.set_awake(false);
        timer.set_awake(true);
        advance(DELAY).await;
        timer.set_awake(true);
        assert!(!is_on(), "the replica may lack acked entries");
        timer.set_may_campaign(true);
        assert!(is_on());
        timer.set_may_campaign(false);
        timer.set_awake(false);
        timer.set_may_campaign(true);
        assert!(!is_on(), "the replica is quiesced");
    }
}

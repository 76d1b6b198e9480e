//! Calls a handler with retries, until it succeeds, fails permanently or is cancelled.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tidelog_types::Timestamp;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::warn;

use super::breaker::Breaker;
use super::handler::{HandlerError, HandlerErrorKind};
use super::stats::Counters;
use crate::Clock;

/// A retry policy with exponential backoff.
///
/// ```
/// use std::time::Duration;
/// use tidelog_client::Retry;
///
/// // Retries after 1 s, 2 s and 4 s, like the default policy.
/// let retry = Retry::new(Duration::from_secs(1), 3).factor(2.0);
/// # let _ = retry;
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Retry {
    first: Duration,
    factor: f32,
    times: Option<usize>,
    max: Option<Duration>,
}

/// The default cap on the backoff when retries are unlimited.
const UNLIMITED_PAUSE_MAX: Duration = Duration::from_secs(60);

impl Retry {
    /// Retries up to `times` times. The backoff starts at `first` and doubles each time.
    #[must_use]
    pub fn new(first: Duration, times: usize) -> Self {
        Self { first, factor: 2.0, times: Some(times), max: None }
    }

    /// Sets the factor by which the backoff grows. The minimum is 1.
    #[must_use]
    pub fn factor(mut self, factor: f32) -> Self {
        self.factor = factor.max(1.0);
        self
    }

    /// Sets the maximum backoff.
    #[must_use]
    pub fn max(mut self, pause: Duration) -> Self {
        self.max = Some(pause);
        self
    }

    /// Removes the limit on the number of retries.
    pub(super) fn unlimited(self) -> Self {
        Self { times: None, max: self.max.or(Some(UNLIMITED_PAUSE_MAX)), ..self }
    }

    fn pauses(self) -> impl Iterator<Item = Duration> + Send {
        let builder = ExponentialBuilder::new().with_min_delay(self.first).with_factor(self.factor);
        let builder = match self.max {
            Some(max) => builder.with_max_delay(max),
            None => builder.without_max_delay(),
        };
        match self.times {
            Some(times) => builder.with_max_times(times).build(),
            None => builder.without_max_times().build(),
        }
    }
}

/// The retry policies, circuit breaker and concurrency limit shared by all handler calls.
#[derive(Debug)]
pub(super) struct CallPolicy {
    pub(super) retry: Retry,
    /// The backoff between handler calls that check whether an unavailable dependency is back.
    pub(super) probe: Retry,
    pub(super) breaker: Breaker,
    /// Limits the number of concurrent handler calls.
    pub(super) slots: Semaphore,
    pub(super) counters: Counters,
}

/// The outcome of handling records, after all retries.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The handler succeeded.
    Done,
    /// The handler failed permanently.
    Failed(Failure),
    /// The partition was revoked, or the runner is stopping.
    Cancelled,
}

/// The details of a permanent handler failure. They become headers of the record that is written to
/// the dead-letter topic.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: HandlerError,
    pub(super) attempts: u32,
    pub(super) first_failure: Timestamp,
}

impl CallPolicy {
    /// Calls the handler through `call`, with retries. Before each attempt, it calls `enter`. If
    /// `enter` returns a guard, the guard is held during the attempt. If it returns `None`, the
    /// outcome is `Cancelled`.
    pub(super) async fn attempt<P, F>(
        &self,
        clock: &dyn Clock,
        enter: impl Fn() -> Option<P>,
        call: impl Fn() -> F,
    ) -> Outcome
    where
        F: Future<Output = Result<(), HandlerError>>,
    {
        let mut pauses = self.retry.pauses();
        let mut probes = self.probe.unlimited().pauses();
        let (mut attempts, mut first_failure, mut probe) = (0, None, None);
        loop {
            if probe.is_none() {
                self.breaker.closed().await;
            }
            let slot = self.slots.acquire().await;
            if probe.is_none() && self.breaker.is_open() {
                continue;
            }
            let Some(guard) = enter() else { return Outcome::Cancelled };
            self.counters.call(probe.is_some());
            let result = call().await;
            drop((guard, slot));
            let error = match result {
                Ok(()) => return Outcome::Done,
                Err(error) => error,
            };
            if error.kind() == HandlerErrorKind::Unavailable {
                if probe.is_none() {
                    // A service that the handler depends on is down, so open the circuit breaker.
                    // The call that opens it keeps retrying, to find out when the service is back.
                    // All other calls wait for the breaker to close.
                    probe = self.breaker.trip();
                    probes = self.probe.unlimited().pauses();
                    if probe.is_some() {
                        warn!(err = %error, "handler cannot proceed, retrying until it can");
                    }
                }
                if probe.is_some() {
                    sleep(probes.next().unwrap_or(self.probe.first)).await;
                }
                continue;
            }
            // Any error other than `Unavailable` shows that the service the handler depends on is
            // up. If this call had opened the circuit breaker, clearing `probe` closes it again.
            probe = None;
            attempts += 1;
            let first_failure = *first_failure.get_or_insert_with(|| clock.now());
            let pause = match error.kind() {
                HandlerErrorKind::Poison => None,
                _ => pauses.next(),
            };
            match pause {
                Some(pause) => sleep(pause).await,
                None => return Outcome::Failed(Failure { error, attempts, first_failure }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::time::Instant;

    use super::*;
    use crate::SystemClock;

    fn policy(slots: usize) -> CallPolicy {
        CallPolicy {
            retry: Retry::new(Duration::from_secs(1), 3),
            probe: Retry::new(Duration::from_secs(1), 0).max(Duration::from_secs(8)),
            breaker: Breaker::new(),
            slots: Semaphore::new(slots),
            counters: Counters::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retries_come_after_one_two_and_four_seconds() {
        let (policy, began) = (policy(1), Instant::now());
        let calls = Mutex::new(Vec::new());
        let call = || async {
            calls.lock().unwrap().push(began.elapsed().as_secs_f64());
            Err(HandlerError::transient("no"))
        };
        let Outcome::Failed(failure) = policy.attempt(&SystemClock, || Some(()), call).await else {
            panic!("expected a permanent failure");
        };
        assert_eq!(failure.attempts, 4);
        let times = calls.into_inner().unwrap();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]).collect::<Vec<_>>();
        for (gap, expected) in gaps.iter().zip([1.0, 2.0, 4.0]) {
            // Timers have millisecond resolution.
            assert!((gap - expected).abs() < 0.005, "{gaps:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn poison_is_not_tried_again() {
        let policy = policy(1);
        let call = || async { Err(HandlerError::poison("bad")) };
        let verdict = policy.attempt(&SystemClock, || Some(()), call).await;
        assert!(matches!(verdict, Outcome::Failed(Failure { attempts: 1, .. })), "{verdict:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_call_is_not_made() {
        let policy = policy(1);
        let verdict = policy.attempt(&SystemClock, || None::<()>, || async { Ok(()) }).await;
        assert!(matches!(verdict, Outcome::Cancelled), "{verdict:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn one_call_probes_during_an_outage_and_none_fails() {
        const DOWN: Duration = Duration::from_secs(30);
        let (policy, began) = (policy(10), Instant::now());
        let (failed, done) = (Mutex::new(0), Mutex::new(0));
        let call = || async {
            // Simulate the latency of a network call.
            sleep(Duration::from_millis(20)).await;
            if began.elapsed() < DOWN {
                *failed.lock().unwrap() += 1;
                return Err(HandlerError::unavailable("down"));
            }
            *done.lock().unwrap() += 1;
            Ok(())
        };
        let attempts = (0..1_000).map(|_| policy.attempt(&SystemClock, || Some(()), call));
        let verdicts = futures_util::future::join_all(attempts).await;
        assert!(verdicts.iter().all(|verdict| matches!(verdict, Outcome::Done)));
        let (failed, done) = (failed.into_inner().unwrap(), done.into_inner().unwrap());
        assert!((10..=20).contains(&failed), "{failed} calls while it was down");
        assert_eq!(done, 1_000);
        // A probe succeeds within 8 s, and then the calls run 10 at a time.
        assert!(began.elapsed() < DOWN + Duration::from_secs(11), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_probe_closes_the_breaker() {
        let policy = policy(2);
        let call = || async { Err(HandlerError::unavailable("down")) };
        let first = policy.attempt(&SystemClock, || Some(()), call);
        assert!(tokio::time::timeout(Duration::from_secs(2), first).await.is_err());
        assert!(!policy.breaker.is_open());
        let second = policy.attempt(&SystemClock, || Some(()), || async { Ok(()) });
        assert!(matches!(second.await, Outcome::Done));
    }
}

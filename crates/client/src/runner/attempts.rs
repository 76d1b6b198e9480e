//! Calls a handler with retries, until it succeeds, fails permanently or is cancelled.

use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tidelog_types::Timestamp;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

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
    pub(super) slots: Arc<Semaphore>,
    pub(super) counters: Arc<Counters>,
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

/// Decides whether the records of a call may still be handled.
pub(super) trait Gate {
    /// Returns whether a call may start now.
    fn is_open(&self) -> bool;

    /// Waits until a call may start.
    async fn opened(&self);

    /// Waits until no call may ever start again.
    async fn cancelled(&self);
}

impl CallPolicy {
    /// Calls the handler through `call`, with retries. The first call may use `slot`. A cancellation
    /// ends any wait at once, but never a running call.
    pub(super) async fn attempt<F>(
        &self,
        clock: &dyn Clock,
        gate: &impl Gate,
        mut slot: Option<OwnedSemaphorePermit>,
        call: impl Fn() -> F,
    ) -> Outcome
    where
        F: Future<Output = Result<(), HandlerError>>,
    {
        let mut pauses = self.retry.pauses();
        let mut probes = self.probe.unlimited().pauses();
        let (mut attempts, mut first_failure, mut probe, mut pause) = (0, None, None, None);
        loop {
            let admission = self.admit(gate, slot.take(), pause.take(), probe.is_some());
            let slot = tokio::select! {
                biased;
                slot = admission => slot,
                () = gate.cancelled() => return Outcome::Cancelled,
            };
            self.counters.call(probe.is_some());
            let result = call().await;
            drop(slot);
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
                }
                pause = probe.as_ref().map(|_| probes.next().unwrap_or(self.probe.first));
                continue;
            }
            // Any error other than `Unavailable` shows that the service the handler depends on is
            // up. If this call had opened the circuit breaker, clearing `probe` closes it again.
            probe = None;
            attempts += 1;
            let first_failure = *first_failure.get_or_insert_with(|| clock.now());
            pause = pauses.next().filter(|_| error.kind() != HandlerErrorKind::Poison);
            if pause.is_none() {
                return Outcome::Failed(Failure { error, attempts, first_failure });
            }
        }
    }

    /// Waits for `pause`, and then until the gate and the breaker allow a call, and a slot is free.
    async fn admit(
        &self,
        gate: &impl Gate,
        mut slot: Option<OwnedSemaphorePermit>,
        pause: Option<Duration>,
        is_probe: bool,
    ) -> OwnedSemaphorePermit {
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        loop {
            if let Some(slot) =
                slot.filter(|_| gate.is_open() && (is_probe || !self.breaker.is_open()))
            {
                return slot;
            }
            gate.opened().await;
            if !is_probe {
                self.breaker.closed().await;
            }
            slot = Arc::clone(&self.slots).acquire_owned().await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::time::Instant;

    use super::*;
    use crate::SystemClock;
    use crate::monitor::Reporter;

    /// A gate that is permanently open or cancelled.
    struct Fixed(bool);

    impl Gate for Fixed {
        fn is_open(&self) -> bool {
            self.0
        }

        async fn opened(&self) {
            if !self.0 {
                std::future::pending().await
            }
        }

        async fn cancelled(&self) {
            Self(!self.0).opened().await;
        }
    }

    fn policy(slots: usize) -> CallPolicy {
        CallPolicy {
            retry: Retry::new(Duration::from_secs(1), 3),
            probe: Retry::new(Duration::from_secs(1), 0).max(Duration::from_secs(8)),
            breaker: Breaker::new(Reporter::for_client()),
            slots: Arc::new(Semaphore::new(slots)),
            counters: Arc::default(),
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
        let Outcome::Failed(failure) = policy.attempt(&SystemClock, &Fixed(true), None, call).await
        else {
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
        let verdict = policy.attempt(&SystemClock, &Fixed(true), None, call).await;
        assert!(matches!(verdict, Outcome::Failed(Failure { attempts: 1, .. })), "{verdict:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_call_is_not_made() {
        let policy = policy(1);
        let verdict = policy.attempt(&SystemClock, &Fixed(false), None, || async { Ok(()) }).await;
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
        let attempts = (0..1_000).map(|_| policy.attempt(&SystemClock, &Fixed(true), None, call));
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
        let first = policy.attempt(&SystemClock, &Fixed(true), None, call);
        assert!(tokio::time::timeout(Duration::from_secs(2), first).await.is_err());
        assert!(!policy.breaker.is_open());
        let second = policy.attempt(&SystemClock, &Fixed(true), None, || async { Ok(()) });
        assert!(matches!(second.await, Outcome::Done));
    }
}

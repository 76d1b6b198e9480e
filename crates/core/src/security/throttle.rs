//! Limits how fast passwords can be guessed, and how much CPU time the attempts can take.
//!
//! The password attempts of one source address run one at a time, and each failure holds up the
//! next attempt. Tokens cannot be guessed and are cheap to verify, so they skip that queue: a flood
//! of wrong passwords doesn't delay the clients with tokens behind the same address.
//!
//! A password that is sent as it is, unlike a SCRAM proof, costs the broker a slow hash. Those
//! attempts also pass a queue that all sources share, so many addresses together cannot take the
//! CPU time from the authenticated clients.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use tidelog_types::sync::MutexExt;
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::counters::Gauge;
use crate::limits::{
    LOGIN_FAILURE_DELAY, LOGIN_HASH_INTERVAL, LOGIN_WAIT_MAX, LOGINS_MAX, LOGINS_PER_SOURCE_MAX,
};
use crate::{Environment, Error, GaugeGuard, Limit, LimitLog};

/// A queue of attempts. It holds the time before which the next attempt may not start.
type Queue = Arc<tokio::sync::Mutex<Instant>>;

#[derive(Debug)]
pub(crate) struct LoginThrottle {
    sources: Mutex<HashMap<Option<IpAddr>, Queue>>,
    all_sources: Queue,
    attempts: Arc<Gauge>,
    delayed_failures: Arc<Gauge>,
    /// One permit, so that hashing never takes more than one thread.
    hashing: Arc<Semaphore>,
    pub(super) limits: Arc<LimitLog>,
}

/// The right to try one password. Dropping it counts as a failure, so a client gains nothing by
/// disconnecting before the answer.
#[derive(Debug)]
pub(super) struct Turn {
    not_before: OwnedMutexGuard<Instant>,
    _attempt: GaugeGuard,
}

impl Turn {
    /// Lets the source's next attempt start at once.
    pub(super) fn succeed(mut self) {
        *self.not_before = Instant::now();
    }
}

impl Default for LoginThrottle {
    fn default() -> Self {
        let (sources, attempts, delayed_failures) = Default::default();
        let (all_sources, hashing) = (Arc::new(Instant::now().into()), Arc::new(Semaphore::new(1)));
        Self { sources, all_sources, attempts, delayed_failures, hashing, limits: Arc::default() }
    }
}

impl LoginThrottle {
    /// Waits until `host` may try a password. Fails with a retriable error if its queue is too long.
    pub(super) async fn turn(&self, host: Option<IpAddr>) -> Result<Turn, Error> {
        let busy = || {
            self.limits.refuse_with(
                Limit::Logins,
                "too many password logins from this address: retry later",
            )
        };
        let queue = self.queue(host);
        if Arc::strong_count(&queue) > LOGINS_PER_SOURCE_MAX + 1 {
            return Err(busy());
        }
        let _attempt =
            self.attempts.admit(LOGINS_MAX).ok_or_else(|| self.limits.refuse(Limit::Logins))?;
        let not_before = wait_in(queue, LOGIN_FAILURE_DELAY).await.ok_or_else(busy)?;
        Ok(Turn { not_before, _attempt })
    }

    /// Runs `check`, which hashes a client's password and returns `None` if it is wrong.
    pub(super) async fn check_password<T>(
        &self,
        check: impl Future<Output = Result<Option<T>, Error>>,
    ) -> Result<Option<T>, Error> {
        let waited = wait_in(Arc::clone(&self.all_sources), LOGIN_HASH_INTERVAL).await;
        let mut not_before = waited.ok_or_else(|| {
            self.limits.refuse_with(Limit::Logins, "too many wrong passwords: retry later")
        })?;
        Ok(check.await?.inspect(|_| *not_before = Instant::now()))
    }

    fn queue(&self, host: Option<IpAddr>) -> Queue {
        // One IPv6 client usually controls a whole /64 network.
        let source = host.map(|host| match host {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            IpAddr::V4(_) => host,
        });
        let (mut sources, now) = (self.sources.locked(), Instant::now());
        if sources.len() == sources.capacity() {
            let is_idle =
                |it: &Queue| Arc::strong_count(it) == 1 && it.try_lock().is_ok_and(|at| *at <= now);
            sources.retain(|_, queue| !is_idle(queue));
        }
        Arc::clone(sources.entry(source).or_insert_with(|| Arc::new(now.into())))
    }

    /// Runs a password hash off the async workers, at a low priority.
    pub(crate) async fn hash<T: Send + 'static>(
        &self,
        env: &Environment,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = Arc::clone(&self.hashing).acquire_owned().await;
        // The work continues if the caller is cancelled, so it keeps the permit.
        let hashed = env.blocking(move || (run_at_low_priority(work), permit).0).await;
        hashed.and_then(|result| result).map_err(|err| {
            self.limits.refuse_with(Limit::Logins, &format!("cannot hash the password: {err}"))
        })
    }

    /// Delays the answer to a failed login, so that a misconfigured client doesn't retry in a tight
    /// loop. Skips the delay if too many answers are waiting.
    pub(super) async fn delay_failure(&self) {
        if let Some(_delayed) = self.delayed_failures.admit(LOGINS_MAX) {
            sleep(LOGIN_FAILURE_DELAY).await;
        }
    }
}

/// Runs `work` on a new thread that yields the CPU to the broker's other threads. A pooled thread
/// would need a privilege to get its priority back.
fn run_at_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let hashing =
            thread::Builder::new().name("password".to_owned()).spawn_scoped(scope, || {
                // Only Linux has a priority per thread. After a failure, the work still runs.
                #[cfg(target_os = "linux")]
                let _ = rustix::process::setpriority_process(None, 19);
                work()
            })?;
        hashing.join().map_err(|_| io::Error::other("the thread panicked"))
    })
}

/// Waits for the head of `queue`, and holds up the next attempt for `delay`. Returns `None` if the
/// wait is too long.
async fn wait_in(queue: Queue, delay: Duration) -> Option<OwnedMutexGuard<Instant>> {
    let mut not_before = timeout(LOGIN_WAIT_MAX, queue.lock_owned()).await.ok()?;
    if *not_before > Instant::now() {
        sleep_until(*not_before).await;
    }
    *not_before = Instant::now() + delay;
    Some(not_before)
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failure_delays_only_the_next_attempt_of_its_source() {
        let (throttle, began) = (LoginThrottle::default(), Instant::now());
        let turn = async |host: &str| throttle.turn(host.parse().ok()).await.unwrap();
        turn("2001:db8::1").await.succeed();
        drop(turn("2001:db8::1").await);
        turn("10.0.0.1").await.succeed();
        assert!(began.elapsed().is_zero());
        turn("2001:db8::2").await.succeed();
        assert_eq!(began.elapsed(), LOGIN_FAILURE_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_wrong_password_delays_the_next_hash() {
        let (throttle, began) = (LoginThrottle::default(), Instant::now());
        let check = async |right: bool| {
            throttle.check_password(async { Ok(right.then_some(())) }).await.unwrap();
        };
        join_all([true, true, false].map(check)).await;
        assert!(began.elapsed().is_zero());
        join_all([false, true, true].map(check)).await;
        assert_eq!(began.elapsed(), 2 * LOGIN_HASH_INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_gets_a_bounded_number_of_attempts_and_retriable_errors() {
        let throttle = LoginThrottle::default();
        let attempts = (0..2 * LOGINS_MAX).map(|_| async { throttle.turn(None).await.map(drop) });
        let (tried, refused): (Vec<_>, Vec<_>) =
            join_all(attempts).await.into_iter().partition(Result::is_ok);
        assert!(
            LOGIN_FAILURE_DELAY * (tried.len() as u32 - 2) <= LOGIN_WAIT_MAX,
            "{}",
            tried.len()
        );
        assert!(refused.into_iter().all(|result| result.unwrap_err().retriable));
    }
}

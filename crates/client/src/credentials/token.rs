//! Caches the tokens of an async source, and renews them ahead of time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_types::sync::MutexExt;
use tidelog_types::with_sources;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::codegen::http::HeaderValue;
use tracing::warn;

use super::{bearer, unusable};
use crate::{BoxError, Error};

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time between two calls of the source.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Fetch = Arc<dyn Fn() -> BoxFuture<'static, Result<Token, BoxError>> + Send + Sync>;

/// A token from [`Credentials::token_source`](super::Credentials::token_source). Its `Debug` output
/// has no secret.
#[derive(Clone, derive_more::Debug)]
#[must_use]
#[debug("Token {{ lifetime: {lifetime:?}, .. }}")]
pub struct Token {
    text: String,
    lifetime: Option<Duration>,
}

impl Token {
    /// An API token or an OIDC access token, whose lifetime is unknown.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), lifetime: None }
    }

    /// Sets how long the token is valid from now.
    pub fn expires_in(self, lifetime: Duration) -> Self {
        Self { lifetime: Some(lifetime), ..self }
    }
}

/// The current token of a source.
pub(crate) struct TokenCache {
    fetch: Fetch,
    /// The last token, or the error if there has never been one. `None` until the first fetch ends.
    current: watch::Sender<Option<Result<HeaderValue, Error>>>,
    schedule: Mutex<Schedule>,
}

struct Schedule {
    /// When the token must be renewed.
    due: Option<Instant>,
    /// The earliest time for the next fetch. While one runs, this is its deadline.
    not_before: Instant,
}

impl TokenCache {
    pub(super) fn new(fetch: Fetch) -> Self {
        let now = Instant::now();
        let schedule = Mutex::new(Schedule { due: Some(now), not_before: now });
        Self { fetch, current: watch::Sender::new(None), schedule }
    }

    /// Returns the current token, and starts a renewal if one is due. Waits only for the first token.
    pub(super) async fn header(self: &Arc<Self>) -> Result<HeaderValue, Error> {
        if self.claim_renewal() {
            // Calls have short timeouts, and must not cancel the fetch.
            tokio::spawn(Arc::clone(self).renew());
        }
        let mut current = self.current.subscribe();
        let current = current.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        current.unwrap_or(Err(Error::TaskEnded))
    }

    /// Makes a renewal due, unless the rejected token has already been replaced.
    pub(super) fn reject(&self, rejected: &HeaderValue) {
        if matches!(&*self.current.borrow(), Some(Ok(header)) if header == rejected) {
            self.schedule.locked().due = Some(Instant::now());
        }
    }

    fn claim_renewal(&self) -> bool {
        let (mut schedule, now) = (self.schedule.locked(), Instant::now());
        let is_due = schedule.due.is_some_and(|due| due.max(schedule.not_before) <= now);
        if is_due {
            schedule.not_before = now + FETCH_TIMEOUT + FETCH_INTERVAL;
        }
        is_due
    }

    async fn renew(self: Arc<Self>) {
        let fetched = self.fetch_once().await;
        let now = Instant::now();
        self.schedule.locked().not_before = now + FETCH_INTERVAL;
        match fetched {
            Ok((header, lifetime)) => {
                self.current.send_replace(Some(Ok(header)));
                self.schedule.locked().due = lifetime.and_then(|it| now.checked_add(it / 5 * 4));
            }
            Err(err) if matches!(*self.current.borrow(), Some(Ok(_))) => {
                warn!(%err, "cannot renew the token, keeping the old one");
            }
            Err(reason) => {
                _ = self
                    .current
                    .send_replace(Some(Err(unusable(format!("token source: {reason}")))))
            }
        }
    }

    async fn fetch_once(&self) -> Result<(HeaderValue, Option<Duration>), String> {
        let fetch = crate::callback::catch_panic(async { (self.fetch)().await });
        let late = |_| format!("no token within {} s", FETCH_TIMEOUT.as_secs());
        let token = timeout(FETCH_TIMEOUT, fetch).await.map_err(late)??;
        let Token { text, lifetime } = token.map_err(|error| with_sources(&*error))?;
        Ok((bearer(&text)?, lifetime))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures_util::FutureExt;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_token_is_renewed_ahead_of_time_and_kept_while_the_source_fails() {
        let calls = AtomicU32::new(0);
        let cache = Arc::new(TokenCache::new(Arc::new(move || {
            let token = match calls.fetch_add(1, Ordering::Relaxed) {
                1 => Err("down".into()),
                call => Ok(Token::new(format!("t{call}")).expires_in(Duration::from_secs(10))),
            };
            async { token }.boxed()
        })));
        let mut seen = Vec::new();
        for _ in 0..7 {
            seen.push(cache.header().await.unwrap());
            sleep(Duration::from_secs(2)).await;
        }
        assert_eq!(seen, [0, 0, 0, 0, 0, 0, 2].map(|call| format!("Bearer t{call}")));
    }
}

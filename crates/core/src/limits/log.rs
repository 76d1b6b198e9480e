//! Reports each limit that a broker reaches. The error for a client comes only from here, so a
//! refusal cannot go unreported.

use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::ErrorCode;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;
use tracing::warn;

use super::{Limit, RETRY_AFTER};
use crate::Error;

/// The shortest time between two warnings about one limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How long `cluster health` reports a limit after it was last reached.
const REPORTED_FOR: Duration = Duration::from_secs(5 * 60);

/// How often and when a broker has reached each [`Limit`].
#[derive(Debug)]
pub struct LimitLog(Vec<Mutex<Entry>>);

#[derive(Debug, Default)]
struct Entry {
    count: u64,
    reached_at: Option<Instant>,
    warned_at: Option<Instant>,
    /// The client that held the most when a request last did not fit.
    holder: Option<String>,
    named_at: Option<Instant>,
}

impl LimitLog {
    /// Reports `limit`, and returns the error that asks the client to retry later.
    #[must_use]
    pub fn refuse(&self, limit: Limit) -> Error {
        self.report(limit, None);
        retry_later(format!("too many {} on this broker: retry later", limit.subject()))
    }

    /// Like [`Self::refuse`], with a message that names the partition or another detail.
    #[must_use]
    pub fn refuse_with(&self, limit: Limit, message: &str) -> Error {
        self.report(limit, Some(message));
        retry_later(message.to_owned())
    }

    /// Reports a limit at which the client waits, or gets an error of its own protocol.
    pub fn report(&self, limit: Limit, detail: Option<&str>) {
        let now = Instant::now();
        let mut entry = self.0[limit as usize].locked();
        entry.count += 1;
        entry.reached_at = Some(now);
        if entry.warned_at.is_some_and(|warned_at| now - warned_at < WARNING_INTERVAL) {
            return;
        }
        entry.warned_at = Some(now);
        drop(entry);
        warn!(
            limit = limit.label(),
            too_many = limit.subject(),
            detail,
            advice = limit.advice(),
            "the broker has reached a limit"
        );
    }

    /// Notes the client that holds the most of `limit`, with the amount, if one stands out.
    pub(crate) fn name_holder(&self, limit: Limit, holder: Option<String>) {
        let mut entry = self.0[limit as usize].locked();
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL);
        // A read that is only shrunk has not reached the limit.
        if holder.is_some() && is_recent(entry.reached_at) && !is_recent(entry.named_at) {
            entry.named_at = Some(Instant::now());
            warn!(limit = limit.label(), holder, "this client holds the most of a limit");
        }
        entry.holder = holder;
    }

    /// How often each limit was reached.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (Limit, u64)> {
        Limit::ALL.iter().zip(&self.0).map(|(limit, entry)| (*limit, entry.locked().count))
    }

    /// One line for each limit that was reached recently. The details stay in the log, because the
    /// reader may not be allowed to see the names of topics and groups.
    pub(crate) fn warnings(&self, broker: u32) -> Vec<String> {
        let line = |(limit, entry): (&Limit, &Mutex<Entry>)| {
            let entry = entry.locked();
            let ago = entry.reached_at?.elapsed();
            let holder = entry.holder.as_ref();
            (ago < REPORTED_FOR).then(|| {
                format!(
                    "broker {broker} had too many {} {} s ago{}: {}",
                    limit.subject(),
                    ago.as_secs(),
                    holder.map_or(String::new(), |it| format!(" (the largest holder was {it})")),
                    limit.advice()
                )
            })
        };
        Limit::ALL.iter().zip(&self.0).filter_map(line).collect()
    }
}

impl Default for LimitLog {
    fn default() -> Self {
        Self(Limit::ALL.iter().map(|_| Mutex::default()).collect())
    }
}

fn retry_later(message: String) -> Error {
    Error::new(ErrorCode::ResourceExhausted, message).with_retry_after(RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn every_limit_has_an_error_a_count_and_a_line_that_expires() {
        for limit in Limit::ALL {
            let log = LimitLog::default();
            let error = log.refuse(*limit);
            assert!(error.retriable && error.message.contains(limit.subject()), "{error:?}");
            assert_eq!(Vec::from_iter(log.counts().filter(|(_, count)| *count > 0)), [(*limit, 1)]);
            assert!(matches!(&log.warnings(1)[..], [line] if line.ends_with(limit.advice())));
            tokio::time::advance(REPORTED_FOR).await;
            assert!(log.warnings(1).is_empty());
        }
    }
}

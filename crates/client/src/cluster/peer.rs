//! The connection manager of one broker address.
//!
//! All connections of a client to that address are dialled here. While the broker is unreachable, one
//! attempt is in flight at a time, and every caller that waits shares its result. The pause between
//! attempts has jitter, and grows with the length of the outage (KIP-144).

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep_until, timeout};

use super::peers::Shared;
use crate::BoxedIo;

/// The pause between attempts is this fraction of the outage so far, within the two bounds.
const OUTAGE_PER_PAUSE: u32 = 8;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The timeout of an attempt. It doubles once if an attempt has timed out (KIP-601).
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a link counts as slow after an upload has timed out on it.
const SLOW_UPLOAD_MEMORY: Duration = Duration::from_secs(300);

/// One broker address, as a client knows it.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) address: String,
    shared: Arc<Shared>,
    /// Held during an attempt, and during the pause before it.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    outage: Option<Outage>,
    /// Counts the failed attempts, so that a caller can tell whether one ended while it waited.
    failures: u64,
    /// Whether a broker of the client's cluster has ever responded at this address.
    has_responded: bool,
    /// The time from dialling to the first byte, which is two round trips without TLS.
    handshake: Option<Duration>,
    /// The total time that connections have waited for the rest of a frame.
    transfer_time: Duration,
    slow_upload_until: Option<Instant>,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    retry_at: Instant,
    kind: io::ErrorKind,
    reason: String,
}

impl Peer {
    pub(super) fn new(address: &str, shared: Arc<Shared>) -> Self {
        Self {
            address: address.to_owned(),
            shared,
            turn: Default::default(),
            state: Mutex::default(),
        }
    }

    /// Opens a connection, and also returns how long that took without the wait for a turn.
    pub(super) async fn dial(&self) -> io::Result<(BoxedIo, Duration)> {
        let failures = self.state.locked().failures;
        let turn = self.turn.lock().await;
        let (retry_at, has_timed_out) = {
            let state = self.state.locked();
            match &state.outage {
                Some(outage) if state.failures > failures => {
                    return Err(io::Error::new(outage.kind, outage.reason.clone()));
                }
                Some(outage) => (Some(outage.retry_at), outage.kind == io::ErrorKind::TimedOut),
                None => (None, false),
            }
        };
        if let Some(retry_at) = retry_at {
            sleep_until(retry_at).await;
        }
        // Connections to a healthy broker are opened in parallel.
        let _turn = retry_at.map(|_| turn);
        let within = DIAL_TIMEOUT * (1 + u32::from(has_timed_out)) + self.slack();
        let (started, dial) = (Instant::now(), self.shared.connect(&self.address));
        let timed_out = |_| {
            let reason = format!("no connection within {} ms", within.as_millis());
            Err(io::Error::new(io::ErrorKind::TimedOut, reason))
        };
        let dialled = timeout(within, dial).await.unwrap_or_else(timed_out);
        // Only a response ends an outage. A proxy accepts connections even if its broker is down.
        let io = dialled.inspect_err(|error| self.fail(error.kind(), error.to_string()))?;
        Ok((io, started.elapsed()))
    }

    /// Records that the address is unusable, which delays the next attempt.
    pub(super) fn fail(&self, kind: io::ErrorKind, reason: String) {
        let (mut state, now) = (self.state.locked(), Instant::now());
        let since = state.outage.as_ref().map_or(now, |outage| outage.since);
        let pause = ((now - since) / OUTAGE_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX);
        let retry_at = now + pause * (80 + (self.shared.entropy() % 41) as u32) / 100;
        state.outage = Some(Outage { since, retry_at, kind, reason: reason.clone() });
        state.failures += 1;
        drop(state);
        self.shared.note_failure(&self.address, &reason);
    }

    /// Returns whether the last attempt has failed, and was recent.
    pub(super) fn is_failing(&self) -> bool {
        let state = self.state.locked();
        state.outage.as_ref().is_some_and(|outage| Instant::now() < outage.retry_at + PAUSE_MAX * 5)
    }

    /// Records a response of the client's own cluster, which took `elapsed`.
    pub(super) fn note_response(&self, elapsed: Duration) {
        let mut state = self.state.locked();
        // A busy broker can make a handshake slow. A quick response then corrects the estimate.
        state.handshake = state.handshake.map(|handshake| handshake.min(elapsed * 2));
        (state.has_responded, state.outage) = (true, None);
        let handshake = state.handshake;
        drop(state);
        self.shared.note_response(handshake);
    }

    pub(super) fn has_responded(&self) -> bool {
        self.state.locked().has_responded
    }

    pub(super) fn note_handshake(&self, took: Duration) {
        self.state.locked().handshake = Some(took);
    }

    /// The time that a timeout adds for the network: enough to connect and make a call.
    pub(super) fn slack(&self) -> Duration {
        let handshake = self.state.locked().handshake;
        handshake.map_or_else(|| self.shared.slack(), |handshake| handshake * 2)
    }

    pub(super) fn add_transfer_time(&self, time: Duration) {
        self.state.locked().transfer_time += time;
    }

    pub(super) fn transfer_time(&self) -> Duration {
        self.state.locked().transfer_time
    }

    /// Records that a call has timed out during an upload. The client cannot see an upload's progress,
    /// so it gives later ones more time.
    pub(super) fn note_slow_upload(&self) {
        self.state.locked().slow_upload_until = Some(Instant::now() + SLOW_UPLOAD_MEMORY);
    }

    pub(super) fn has_slow_uploads(&self) -> bool {
        self.state.locked().slow_upload_until.is_some_and(|until| Instant::now() < until)
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.shared
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::monitor::Reporter;
    use crate::{Connector, Dial, Environment};

    #[derive(Debug)]
    struct Refusing;

    impl Connector for Refusing {
        fn connect(&self, _: String) -> Dial {
            Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_callers_share_attempts_that_become_rarer() {
        let environment = Environment { connector: Arc::new(Refusing), ..Environment::default() };
        let peer = Peer::new("b:1", Arc::new(Shared::new(environment, Reporter::for_client())));
        let dial_for = async |seconds| {
            let end = Instant::now() + Duration::from_secs(seconds);
            let before = peer.shared().stats().attempts;
            let caller = || async {
                while Instant::now() < end {
                    let error = peer.dial().await.map(drop).unwrap_err();
                    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
                }
            };
            join_all((0..50).map(|_| caller())).await;
            peer.shared().stats().attempts - before
        };
        assert!((30..60).contains(&dial_for(10).await));
        assert!((8..15).contains(&dial_for(10).await));
    }
}

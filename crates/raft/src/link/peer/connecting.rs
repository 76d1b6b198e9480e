//! The task that connects to a peer, probes it, and reconnects.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::try_join;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Status;
use tracing::debug;

use super::{Coalescing, Connection, Peer, PeerStatus, Probing};
use crate::environment::connector::Connector;
use crate::link::backoff::Backoff;
use crate::link::round_trips::RoundTrips;
use crate::link::session::Session;
use crate::link::{CONNECT_TIMEOUT, channel, server};

/// Why a connection attempt failed.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Refused(Status),
    /// The peer refuses this node's connections because this node was declared permanently lost.
    #[error("{0}")]
    Fenced(String),
    #[error("timed out after {CONNECT_TIMEOUT:?}")]
    TimedOut,
}

impl From<Status> for DialError {
    fn from(status: Status) -> Self {
        match status.metadata().contains_key(server::FENCED) {
            true => Self::Fenced(status.message().to_owned()),
            false => Self::Refused(status),
        }
    }
}

impl Peer {
    /// Connects, probes the connection until it breaks, and reconnects. Runs until dropped.
    pub(crate) async fn run(self: Arc<Self>, connector: Arc<dyn Connector>, probing: Probing) {
        let mut addresses = self.address.subscribe();
        let mut backoff = Backoff::new();
        let mut run = None;
        let mut tries = 0;
        loop {
            let Some(address) = addresses.borrow_and_update().clone() else {
                if *self.status.borrow() == PeerStatus::Live {
                    // The peer has no address, because it was declared permanently lost or was
                    // removed.
                    self.set_status(PeerStatus::Dead);
                }
                self.sinks.reachability.set_status(self.node, PeerStatus::Unknown);
                // Wait for a new address. The channel cannot close, because `self` owns its sender.
                if addresses.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let address = self.pick_address(address, tries);
            tries += 1;
            match self.dial_in_time(&*connector, &address, probing).await {
                // While we were connecting, the peer's address changed or the peer was declared
                // permanently lost. Drop the connection.
                Ok(_) if addresses.has_changed().unwrap_or(true) => {}
                Ok(connection) => {
                    // `tries` selects the address for the next attempt. This address worked, so
                    // undo the increment to try it first when we reconnect.
                    tries -= 1;
                    let began = Instant::now();
                    self.serve(connection, probing, &mut run).await;
                    if let Some(pause) = backoff.after_break(began.elapsed()) {
                        sleep(pause).await;
                    }
                }
                Err(err) => {
                    if let DialError::Fenced(reason) = &err {
                        let broker = self.node.broker;
                        let reason = format!("broker {broker} rejected the connection: {reason}");
                        self.sinks.fenced_by_peer.send_replace(Some(reason));
                    }
                    debug!(node = %self.node, %address, %err, "cannot connect to peer");
                    self.set_status(PeerStatus::Dead);
                    sleep(backoff.after_failed_dial()).await;
                }
            }
        }
    }

    /// Connects within [`CONNECT_TIMEOUT`]. The peer counts as dead once it has been silent for the
    /// failure timeout, so that a failover need not wait, but the attempt continues.
    async fn dial_in_time(
        &self,
        connector: &dyn Connector,
        address: &str,
        probing: Probing,
    ) -> Result<Connection, DialError> {
        let mut dial = pin!(timeout(CONNECT_TIMEOUT, self.dial(connector, address)));
        let dialed = match timeout(probing.missed, &mut dial).await {
            Ok(dialed) => dialed,
            Err(_) => {
                self.set_status(PeerStatus::Dead);
                dial.await
            }
        };
        dialed.unwrap_or(Err(DialError::TimedOut))
    }

    async fn dial(
        &self,
        connector: &dyn Connector,
        address: &str,
    ) -> Result<Connection, DialError> {
        let broker = Some(self.node.broker);
        let session = |channel| Session::open(channel, self.hello.clone(), self.sinks.hooks);
        let control = async {
            let channel = channel::open(connector, address, broker).await?;
            Ok::<_, DialError>((session(channel.clone()).await?, channel))
        };
        let appends = async {
            let (bulk, last_read) = channel::open_watched(connector, address, broker).await?;
            Ok((session(bulk.clone()).await?, bulk, last_read))
        };
        let ((control, channel), (appends, bulk, last_read)) = try_join(control, appends).await?;
        Ok(Connection { appends, control, channel, bulk, last_read })
    }

    /// Probes the connection until it breaks or falls silent.
    async fn serve(&self, connection: Connection, probing: Probing, run: &mut Option<u64>) {
        let control = Arc::clone(&connection.control);
        let appends = Arc::clone(&connection.appends);
        let last_read = Arc::clone(&connection.last_read);
        // The peer may have restarted with another version.
        self.observed.locked().coalesces = None;
        self.connection.send_replace(Some(connection));
        self.set_status(PeerStatus::Live);

        let silence = async {
            let mut was_stalled = false;
            loop {
                let asked = Instant::now();
                let probe = control.call(Vec::new(), self.probe());
                let missed = self.extend(probing.missed);
                match timeout(missed, probe).await {
                    Ok(Ok(response)) => {
                        self.observed.locked().round_trips.record(asked.elapsed());
                        self.record_probe(&response, run);
                        if self.supports_coalescing() == Some(Coalescing::All) {
                            appends.keep_alive();
                        }
                        // Check twice, because this process may have been paused.
                        let is_stalled = appends.window.has_stalled(*last_read.locked());
                        if std::mem::replace(&mut was_stalled, is_stalled) && is_stalled {
                            debug!(node = %self.node, "the replication stream to a peer has stalled");
                            return;
                        }
                    }
                    // The probe failed because its stream has ended. The `select!` below notices
                    // that and closes the connection.
                    Ok(Err(_)) => {}
                    // The probe's timeout fired far too late, which means that our own process was
                    // paused. Don't mark the peer as dead: its response may have arrived and not
                    // been read yet.
                    Err(_) if asked.elapsed() > missed + probing.missed / 2 => {}
                    Err(_) => {
                        let heard = control.last_heard().max(appends.last_heard());
                        if heard.elapsed() >= missed {
                            return self.set_status(PeerStatus::Dead);
                        }
                    }
                }
                sleep_until(probing.ticker.after(asked, probing.every)).await;
            }
        };
        tokio::select! {
            biased;
            () = control.ended() => debug!(node = %self.node, "the stream for heartbeats and votes to a peer ended"),
            () = appends.ended() => debug!(node = %self.node, "the replication stream to a peer ended"),
            () = silence => {}
        }
        self.connection.send_replace(None);
        self.observed.locked().round_trips = RoundTrips::default();
        control.close();
        appends.close();
        // A broken connection doesn't prove that the peer is dead. The peer is marked dead if the
        // next connection attempt fails too.
    }

    /// Picks the address for a connection attempt. Attempts alternate between the address in the
    /// broker registry and the one that the peer advertised when it connected to us, since either
    /// may be out of date.
    fn pick_address(&self, registered: String, tries: u32) -> String {
        self.observed.locked().advertised.clone().filter(|_| tries % 2 == 1).unwrap_or(registered)
    }
}

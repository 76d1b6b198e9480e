//! Accepts connections, within a limit for each listener, and runs their TLS handshakes.

pub(crate) mod connection;
pub(crate) mod http1;
mod plaintext;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{Stream, StreamExt, unfold};
use tidelog_core::{
    BoxedIo, Config, Core, Endpoint, GaugeGuard, Listener, Negotiated, PeerCertificate, Tls,
    TlsListener, Transport, limits,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tracing::{error, warn};

/// The delay after a failed accept, which usually means that the process is out of file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Creates the semaphore that limits the total number of client connections in all protocols.
pub(crate) fn client_permits(config: &Config) -> Arc<Semaphore> {
    let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    Arc::new(Semaphore::new(limits::connections_max(config, files_max)))
}

/// An accepted connection.
pub(crate) struct Accepted {
    /// The stream of plaintext, whether or not the connection uses TLS.
    pub(crate) io: BoxedIo,
    /// The client's address, if the network knows it.
    pub(crate) peer: Option<SocketAddr>,
    /// The client's certificate on a TLS connection, or `None` on a plaintext connection.
    pub(crate) tls: Option<PeerCertificate>,
    pub(crate) permit: Permit,
}

impl Accepted {
    pub(crate) fn transport(&self) -> Transport {
        Transport { host: self.peer.map(|peer| peer.ip()), tls: self.tls.clone() }
    }
}

/// Counts a connection against its listener's limit, and in the metrics, until it is dropped.
pub(crate) struct Permit {
    _slot: OwnedSemaphorePermit,
    _plaintext: Option<GaugeGuard>,
}

impl From<OwnedSemaphorePermit> for Permit {
    fn from(slot: OwnedSemaphorePermit) -> Self {
        Self { _slot: slot, _plaintext: None }
    }
}

/// A bound listener, with its connection limit and its TLS handshakes in progress.
pub(crate) struct Acceptor {
    name: Endpoint,
    listener: Box<dyn Listener>,
    permits: Arc<Semaphore>,
    tls: Option<Arc<TlsListener>>,
    /// Each handshake has its own task, so that a slow client doesn't delay the others.
    handshakes: JoinSet<Option<Accepted>>,
}

impl Acceptor {
    pub(crate) fn new(
        name: Endpoint,
        listener: Box<dyn Listener>,
        permits: Arc<Semaphore>,
        tls: &Tls,
    ) -> Self {
        Self { name, listener, permits, tls: tls.listener(name), handshakes: JoinSet::new() }
    }

    /// Returns the next connection that may be served. Cancel safe.
    pub(crate) async fn next(&mut self) -> Accepted {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.handshakes.join_next() => match ended {
                    Ok(Some(accepted)) => return accepted,
                    Ok(None) => {}
                    Err(err) => error!(%err, listener = %self.name, "a TLS handshake panicked"),
                },
                accepted = accept(self.name, &mut *self.listener, &self.permits) => {
                    let Some(tls) = &self.tls else { return accepted };
                    self.handshakes.spawn(negotiate(Arc::clone(tls), accepted));
                }
            }
        }
    }

    /// Runs `serve` in a task for each connection, until the broker stops and those tasks have ended.
    pub(crate) async fn serve_each<F: Future<Output = ()> + Send + 'static>(
        self,
        core: Arc<Core>,
        serve: impl Fn(Arc<Core>, Accepted) -> F,
    ) {
        let listener = self.name;
        let mut incoming = self.into_stream().take_until(core.stopped()).boxed();
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                Some(ended) = connections.join_next() => {
                    if let Err(err) = ended {
                        error!(%err, %listener, "the task of a connection panicked");
                    }
                }
                accepted = incoming.next() => {
                    let Some(accepted) = accepted else { break };
                    connections.spawn(serve(Arc::clone(&core), accepted));
                }
            }
        }
        // Close the listening socket first, so that new connections fail and clients try another
        // broker.
        drop(incoming);
        while connections.join_next().await.is_some() {}
    }

    /// Converts this into an endless stream of connections.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Accepted> {
        unfold(self, |mut acceptor| async move { Some((acceptor.next().await, acceptor)) })
    }
}

/// Accepts the next connection. At the limit, new connections wait in the operating system's
/// backlog.
async fn accept(name: Endpoint, listener: &mut dyn Listener, permits: &Arc<Semaphore>) -> Accepted {
    let slot = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
    loop {
        match listener.accept_from().await {
            Ok((io, peer)) => return Accepted { io, peer, tls: None, permit: slot.into() },
            Err(err) => warn!(%err, listener = %name, "failed to accept a connection"),
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

/// Runs the TLS handshake, if the client begins one. Returns `None` if the client is rejected.
async fn negotiate(tls: Arc<TlsListener>, accepted: Accepted) -> Option<Accepted> {
    let Accepted { io, peer, mut permit, .. } = accepted;
    match tls.negotiate(io, peer).await {
        Negotiated::Tls(io, certificate) => {
            Some(Accepted { io, peer, tls: Some(certificate), permit })
        }
        Negotiated::Plaintext(io, counted) => {
            permit._plaintext = Some(counted);
            Some(Accepted { io, peer, tls: None, permit })
        }
        Negotiated::NeedsTls(io) => {
            plaintext::reject(tls.name(), io).await;
            None
        }
        Negotiated::Closed => None,
    }
}

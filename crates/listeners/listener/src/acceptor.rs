//! Accepts connections, within a limit for each listener, and runs their PROXY and TLS handshakes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{Stream, StreamExt, unfold};
use tidelog_core::config::Proxies;
use tidelog_core::{
    Authenticator, BoxedIo, ClientMemory, Config, Core, Endpoint, GaugeGuard, Listener, ListenerId,
    Negotiated, PeerCertificate, Tls, TlsListener, Transport, limits,
};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{debug, error, warn};

use crate::plaintext::{self, Reject};
use crate::proxy;
use crate::slots::{Slot, Slots};

/// The delay after a failed accept, which usually means that the process is out of file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An accepted connection.
#[derive(derive_more::Debug)]
#[debug("Accepted {{ listener: {listener}, peer: {peer:?}, .. }}")]
pub struct Accepted {
    /// The listener that accepted the connection.
    pub listener: ListenerId,
    /// The stream of plaintext, whether or not the connection uses TLS.
    pub io: BoxedIo,
    /// The client's address, if the network knows it.
    pub peer: Option<SocketAddr>,
    /// The load balancer that has named `peer` with the PROXY protocol, if one has.
    pub proxy: Option<SocketAddr>,
    /// The client's certificate on a TLS connection, or `None` on a plaintext connection.
    pub tls: Option<PeerCertificate>,
    /// Keep this until the connection is closed.
    pub permit: Permit,
}

impl Accepted {
    /// How the client is connected, for its authentication.
    pub fn transport(&self) -> Transport {
        Transport { host: self.peer.map(|peer| peer.ip()), tls: self.tls.clone() }
    }

    /// Adds a client's connection to the broker's list, and returns its authenticator.
    pub fn register(self, core: &Arc<Core>) -> (Authenticator, Self) {
        let mut authenticator =
            Authenticator::new(Arc::clone(core), self.listener.endpoint, self.transport())
                .on_network(self.listener.network.clone())
                .through_proxy(self.proxy.map(|proxy| proxy.ip()));
        let slot = &self.permit.slot;
        let probation = slot.is_on_probation().then(|| Arc::clone(slot) as _);
        let io =
            authenticator.register_with(self.io, self.peer, Arc::clone(slot.memory()), probation);
        (authenticator, Self { io, ..self })
    }
}

/// Counts a connection against its listener's limit, and in the metrics, until it is dropped.
#[derive(derive_more::Debug)]
#[debug("Permit {{ .. }}")]
pub struct Permit {
    /// The connection's place among those of its listener.
    pub slot: Arc<Slot>,
    _plaintext: Option<GaugeGuard>,
}

impl From<Arc<Slot>> for Permit {
    fn from(slot: Arc<Slot>) -> Self {
        Self { slot, _plaintext: None }
    }
}

/// A bound listener, with its connection limit and its handshakes in progress.
#[derive(derive_more::Debug)]
#[debug("Acceptor {{ id: {id}, .. }}")]
pub struct Acceptor {
    id: ListenerId,
    proxies: Proxies,
    listener: Box<dyn Listener>,
    slots: Arc<Slots>,
    tls: Option<Arc<TlsListener>>,
    reject: Option<Reject>,
    /// Each handshake has its own task, so that a slow client doesn't delay the others.
    handshakes: JoinSet<Option<Accepted>>,
}

impl Acceptor {
    /// Accepts the connections of a bound `listener`.
    pub fn new(
        id: ListenerId,
        listener: Box<dyn Listener>,
        slots: Arc<Slots>,
        settings: &Config,
        tls: &Tls,
    ) -> Self {
        let (proxies, tls) = (settings.proxies_of(&id), tls.listener_of(&id));
        Self { id, proxies, listener, slots, tls, reject: None, handshakes: JoinSet::new() }
    }

    /// Sets how a plaintext client is refused if the listener requires TLS.
    #[must_use]
    pub fn rejecting_plaintext(self, reject: Reject) -> Self {
        Self { reject: Some(reject), ..self }
    }

    /// The listener's name.
    pub const fn id(&self) -> &ListenerId {
        &self.id
    }

    /// Returns the next connection that may be served. Cancel safe.
    pub async fn next(&mut self) -> Accepted {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.handshakes.join_next() => match ended {
                    Ok(Some(accepted)) => return accepted,
                    Ok(None) => {}
                    Err(err) => error!(%err, listener = %self.id, "a handshake panicked"),
                },
                accepted = accept(&self.id, &mut *self.listener, &self.slots, self.tls.is_some()) => {
                    let is_proxied = accepted.peer.is_some_and(|it| self.proxies.contains(it.ip()));
                    if !is_proxied && self.tls.is_none() {
                        return accepted;
                    }
                    let evicted = accepted.permit.slot.evicted();
                    let handshake = shake_hands(accepted, is_proxied, self.tls.clone(), self.reject).boxed();
                    self.handshakes.spawn(unless(evicted, handshake).map(Option::flatten));
                }
            }
        }
    }

    /// Runs `serve` in a task for each connection, until the broker stops and those tasks have ended.
    pub async fn serve_each<F: Future<Output = ()> + Send + 'static>(
        self,
        core: Arc<Core>,
        serve: impl Fn(Arc<Core>, Accepted) -> F,
    ) {
        let listener = self.id.clone();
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
                    let evicted = accepted.permit.slot.evicted();
                    connections.spawn(unless(evicted, serve(Arc::clone(&core), accepted).boxed()));
                }
            }
        }
        // Close the listening socket first, so that new connections fail and clients try another
        // broker.
        drop(incoming);
        while connections.join_next().await.is_some() {}
    }

    /// Converts this into an endless stream of connections.
    pub fn into_stream(self) -> impl Stream<Item = Accepted> {
        unfold(self, |mut acceptor| async move { Some((acceptor.next().await, acceptor)) })
    }
}

/// Accepts the next connection that has a slot. On the listeners for brokers and for monitoring, the
/// others wait in the operating system's backlog.
async fn accept(
    id: &ListenerId,
    listener: &mut dyn Listener,
    slots: &Arc<Slots>,
    has_tls: bool,
) -> Accepted {
    let bytes = ClientMemory::connection_bytes(id.endpoint, has_tls);
    let awaited = match id.endpoint {
        Endpoint::Internal | Endpoint::Http => Some(slots.wait(bytes).await),
        _ => None,
    };
    loop {
        match listener.accept_from().await {
            Ok((io, peer)) => {
                let Some(slot) = awaited.clone().or_else(|| slots.admit(id.endpoint, bytes)) else {
                    continue;
                };
                return Accepted {
                    listener: id.clone(),
                    io,
                    peer,
                    proxy: None,
                    tls: None,
                    permit: slot.into(),
                };
            }
            Err(err) => warn!(%err, listener = %id, "failed to accept a connection"),
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

/// Runs `work` for a connection, unless the connection is `evicted` from the reserve first.
async fn unless<T>(evicted: impl Future<Output = ()>, work: BoxFuture<'static, T>) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        () = evicted => None,
    }
}

/// Returns `None` if the client is rejected.
async fn shake_hands(
    mut accepted: Accepted,
    is_proxied: bool,
    tls: Option<Arc<TlsListener>>,
    reject: Option<Reject>,
) -> Option<Accepted> {
    if is_proxied {
        accepted = unwrap_proxy(accepted).await?;
    }
    match tls {
        Some(tls) => negotiate(tls, accepted, reject).await,
        None => Some(accepted),
    }
}

/// Replaces the load balancer's address with that of its client.
async fn unwrap_proxy(accepted: Accepted) -> Option<Accepted> {
    let (listener, peer) = (&accepted.listener, accepted.peer.map(tracing::field::display));
    let read = timeout(limits::HANDSHAKE_TIMEOUT, proxy::read_header(accepted.io)).await;
    match read.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok((io, client)) => {
            return Some(Accepted {
                io,
                peer: client.or(accepted.peer),
                proxy: accepted.peer,
                ..accepted
            });
        }
        Err(err) if err.kind() == std::io::ErrorKind::InvalidData => {
            warn!(%listener, peer, %err, "rejected a connection from a host in proxy_from, which must use the PROXY protocol");
        }
        // Load balancers check a port by connecting and closing at once.
        Err(err) => debug!(%listener, peer, %err, "a load balancer sent no PROXY protocol header"),
    }
    None
}

/// Runs the TLS handshake, if the client begins one.
async fn negotiate(
    tls: Arc<TlsListener>,
    mut accepted: Accepted,
    reject: Option<Reject>,
) -> Option<Accepted> {
    match tls.negotiate(accepted.io, accepted.peer).await {
        Negotiated::Tls(io, certificate) => {
            Some(Accepted { io, tls: Some(certificate), ..accepted })
        }
        Negotiated::Plaintext(io, counted) => {
            accepted.permit._plaintext = Some(counted);
            Some(Accepted { io, ..accepted })
        }
        Negotiated::NeedsTls(io) => {
            plaintext::reject(tls.name(), io, reject).await;
            None
        }
        Negotiated::Closed => None,
    }
}

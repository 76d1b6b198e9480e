//! The TLS state of one listener.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tidelog_raft::BoxedIo;
use tidelog_tls::{
    ALPN_GRPC, BrokerTls, Certificate, Chain, ClientCheck, HANDSHAKE_BYTE, KeyFiles, ServerTls,
    format_time,
};
use tidelog_types::sync::MutexExt;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;
use tracing::{debug, error, info, warn};

use super::PeerCertificate;
use super::warnings::Warnings;
use crate::config::{ClientAuth, Config, ListenerTls, TlsMode};
use crate::counters::{Counter, Gauge};
use crate::{Endpoint, GaugeGuard, ListenerId, StartError, limits};

/// A listener whose `tls.mode` is not `off`.
#[derive(Debug)]
pub struct TlsListener {
    id: ListenerId,
    /// The name of `id`, for metrics and logs.
    label: String,
    mode: TlsMode,
    acceptor: Acceptor,
    /// Why the last reload failed, if it did.
    problem: Mutex<Option<String>>,
    pub(crate) plaintext_connections: Arc<Gauge>,
    pub(crate) rejected_connections: Counter,
    warnings: Warnings,
}

#[derive(Debug)]
enum Acceptor {
    Clients(ServerTls),
    Brokers(Arc<BrokerTls>),
}

/// How a new connection continues.
#[expect(missing_debug_implementations, reason = "a byte stream has no debug form")]
pub enum Negotiated {
    /// The handshake succeeded, and the stream carries the decrypted bytes.
    Tls(BoxedIo, PeerCertificate),
    /// The client uses plaintext, which the mode allows. The guard counts the open connection.
    Plaintext(BoxedIo, GaugeGuard),
    /// The client uses plaintext, but the mode is `require`. Use the stream only to tell it so.
    NeedsTls(BoxedIo),
    /// The handshake failed, or the client sent nothing.
    Closed,
}

impl TlsListener {
    /// Reads the files of each listener that uses TLS, which blocks.
    pub fn read_all(settings: &Config) -> impl Iterator<Item = Result<Self, StartError>> {
        settings.tls_of_listeners().filter(|(_, tls)| tls.mode != TlsMode::Off).map(|(id, tls)| {
            let failed = |problem| match id.network {
                None => StartError::Tls { endpoint: id.endpoint, problem },
                Some(_) => StartError::NetworkTls { listener: id.clone(), problem },
            };
            Ok(Self {
                acceptor: Acceptor::read(id.endpoint, tls, settings.broker_id).map_err(failed)?,
                label: id.to_string(),
                id,
                mode: tls.mode,
                problem: Mutex::default(),
                plaintext_connections: Arc::default(),
                rejected_connections: Counter::default(),
                warnings: Warnings::default(),
            })
        })
    }

    /// The listener's protocol.
    #[must_use]
    pub const fn name(&self) -> Endpoint {
        self.id.endpoint
    }

    /// The listener's protocol and network.
    #[must_use]
    pub const fn id(&self) -> &ListenerId {
        &self.id
    }

    pub(crate) fn label(&self) -> &str {
        &self.label
    }

    /// The certificate that new connections get.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        match &self.acceptor {
            Acceptor::Clients(tls) => tls.certificate(),
            Acceptor::Brokers(tls) => tls.certificate(),
        }
    }

    /// That certificate with the CAs above it, as far as the listener's files have them.
    #[must_use]
    pub fn chain(&self) -> Chain {
        match &self.acceptor {
            Acceptor::Clients(tls) => tls.chain(),
            Acceptor::Brokers(tls) => tls.chain(),
        }
    }

    /// Returns the advertised host if the certificate is not valid for it, so that clients would
    /// reject the broker. Other brokers don't check host names.
    #[must_use]
    pub fn unnamed_host(&self, settings: &Config) -> Option<String> {
        let redirects = matches!(self.name(), Endpoint::Client | Endpoint::Http | Endpoint::Kafka);
        let listener = settings.addresses_of(&self.id).filter(|_| redirects)?;
        let host = listener.advertised.unwrap_or(listener.bind).host;
        (!self.certificate().is_valid_for(&host)).then_some(host)
    }

    /// Tells TLS from plaintext by the client's first byte, and runs the handshake. Logs a failure.
    #[inline(never)]
    pub fn negotiate(&self, io: BoxedIo, peer: Option<SocketAddr>) -> BoxFuture<'_, Negotiated> {
        Box::pin(async move {
            match self.try_negotiate(io).await {
                Ok(rejected @ Negotiated::NeedsTls(_)) => {
                    self.reject(peer, &"the client uses plaintext, but tls.mode is require");
                    rejected
                }
                Ok(negotiated) => negotiated,
                // A client that dials several brokers at once keeps only the first connection.
                Err(err) if is_disconnect(&err) => {
                    let (listener, peer) = (self.label(), peer.map(tracing::field::display));
                    debug!(listener, peer, %err, "a client disconnected during the TLS handshake");
                    Negotiated::Closed
                }
                Err(err) => {
                    self.reject(peer, &err);
                    Negotiated::Closed
                }
            }
        })
    }

    async fn try_negotiate(&self, io: BoxedIo) -> io::Result<Negotiated> {
        // Later reads bypass this one-byte buffer.
        let mut io = BufReader::with_capacity(1, io);
        // A plaintext Kafka client may connect long before it sends its first request.
        let may_idle = self.name() == Endpoint::Kafka && self.mode != TlsMode::Require;
        let idle_max =
            if may_idle { limits::KAFKA_IDLE_TIMEOUT } else { limits::HANDSHAKE_TIMEOUT };
        let Ok(Ok(&[first])) = timeout(idle_max, io.fill_buf()).await else {
            // Load balancers check a port by connecting and closing at once.
            return Ok(Negotiated::Closed);
        };
        if first != HANDSHAKE_BYTE {
            return Ok(match self.mode {
                TlsMode::Require => Negotiated::NeedsTls(Box::new(io)),
                _ => Negotiated::Plaintext(Box::new(io), self.plaintext_connections.count()),
            });
        }
        let handshake = async {
            match &self.acceptor {
                Acceptor::Clients(tls) => tls.accept(io).await,
                Acceptor::Brokers(tls) => tls.accept(io).await.map(|(io, it)| (io, Some(it))),
            }
        };
        let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out");
        let (stream, certificate) =
            timeout(limits::HANDSHAKE_TIMEOUT, handshake).await.map_err(timed_out)??;
        Ok(Negotiated::Tls(Box::new(stream), PeerCertificate(certificate.map(Arc::new))))
    }

    fn reject(&self, peer: Option<SocketAddr>, err: &dyn std::fmt::Display) {
        self.rejected_connections.add(1);
        let (listener, peer) = (self.label(), peer.map(tracing::field::display));
        if self.warnings.allow() {
            warn!(listener, peer, %err, "rejected a connection");
        } else {
            debug!(listener, peer, %err, "rejected a connection");
        }
    }

    /// Why the certificate files cannot be used, if the last reload failed.
    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.locked().clone()
    }

    pub(super) fn for_brokers(&self) -> Option<Arc<BrokerTls>> {
        match &self.acceptor {
            Acceptor::Brokers(tls) => Some(Arc::clone(tls)),
            Acceptor::Clients(_) => None,
        }
    }

    /// Reads the files again, which blocks.
    pub(super) fn reload(&self) {
        let reloaded = match &self.acceptor {
            Acceptor::Clients(tls) => tls.reload(),
            Acceptor::Brokers(tls) => tls.reload(),
        };
        let problem = reloaded.as_ref().err().map(ToString::to_string);
        let before = std::mem::replace(&mut *self.problem.locked(), problem.clone());
        let listener = self.label();
        match reloaded {
            Ok(true) => {
                let expires = format_time(self.chain().not_after());
                info!(listener, expires, "reloaded the TLS certificates");
            }
            Err(err) if before != problem => {
                error!(listener, %err, "cannot reload the TLS certificates, keeping the old ones");
            }
            Ok(false) | Err(_) => {}
        }
    }
}

impl Acceptor {
    fn read(name: Endpoint, config: &ListenerTls, broker: Option<u32>) -> Result<Self, String> {
        // `Config::check` has made sure that the required paths are set.
        let [cert, key, ca] =
            [&config.cert, &config.key, &config.client_ca].map(|it| it.clone().unwrap_or_default());
        let files = KeyFiles::new(&cert, key);
        if name == Endpoint::Internal {
            let tls = BrokerTls::load(files, ca).map_err(|err| err.to_string())?;
            let named = tls.name().id().0;
            return match broker.filter(|id| *id != named) {
                Some(id) => Err(format!(
                    "{}: the certificate names broker {named}, but broker_id is {id}",
                    cert.display()
                )),
                None => Ok(Self::Brokers(Arc::new(tls))),
            };
        }
        let clients = match config.client_auth {
            ClientAuth::None => ClientCheck::None,
            ClientAuth::Optional => ClientCheck::Optional(ca),
            ClientAuth::Required => ClientCheck::Required(ca),
        };
        let alpn = (name == Endpoint::Client).then_some(ALPN_GRPC);
        ServerTls::load(files, clients, alpn).map(Self::Clients).map_err(|err| err.to_string())
    }
}

/// Whether the peer closed the connection. A peer that rejects the handshake sends an alert first.
fn is_disconnect(err: &io::Error) -> bool {
    err.kind() == io::ErrorKind::ConnectionAborted
}

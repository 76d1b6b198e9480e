//! The broker's TLS state: the certificates of its listeners, and of its connections to other
//! brokers. `tidelog-tls` runs the handshakes.
//!
//! - `listener` decides whether a new connection may use TLS or plaintext.
//! - `connector` connects to other brokers. It never falls back to plaintext.
//! - `revocation` rejects the certificates of brokers that were removed from the cluster.

mod connector;
mod listener;
mod revocation;
pub(crate) mod warnings;

use std::sync::Arc;

use tidelog_raft::Connector;
use tidelog_tls::{Certificate, RELOAD_INTERVAL};
use tokio::time::sleep;
use tracing::warn;

use self::connector::TlsConnector;
pub use self::listener::{Negotiated, TlsListener};
use self::revocation::Revocations;
use crate::config::{Config, TlsMode};
use crate::{Endpoint, Environment, ListenerId, StartError};

/// The verified certificate of a connection's client, if it sent one. The gRPC front end attaches
/// this to every request of the connection.
#[derive(Clone, Debug, Default)]
pub struct PeerCertificate(pub(crate) Option<Arc<Certificate>>);

impl PeerCertificate {
    /// The broker that the certificate names. This is proven only on the internal listener.
    pub(crate) fn broker(&self) -> Option<tidelog_types::BrokerId> {
        Some(self.0.as_ref()?.broker.as_ref()?.id())
    }
}

/// The listeners of a broker that accept TLS.
#[derive(Debug, Default)]
pub struct Tls {
    listeners: Vec<Arc<TlsListener>>,
    pub(crate) revocations: Arc<Revocations>,
    /// The environment's own connector, if it was replaced by one for TLS between brokers.
    plain: Option<Arc<dyn Connector>>,
}

impl Tls {
    /// Reads the certificates, and sets up `env` to connect to other brokers as configured. If
    /// `settings` has no broker id, it gets the one in the broker's certificate.
    ///
    /// # Errors
    /// If a certificate or key is unusable.
    pub fn start(settings: &mut Config, env: &mut Environment) -> Result<Self, StartError> {
        // Nothing else runs yet, so it doesn't matter that this blocks.
        let mut tls = Self::read(settings)?;
        for listener in &tls.listeners {
            if let Some(host) = listener.unnamed_host(settings) {
                let listener = listener.label();
                warn!(listener, host, "the certificate is not valid for the advertised host");
            }
        }
        let Some(brokers) = tls.listeners.iter().find_map(|it| it.for_brokers()) else {
            return Ok(tls);
        };
        settings.broker_id = Some(brokers.name().id().0);
        if settings.tls.internal.mode != TlsMode::Accept {
            let (plain, revocations) = (env.node.connector.clone(), tls.revocations.clone());
            tls.plain = Some(Arc::clone(&plain));
            env.node.connector = Arc::new(TlsConnector::new(plain, brokers, revocations));
        }
        Ok(tls)
    }

    /// The connector for hosts outside the cluster.
    pub fn plain_connector(&self, env: &Environment) -> Arc<dyn Connector> {
        Arc::clone(self.plain.as_ref().unwrap_or(&env.node.connector))
    }

    fn read(settings: &Config) -> Result<Self, StartError> {
        let listeners = TlsListener::read_all(settings).map(|listener| listener.map(Arc::new));
        Ok(Self { listeners: listeners.collect::<Result<_, _>>()?, ..Self::default() })
    }

    /// Like [`Tls::listener_of`], on the default network.
    #[must_use]
    pub fn listener(&self, name: Endpoint) -> Option<Arc<TlsListener>> {
        self.listener_of(&name.into())
    }

    /// The TLS state of a listener, or `None` if its mode is `off`.
    #[must_use]
    pub fn listener_of(&self, id: &ListenerId) -> Option<Arc<TlsListener>> {
        self.listeners.iter().find(|listener| listener.id() == id).cloned()
    }

    pub(crate) fn listeners(&self) -> impl Iterator<Item = &TlsListener> {
        self.listeners.iter().map(AsRef::as_ref)
    }

    /// Reads the certificate files again at a fixed interval. Never completes.
    pub(crate) async fn keep_reloading(&self, env: &Environment) {
        while !self.listeners.is_empty() {
            sleep(RELOAD_INTERVAL).await;
            let listeners = self.listeners.clone();
            // This fails only if the broker is stopping.
            let _ = env.blocking(move || listeners.iter().for_each(|it| it.reload())).await;
        }
        std::future::pending().await
    }
}

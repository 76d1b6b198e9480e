//! Connects to other brokers with mutual TLS.

use std::io;
use std::sync::Arc;

use tidelog_raft::{BoxedIo, Connector, Dial, Lookup};
use tidelog_tls::BrokerTls;
use tidelog_types::BrokerId;
use tracing::warn;

use super::revocation::Revocations;
use super::warnings::Warnings;

/// Adds a TLS handshake to the connections of another connector.
#[derive(Clone, Debug)]
pub(super) struct TlsConnector {
    plain: Arc<dyn Connector>,
    tls: Arc<BrokerTls>,
    revocations: Arc<Revocations>,
    warnings: Arc<Warnings>,
}

impl TlsConnector {
    pub(super) fn new(
        plain: Arc<dyn Connector>,
        tls: Arc<BrokerTls>,
        revocations: Arc<Revocations>,
    ) -> Self {
        Self { plain, tls, revocations, warnings: Arc::default() }
    }

    async fn dial(self, address: String, broker: Option<BrokerId>) -> io::Result<BoxedIo> {
        let io = self.plain.connect(address.clone()).await?;
        let secured = self.secure(io, broker).await;
        if let Err(err) = &secured
            && self.warnings.allow()
        {
            warn!(address, %err, "cannot open a TLS connection to a broker");
        }
        secured
    }

    async fn secure(&self, io: BoxedIo, broker: Option<BrokerId>) -> io::Result<BoxedIo> {
        let (stream, certificate) = self.tls.connect(broker, io).await?;
        self.revocations.check(&certificate).map_err(io::Error::other)?;
        Ok(Box::new(stream))
    }
}

impl Connector for TlsConnector {
    fn connect(&self, address: String) -> Dial {
        self.connect_to(address, None)
    }

    fn connect_to(&self, address: String, broker: Option<BrokerId>) -> Dial {
        Box::pin(self.clone().dial(address, broker))
    }

    fn resolve(&self, address: String) -> Lookup {
        self.plain.resolve(address)
    }
}

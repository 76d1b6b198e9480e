//! Opens TCP or TLS connections.

use std::sync::Arc;
use std::time::Duration;

use tidelog_raft::{BoxedIo, Connector, Dial};
use tidelog_tls::ClientTls;
use tokio::time::timeout;

/// A connector with its own TLS settings.
#[derive(Debug)]
pub(crate) struct Dialer {
    plain: Arc<dyn Connector>,
    tls: Option<Arc<ClientTls>>,
    /// The time for connecting, including the TLS handshake.
    timeout: Duration,
}

impl Dialer {
    pub(crate) fn new(
        plain: Arc<dyn Connector>,
        tls: Option<ClientTls>,
        timeout: Duration,
    ) -> Self {
        Self { plain, tls: tls.map(Arc::new), timeout }
    }

    pub(super) const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }
}

impl Connector for Dialer {
    fn connect(&self, address: String) -> Dial {
        let plain = self.plain.connect(address.clone());
        let tls = self.tls.clone();
        let dial = async move {
            let Some(tls) = tls else { return plain.await };
            let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
            Ok(Box::new(tls.connect(host, plain.await?).await?) as BoxedIo)
        };
        let within = self.timeout;
        Box::pin(async move { timeout(within, dial).await? })
    }
}

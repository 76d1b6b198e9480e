//! Opens TCP or TLS connections to a source.

use std::sync::Arc;
use std::time::Duration;

use tidelog_raft::{BoxedIo, Connector, Dial};
use tidelog_tls::{ClientTls, KeyFiles};
use tokio::time::timeout;

use super::file::TlsFiles;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A connector with the TLS settings of a source.
#[derive(Debug)]
pub(super) struct Dialer {
    plain: Arc<dyn Connector>,
    tls: Option<Arc<ClientTls>>,
}

impl Dialer {
    /// Reads the certificates, which blocks. `protocols` are offered in the TLS handshake.
    pub(super) fn new(
        plain: &Arc<dyn Connector>,
        files: Option<&TlsFiles>,
        protocols: &'static [&[u8]],
    ) -> Result<Self, String> {
        let load = |TlsFiles { ca, cert, key }| {
            let identity = Option::zip(cert, key).map(|(cert, key)| KeyFiles::new(cert, key));
            ClientTls::with_protocols(ca, identity, protocols).map(Arc::new)
        };
        let tls = files.cloned().map(load).transpose().map_err(|err| err.to_string())?;
        Ok(Self { plain: Arc::clone(plain), tls })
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
        Box::pin(async { timeout(CONNECT_TIMEOUT, dial).await? })
    }
}

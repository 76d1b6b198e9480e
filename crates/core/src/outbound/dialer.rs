//! Opens TCP or TLS connections. A password or a token leaves the machine only over TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tidelog_raft::{BoxedIo, Connector, Dial};
use tidelog_tls::ClientTls;
use tokio::time::timeout;

use crate::config::is_loopback;

/// A connector with its own TLS settings.
#[derive(Debug)]
pub struct Dialer {
    plain: Arc<dyn Connector>,
    tls: Option<Arc<ClientTls>>,
    /// The time for connecting, including the TLS handshake.
    timeout: Duration,
    /// If the connections carry a password or a token: how to avoid sending it in plaintext.
    remedy: Option<&'static str>,
}

impl Dialer {
    /// Creates a dialer, whose connections use TLS if `tls` is set.
    pub fn new(plain: Arc<dyn Connector>, tls: Option<ClientTls>, timeout: Duration) -> Self {
        Self { plain, tls: tls.map(Arc::new), timeout, remedy: None }
    }

    /// Declares that the connections carry a password or a token. Without TLS, the dialer then connects only
    /// to loopback, and gives `remedy` for any other address.
    pub fn carrying_secret(self, remedy: &'static str) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    /// Fails if a connection to `address` would expose a secret. Only `localhost` counts as a name for
    /// loopback, because the next lookup of another name may return another address.
    pub fn permits(&self, address: &str) -> io::Result<()> {
        match self.remedy {
            Some(remedy)
                if !self.has_tls() && !address.parse().is_ok_and(|parsed| is_loopback(&parsed)) =>
            {
                Err(io::Error::other(format!(
                    "refusing to send a token or password to {address} in plaintext: {remedy}"
                )))
            }
            _ => Ok(()),
        }
    }

    pub(super) const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }
}

impl Connector for Dialer {
    fn connect(&self, address: String) -> Dial {
        if let Err(err) = self.permits(&address) {
            return Box::pin(std::future::ready(Err(err)));
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Connects to nothing.
    #[derive(Debug)]
    struct Offline;

    impl Connector for Offline {
        fn connect(&self, _: String) -> Dial {
            Box::pin(std::future::ready(Err(io::Error::other("dialed"))))
        }
    }

    #[tokio::test]
    async fn without_tls_a_secret_goes_only_to_loopback() {
        let dialer = || Dialer::new(Arc::new(Offline), None, Duration::from_secs(1));
        let outcome = async |dialer: Dialer, address: &str| {
            dialer.connect(address.to_owned()).await.err().unwrap().to_string()
        };
        for address in ["localhost:1", "127.8.9.1:1", "[::1]:1"] {
            assert_eq!(outcome(dialer().carrying_secret("use TLS"), address).await, "dialed");
        }
        for address in ["192.0.2.1:1", "localhost.example:1", "0.0.0.0:1", "localhost:1@b"] {
            assert_eq!(outcome(dialer(), address).await, "dialed");
            assert_eq!(
                outcome(dialer().carrying_secret("use TLS"), address).await,
                format!("refusing to send a token or password to {address} in plaintext: use TLS")
            );
        }
    }
}

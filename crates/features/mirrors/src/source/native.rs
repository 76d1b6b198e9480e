//! The gRPC API of a source that is a Tidelog cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tidelog_auth::Credentials;
use tidelog_core::Error;
use tidelog_core::cluster::connections::Peers;
use tidelog_core::cluster::forward::{ForwardError, Rpc};
use tidelog_raft::Connector;
use tidelog_tls::ALPN_GRPC;

use super::file::SourceFile;
use super::oauth::Token;
use super::{dialer, failed};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The client listeners of a source. They take the same TLS files and credentials as its Kafka
/// listeners.
#[derive(Debug)]
pub(crate) struct Native {
    connections: Peers,
    addresses: Vec<String>,
    /// The index of the address that has responded last.
    preferred: AtomicUsize,
}

impl Native {
    /// Reads the certificates, which blocks. Returns `None` if the source is not Tidelog.
    pub(super) fn new(
        plain: &Arc<dyn Connector>,
        file: &SourceFile,
        token: Option<&Token>,
    ) -> Result<Option<Self>, String> {
        let Some(section) = &file.tidelog else { return Ok(None) };
        let mut dialer = dialer::load(plain, file.tls.as_ref(), &[ALPN_GRPC])?;
        // SCRAM keeps a password off the network, but gRPC sends it.
        if file.sasl.is_some() {
            dialer = dialer
                .carrying_secret("a source with [tidelog] and [sasl] sections also needs [tls]");
        }
        for address in &section.bootstrap {
            dialer.permits(address).map_err(|err| err.to_string())?;
        }
        let mut connections = Peers::new(Arc::new(dialer));
        if let Some(sasl) = &file.sasl {
            connections.log_in(&match token {
                Some(token) => format!("Bearer {}", token.text.0),
                None => Credentials::basic_header(&sasl.username, &sasl.password.0),
            });
        }
        Ok(Some(Self {
            connections,
            addresses: section.bootstrap.clone(),
            preferred: AtomicUsize::new(0),
        }))
    }

    /// Sends a request that is safe to repeat, to one broker after the other.
    pub(crate) async fn call<R: Rpc>(&self, request: &R) -> Result<R::Response, Error> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut problem = String::new();
        for index in (first..self.addresses.len()).chain(0..first) {
            let address = &self.addresses[index];
            match self.connections.call(address, None, request, CALL_TIMEOUT).await {
                Ok(response) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(ForwardError::Rejected(error)) if !error.retriable => {
                    return Err(failed(format!("the source refuses a request: {}", error.message)));
                }
                Err(err) => {
                    problem = format!("the source's client listener {address} failed: {err}")
                }
            }
        }
        Err(failed(problem))
    }
}

//! Describes the TLS state of a broker's listeners.

use std::time::{Duration, SystemTime};

use tidelog_proto::v1;

use super::{Admin, admin};
use crate::Error;

/// The TLS state of one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListenerTls {
    /// The listener's name: `client`, `internal`, `http` or `kafka`.
    pub listener: String,
    /// The listener's `tls.mode`: `off`, `accept`, `prefer` or `require`.
    pub mode: String,
    /// Whether TLS clients need a certificate: `none`, `optional` or `required`.
    pub client_auth: String,
    /// When the certificate in use expires. `None` in mode `off`.
    pub expires: Option<SystemTime>,
    /// The number of open plaintext connections. `None` in mode `off`, where they are not counted.
    pub plaintext_connections: Option<u64>,
    /// Why the last reload of the certificate files failed, if it did.
    pub reload_problem: Option<String>,
}

impl From<v1::ListenerTls> for ListenerTls {
    fn from(tls: v1::ListenerTls) -> Self {
        let time = |ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms));
        Self {
            listener: tls.listener,
            mode: tls.mode,
            client_auth: tls.client_auth,
            expires: tls.expires_ms.and_then(time),
            plaintext_connections: tls.plaintext_connections,
            reload_problem: Some(tls.reload_problem).filter(|problem| !problem.is_empty()),
        }
    }
}

impl Admin {
    /// Returns the TLS state of each listener of the broker at `address`. The list is empty if that
    /// broker predates TLS.
    ///
    /// # Errors
    /// If that broker does not respond, or is too old to support the request.
    pub async fn tls_at(&self, address: &str) -> Result<Vec<ListenerTls>, Error> {
        let request = v1::DescribeConfigurationRequest {};
        let send = |channel| async move { admin(channel).describe_configuration(request).await };
        let response = self.cluster.request_at(address, send).await?;
        Ok(response.tls.into_iter().map(ListenerTls::from).collect())
    }
}

//! TLS for the connections to brokers.

use std::path::PathBuf;
use std::sync::Arc;

use tidelog_tls::{ClientTls, KeyFiles};

use crate::settings::invalid;
use crate::{BoxedIo, Connector, Dial, Error};

/// The TLS settings for [`ClientBuilder::tls`](crate::ClientBuilder::tls). All files are PEM.
///
/// The client checks that each broker's certificate is valid for the host that the broker
/// advertises. Before it opens a connection, it reads the files again if it last did so more than
/// 10 s ago. So a renewed certificate needs no restart.
///
/// ```no_run
/// # async fn connect() -> Result<(), tidelog_client::Error> {
/// use tidelog_client::{Client, Tls};
///
/// let tls = Tls::new().ca("ca.pem").certificate("billing.pem", "billing.key");
/// let client = Client::builder(["broker-1.example:7071"]).tls(tls).connect().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Tls {
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl Tls {
    /// Trusts the operating system's CAs, and sends no client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts the CAs in this file instead of the operating system's.
    pub fn ca(self, path: impl Into<PathBuf>) -> Self {
        Self { ca: Some(path.into()), ..self }
    }

    /// Sends this certificate to brokers that ask for one. `key` is its unencrypted private key.
    pub fn certificate(self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { cert: Some(cert.into()), key: Some(key.into()), ..self }
    }

    /// Reads the files, and returns a connector that adds TLS to the connections of `plain`.
    pub(crate) fn wrap(self, plain: Arc<dyn Connector>) -> Result<Arc<dyn Connector>, Error> {
        let files = match (self.cert, self.key) {
            (Some(cert), Some(key)) => Some(KeyFiles::new(cert, key)),
            (None, None) => None,
            (None, _) => return Err(invalid(CERT_KEY, "", format!("is required with {KEY_KEY}"))),
            (_, None) => return Err(invalid(KEY_KEY, "", format!("is required with {CERT_KEY}"))),
        };
        let tls = ClientTls::load(self.ca, files).map_err(|err| Error::Certificate {
            reason: err.problem.to_string(),
            path: err.path,
        })?;
        Ok(Arc::new(TlsConnector { plain, tls: Arc::new(tls) }))
    }
}

const CERT_KEY: &str = "ssl.certificate.location";
const KEY_KEY: &str = "ssl.key.location";

/// The TLS settings of a client builder. They may arrive one by one, in any order.
#[derive(Debug, Default)]
pub(crate) struct TlsSettings {
    is_on: bool,
    tls: Tls,
}

impl From<Tls> for TlsSettings {
    fn from(tls: Tls) -> Self {
        Self { is_on: true, tls }
    }
}

impl TlsSettings {
    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Sets an option by its name in librdkafka. Returns `false` if `key` is not a TLS option.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> Result<bool, Error> {
        match key {
            "security.protocol" => match value.to_ascii_lowercase().as_str() {
                "ssl" => self.is_on = true,
                "plaintext" => self.is_on = false,
                _ => return Err(invalid(key, value, "must be PLAINTEXT or SSL")),
            },
            "ssl.ca.location" => self.tls.ca = Some(value.into()),
            CERT_KEY => self.tls.cert = Some(value.into()),
            KEY_KEY => self.tls.key = Some(value.into()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the connector that the client should use instead of `plain`.
    pub(crate) fn wrap(self, plain: Arc<dyn Connector>) -> Result<Arc<dyn Connector>, Error> {
        match self.is_on {
            true => self.tls.wrap(plain),
            false if self.tls == Tls::new() => Ok(plain),
            // Don't connect in plaintext when the user evidently expects TLS.
            false => Err(invalid("security.protocol", "PLAINTEXT", "must be SSL if ssl.* is set")),
        }
    }
}

#[derive(Debug)]
struct TlsConnector {
    plain: Arc<dyn Connector>,
    tls: Arc<ClientTls>,
}

impl Connector for TlsConnector {
    fn connect(&self, address: String) -> Dial {
        let (plain, tls) = (self.plain.connect(address.clone()), Arc::clone(&self.tls));
        Box::pin(async move {
            let host = address.rsplit_once(':').map_or(&address[..], |(host, _)| host);
            Ok(Box::new(tls.connect(host, plain.await?).await?) as BoxedIo)
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::Client;

    async fn error_of(settings: &[(&str, &str)]) -> String {
        let builder = Client::builder(["127.0.0.1:1"]);
        let builder =
            settings.iter().fold(builder, |builder, (key, value)| builder.set(key, value));
        builder.connect().await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn incomplete_settings_fail_before_any_connection() {
        let ssl = ("security.protocol", "SSL");
        for (settings, expected) in [
            (&[("ssl.ca.location", "ca.pem")][..], "must be SSL"),
            (&[("security.protocol", "SASL_SSL")], "must be PLAINTEXT or SSL"),
            (&[("ssl.key.location", "a.key"), ssl], "is required with ssl.key.location"),
            (&[ssl, ("ssl.ca.location", "missing.pem")], "missing.pem: cannot read the file"),
        ] {
            let error = error_of(settings).await;
            assert!(error.contains(expected), "{error}");
        }
    }
}

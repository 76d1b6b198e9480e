//! TLS for the connections to brokers.

use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use tidelog_tls::rustls::ClientConfig;
use tidelog_tls::{ALPN_GRPC, ClientTls, KeyFiles, Pem};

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
    ca: Option<Pem>,
    cert: Option<Pem>,
    key: Option<Pem>,
    config: Option<Custom>,
}

/// The application's own settings. The client never changes them, so a panic cannot corrupt them.
#[derive(Debug)]
struct Custom(AssertUnwindSafe<Arc<ClientConfig>>);

impl Clone for Custom {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(Arc::clone(&self.0)))
    }
}

impl PartialEq for Custom {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Custom {}

impl Tls {
    /// Trusts the operating system's CAs, and sends no client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Uses a `rustls` config as it is, except for ALPN. This allows another crypto provider such as
    /// aws-lc-rs, a hardware key or a custom verifier. It cannot be combined with the other methods.
    pub fn from_config(config: impl Into<Arc<ClientConfig>>) -> Self {
        Self { config: Some(Custom(AssertUnwindSafe(config.into()))), ..Self::default() }
    }

    /// Trusts the CAs in this file instead of the operating system's.
    pub fn ca(self, path: impl Into<PathBuf>) -> Self {
        Self { ca: Some(Pem::file(path)), ..self }
    }

    /// Like [`Tls::ca`], with the file's text.
    ///
    /// ```no_run
    /// let tls = tidelog_client::Tls::new().ca_pem(std::env::var("BROKER_CA")?);
    /// # Ok::<(), std::env::VarError>(())
    /// ```
    pub fn ca_pem(self, text: impl Into<Vec<u8>>) -> Self {
        Self { ca: Some(Pem::text(CA_PEM, text.into())), ..self }
    }

    /// Sends this certificate to brokers that ask for one. `key` is its unencrypted private key.
    pub fn certificate(self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { cert: Some(Pem::file(cert)), key: Some(Pem::file(key)), ..self }
    }

    /// Like [`Tls::certificate`], with the texts of the files.
    pub fn certificate_pem(self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        let (cert, key) = (Pem::text(CERT_PEM, cert.into()), Pem::text(KEY_PEM, key.into()));
        Self { cert: Some(cert), key: Some(key), ..self }
    }

    /// Reads the files, and returns a connector that adds TLS to the connections of `plain`.
    pub(crate) fn wrap(self, plain: Arc<dyn Connector>) -> Result<Arc<dyn Connector>, Error> {
        let files = match (self.cert, self.key) {
            (Some(cert), Some(key)) => Some(KeyFiles::from_pem(cert, key)),
            (None, None) => None,
            (None, _) => return Err(invalid(CERT_KEY, "", format!("is required with {KEY_KEY}"))),
            (_, None) => return Err(invalid(KEY_KEY, "", format!("is required with {CERT_KEY}"))),
        };
        let tls = match self.config {
            Some(_) if self.ca.is_some() || files.is_some() => {
                return Err(invalid(
                    "tls",
                    "",
                    "a rustls config cannot be combined with a CA or a certificate",
                ));
            }
            Some(Custom(config)) => ClientTls::from_config(config.0),
            None => ClientTls::from_pem(self.ca, files, &[ALPN_GRPC]).map_err(|err| {
                Error::Certificate { reason: err.problem.to_string(), path: err.path }
            })?,
        };
        Ok(Arc::new(TlsConnector { plain, tls: Arc::new(tls) }))
    }
}

const CA_PEM: &str = "ssl.ca.pem";
const CERT_PEM: &str = "ssl.certificate.pem";
const KEY_PEM: &str = "ssl.key.pem";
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
            "ssl.ca.location" => self.tls.ca = Some(Pem::file(value)),
            CERT_KEY => self.tls.cert = Some(Pem::file(value)),
            KEY_KEY => self.tls.key = Some(Pem::file(value)),
            CA_PEM => self.tls.ca = Some(Pem::text(key, value.into())),
            CERT_PEM => self.tls.cert = Some(Pem::text(key, value.into())),
            KEY_PEM => self.tls.key = Some(Pem::text(key, value.into())),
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

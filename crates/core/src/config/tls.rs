//! The `tls` section of each listener.

use std::path::PathBuf;

use serde::Serialize;

use super::values::{Value, words};
use crate::network::Endpoint;

/// The TLS settings of all listeners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsConfig {
    /// The keys in `listener.client.tls`.
    pub client: ListenerTls,
    /// The keys in `listener.internal.tls`.
    pub internal: ListenerTls,
    /// The keys in `listener.http.tls`.
    pub http: ListenerTls,
    /// The keys in `listener.kafka.tls`.
    pub kafka: ListenerTls,
}

impl TlsConfig {
    /// The settings of each listener, whether or not it uses TLS.
    #[must_use]
    pub fn listeners(&self) -> [(Endpoint, &ListenerTls); 4] {
        [
            (Endpoint::Client, &self.client),
            (Endpoint::Internal, &self.internal),
            (Endpoint::Http, &self.http),
            (Endpoint::Kafka, &self.kafka),
        ]
    }

    /// Describes the first key that is missing or would have no effect.
    pub(super) fn problem(&self) -> Option<String> {
        self.listeners().into_iter().find_map(|(name, tls)| tls.problem(name))
    }
}

/// The TLS settings of one listener. All files are PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ListenerTls {
    /// Whether the listener accepts TLS, plaintext or both.
    pub mode: TlsMode,
    /// The listener's certificate, followed by any intermediate CAs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert: Option<PathBuf>,
    /// The certificate's private key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// The CAs that sign the certificates of this listener's clients. On the internal listener,
    /// those clients are the other brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<PathBuf>,
    /// Whether clients need a certificate. The internal listener ignores this and always needs one.
    #[serde(skip_serializing_if = "ClientAuth::is_none")]
    pub client_auth: ClientAuth,
}

impl Default for ListenerTls {
    fn default() -> Self {
        let (mode, client_auth) = (TlsMode::Off, ClientAuth::None);
        Self { mode, cert: None, key: None, client_ca: None, client_auth }
    }
}

impl ListenerTls {
    fn problem(&self, name: Endpoint) -> Option<String> {
        if self.mode == TlsMode::Off {
            return None;
        }
        let verifies = name == Endpoint::Internal || !self.client_auth.is_none();
        let missing = |key: &str, with: String| {
            Some(format!("listener.{name}.tls.{key} is missing: it is required with {with}"))
        };
        let mode = format!("tls.mode = {}", self.mode.word());
        match (&self.cert, &self.key, &self.client_ca) {
            (None, _, _) => missing("cert", mode),
            (_, None, _) => missing("key", mode),
            (_, _, None) if name == Endpoint::Internal => missing("client_ca", mode),
            (_, _, None) if verifies => {
                missing("client_ca", format!("tls.client_auth = {}", self.client_auth.word()))
            }
            // An operator who sets only the CA probably believes that clients are being verified.
            (_, _, Some(_)) if !verifies => Some(format!(
                "listener.{name}.tls.client_ca has no effect: set tls.client_auth to optional or \
                 required"
            )),
            _ => None,
        }
    }
}

words! {
    /// Whether a listener uses TLS. A running cluster moves through the modes in this order.
    #[non_exhaustive]
    TlsMode: "`off`, `accept`, `prefer` or `require`" {
        /// Plaintext only.
        Off = "off",
        /// Accepts TLS and plaintext on the same port. Connects to other brokers in plaintext.
        Accept = "accept",
        /// Accepts TLS and plaintext on the same port. Connects to other brokers with TLS.
        Prefer = "prefer",
        /// TLS only.
        Require = "require",
    }
}

words! {
    /// Whether TLS clients need a certificate.
    #[non_exhaustive]
    ClientAuth: "`none`, `optional` or `required`" {
        /// The listener does not ask for one.
        None = "none",
        /// The listener verifies a certificate if the client sends one.
        Optional = "optional",
        /// The listener rejects a client without a valid certificate.
        Required = "required",
    }
}

impl ClientAuth {
    fn is_none(&self) -> bool {
        *self == Self::None
    }
}

//! The `tls` section of each listener, and the top-level one that holds their defaults.

use std::path::PathBuf;

use tidelog_text::{Endpoint, ListenerId};

use super::values::{Value, words};

/// The TLS settings of the gRPC, HTTP and Kafka listeners.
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
    /// The keys in `tls`. Loading moves them into the listeners' own sections.
    pub(super) defaults: ListenerTls,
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
}

/// The TLS settings of one listener. All files are PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListenerTls {
    /// Whether the listener accepts TLS, plaintext or both.
    pub mode: TlsMode,
    /// The listener's certificate, followed by any intermediate CAs.
    pub cert: Option<PathBuf>,
    /// The certificate's private key.
    pub key: Option<PathBuf>,
    /// The CAs that sign the certificates of this listener's clients. On the internal listener,
    /// those clients are the other brokers.
    pub client_ca: Option<PathBuf>,
    /// Whether clients need a certificate. The internal listener ignores this and always needs one.
    pub client_auth: ClientAuth,
}

impl Default for ListenerTls {
    fn default() -> Self {
        let (mode, client_auth) = (TlsMode::Off, ClientAuth::None);
        Self { mode, cert: None, key: None, client_ca: None, client_auth }
    }
}

impl ListenerTls {
    /// Takes from `defaults` the keys that the listener's own section does not set.
    pub(super) fn inherit(&mut self, defaults: &Self, is_set: impl Fn(&str) -> bool) {
        if !is_set("mode") {
            self.mode = defaults.mode;
        }
        // A certificate and its key belong together.
        if !is_set("cert") && !is_set("key") {
            self.cert.clone_from(&defaults.cert);
            self.key.clone_from(&defaults.key);
        }
        if !is_set("client_auth") {
            self.client_auth = defaults.client_auth;
        }
        let opts_out = is_set("client_auth") && self.client_auth.is_none();
        if !is_set("client_ca") && !opts_out {
            self.client_ca.clone_from(&defaults.client_ca);
        }
    }

    /// Describes the first key that is missing or would have no effect.
    pub(super) fn problem(&self, id: &ListenerId) -> Option<String> {
        let (name, section) = (id.endpoint, id.section());
        if self.mode == TlsMode::Off {
            return None;
        }
        let verifies = name == Endpoint::Internal || !self.client_auth.is_none();
        let missing = |key: &str, with: String| {
            Some(format!("{section}.tls.{key} is missing: it is required with {with}"))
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
                "{section}.tls.client_ca has no effect: set tls.client_auth to optional or \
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, ConfigError};

    fn load(keys: &str) -> Result<Config, ConfigError> {
        let base = "BROKER_ID=1 DATA_DIR=d INITIAL_BROKERS=1@h:7171".split(' ').map(str::to_owned);
        let keys = keys.split(' ').map(|pair| format!("LISTENER_{pair}"));
        let variable = |pair: String| {
            let (name, value) = pair.split_once('=').unwrap();
            (format!("TIDELOG_{name}"), value.to_owned())
        };
        Config::load(None, base.chain(keys).map(variable))
    }

    #[test]
    fn missing_or_ineffective_key_is_named() {
        let http = "HTTP_TLS_MODE=require HTTP_TLS_CERT=c HTTP_TLS_KEY=k";
        for (keys, expected) in [
            ("HTTP_TLS_MODE=on".to_owned(), "`off`, `accept`, `prefer` or `require`"),
            ("HTTP_TLS_CERT=c HTTP_TLS_KEY=k".to_owned(), "listener.http.tls.mode is missing"),
            ("KAFKA_TLS_MODE=accept".to_owned(), "listener.kafka.tls.cert is missing"),
            ("CLIENT_TLS_MODE=accept CLIENT_TLS_CERT=c".to_owned(), "client.tls.key is missing"),
            (http.replace("HTTP", "INTERNAL"), "listener.internal.tls.client_ca is missing"),
            (format!("{http} HTTP_TLS_CLIENT_AUTH=required"), "http.tls.client_ca is missing"),
            (format!("{http} HTTP_TLS_CLIENT_CA=ca"), "http.tls.client_ca has no effect"),
        ] {
            let problem = load(&keys).unwrap_err().problem;
            assert!(problem.contains(expected), "{problem}");
        }
    }

    const DEFAULTS: &str =
        "TLS_MODE=require TLS_CERT=c TLS_KEY=k TLS_CLIENT_CA=a TLS_CLIENT_AUTH=optional";

    #[test]
    fn the_defaults_cover_every_client_listener_that_is_on() {
        let names = ["KAFKA", "AMQP", "SQS", "CONSOLE", "REGISTRY"].into_iter().zip(1..);
        let binds =
            Vec::from_iter(names.map(|(name, port)| format!("{name}_BIND=127.0.0.1:{port}")));
        let settings = load(&format!("{DEFAULTS} {}", binds.join(" "))).unwrap();
        for (name, tls) in settings.all_tls() {
            let is_covered = tls.mode == TlsMode::Require && *tls == settings.tls.client;
            assert_eq!(is_covered, name.endpoint != Endpoint::Internal, "{name}");
        }
        assert_eq!(load(DEFAULTS).unwrap().amqp.tls, ListenerTls::default());
        load(&format!("{DEFAULTS} AMQP_TLS_MODE=accept")).expect("AMQP is off, and has no error");
    }

    #[test]
    fn a_listener_overrides_the_defaults() {
        let own = "HTTP_TLS_CLIENT_AUTH=none HTTP_TLS_CERT=hc HTTP_TLS_KEY=hk CLIENT_TLS_MODE=off";
        let tls = load(&format!("{own} {DEFAULTS}")).unwrap().tls;
        assert_eq!((tls.client.mode, tls.http.mode), (TlsMode::Off, TlsMode::Require));
        assert_eq!((tls.http.key, tls.http.client_ca), (Some("hk".into()), None));
        for (keys, expected) in [
            (format!("{DEFAULTS} HTTP_TLS_CERT=hc"), "listener.http.tls.key is missing"),
            (format!("{DEFAULTS} INTERNAL_TLS_CERT=c"), "listener.internal.tls.mode is missing"),
            ("TLS_CERT=c TLS_KEY=k".to_owned(), "tls.mode is missing"),
        ] {
            let problem = load(&keys).unwrap_err().problem;
            assert!(problem.starts_with(expected), "{problem}");
        }
    }

    #[test]
    fn the_variables_of_the_command_line_do_not_configure_the_broker() {
        let variables = [
            ("TIDELOG_BROKER_ID", "1"),
            ("TIDELOG_DATA_DIR", "d"),
            ("TIDELOG_INITIAL_BROKERS", "1@h:7171"),
            ("TIDELOG_TLS_CA", "ca.pem"),
            ("TIDELOG_TLS_CERT", "client.pem"),
            ("TIDELOG_TLS_KEY", "client.key"),
        ];
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
        assert_eq!(Config::load(None, variables).unwrap().tls, TlsConfig::default());
    }

    #[test]
    fn printed_settings_load_again() {
        let client =
            "CLIENT_TLS_MODE=prefer CLIENT_TLS_CERT=c CLIENT_TLS_KEY=k CLIENT_TLS_CLIENT_CA=a";
        let internal = client.replace("CLIENT_TLS", "INTERNAL_TLS");
        let settings =
            load(&format!("{DEFAULTS} {client} {internal} CLIENT_TLS_CLIENT_AUTH=optional"))
                .unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, settings.print()).unwrap();
        assert_eq!(Config::load(Some(file.path()), std::iter::empty()), Ok(settings));
    }
}

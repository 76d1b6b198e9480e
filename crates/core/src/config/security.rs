//! The `security` section: who must authenticate, and who is an administrator.

use std::net::IpAddr;
use std::path::PathBuf;

use tidelog_auth::token::TokenHash;
use tidelog_text::{Endpoint, ListenerId};
use tidelog_types::acl::{ANY_USER, validate_principal};
use tidelog_types::user::ANONYMOUS_USER;

use super::values::{Value, toml_list, words};
use super::{Config, HostPort, ListenerTls, TlsMode};

/// The keys in `security`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecurityConfig {
    /// Whether the broker checks credentials and ACLs.
    pub authorization: AuthorizationMode,
    /// The hashes of the tokens that authenticate as `User:admin`.
    pub admin_token_sha256: Vec<TokenHash>,
    /// Other principals to which ACLs and quotas don't apply.
    pub admins: Vec<String>,
    /// Whether a client without credentials is admitted as `User:ANONYMOUS`.
    pub anonymous_clients: bool,
    /// Whether `/metrics` needs no credentials.
    pub anonymous_metrics: bool,
    /// Which part of a client's certificate names its user.
    pub certificate_principal: CertificatePrincipal,
    /// Whether the operator accepts listeners that are open to the network.
    pub insecure: bool,
    /// The keys in `security.oidc`.
    pub oidc: OidcConfig,
}

impl Default for SecurityConfig {
    fn default() -> Self {
        Self {
            authorization: AuthorizationMode::Off,
            admin_token_sha256: Vec::new(),
            admins: Vec::new(),
            anonymous_clients: false,
            anonymous_metrics: false,
            certificate_principal: CertificatePrincipal::Subject,
            insecure: false,
            oidc: OidcConfig::default(),
        }
    }
}

/// The OIDC provider whose access tokens the broker accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OidcConfig {
    /// The required `iss` claim. Without one, the broker accepts no JWTs.
    pub issuer: Option<String>,
    /// The required `aud` claim.
    pub audience: Option<String>,
    /// The HTTPS address or the path of the provider's public keys. Defaults to the address in the
    /// issuer's discovery document.
    pub jwks: Option<String>,
    /// The CAs that sign the provider's certificate. Defaults to the operating system's.
    pub jwks_ca: Option<PathBuf>,
    /// A file with the bearer token that the provider requires for its keys.
    pub jwks_token_file: Option<PathBuf>,
    /// The claim that names the user.
    pub user_claim: String,
    /// The claim that lists the user's groups.
    pub groups_claim: Option<String>,
    /// Whether a token must have the type `at+jwt`.
    pub require_at_jwt: bool,
}

impl Default for OidcConfig {
    fn default() -> Self {
        Self {
            issuer: None,
            audience: None,
            jwks: None,
            jwks_ca: None,
            jwks_token_file: None,
            user_claim: "sub".to_owned(),
            groups_claim: None,
            require_at_jwt: false,
        }
    }
}

words! {
    /// Whether a broker checks credentials and ACLs. A running cluster moves through the modes in
    /// this order.
    #[non_exhaustive]
    AuthorizationMode: "`off`, `warn` or `enforce`" {
        /// Every client is anonymous and may do everything.
        Off = "off",
        /// Checks the credentials that clients present, and records what `Enforce` would deny.
        Warn = "warn",
        /// Clients must authenticate, and may do only what an ACL allows.
        Enforce = "enforce",
    }
}

words! {
    /// The part of a client's certificate that names its user.
    #[non_exhaustive]
    CertificatePrincipal: "`subject` or `common_name`" {
        /// The whole subject in the form of RFC 2253, as in Kafka.
        Subject = "subject",
        /// The subject's common name.
        CommonName = "common_name",
    }
}

impl OidcConfig {
    fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    fn problem(&self) -> Option<String> {
        if self.is_unset() {
            return None;
        }
        let missing = |key: &str, why: &str| Some(format!("security.oidc.{key} is missing: {why}"));
        match (&self.issuer, &self.audience, &self.jwks) {
            (None, _, _) => missing("issuer", "OIDC needs issuer and audience"),
            (_, None, _) => missing("audience", "OIDC needs issuer and audience"),
            (Some(issuer), _, None) if !issuer.starts_with("https://") => {
                missing("jwks", "the keys can be discovered only if the issuer is an https address")
            }
            (_, _, None) => None,
            (_, _, Some(jwks)) if jwks.starts_with("https://") => None,
            (_, _, Some(jwks)) if jwks.contains("://") => {
                Some("security.oidc.jwks must be an https address or a path".to_owned())
            }
            (_, _, Some(_)) => self.jwks_token_file.as_ref().map(|_| {
                "security.oidc.jwks_token_file has no effect: security.oidc.jwks is a path"
                    .to_owned()
            }),
        }
    }
}

impl Config {
    /// Describes the first key that is missing, or a listener that would defeat the others.
    pub(super) fn security_problem(&self) -> Option<String> {
        let security = &self.security;
        let mode = security.authorization.word();
        if security.authorization != AuthorizationMode::Off
            && security.admin_token_sha256.is_empty()
            && security.admins.is_empty()
        {
            return Some(format!(
                "security.admin_token_sha256 is missing: with security.authorization = {mode}, only \
                 an administrator can create the first users and ACLs"
            ));
        }
        let internal = &self.listener.internal.bind;
        if security.authorization == AuthorizationMode::Enforce
            && self.tls.internal.mode != TlsMode::Require
            && !is_loopback(internal)
        {
            return Some(format!(
                "security.authorization = enforce needs listener.internal.tls.mode = require: any \
                 client that reaches {internal} could bypass the ACLs"
            ));
        }
        let exposure = self.tls_of_listeners().find_map(|(id, tls)| self.exposure(&id, tls));
        exposure.or_else(|| security.oidc.problem())
    }

    fn exposure(&self, id: &ListenerId, tls: &ListenerTls) -> Option<String> {
        let (name, section) = (id.endpoint, id.section());
        let bind = &self.addresses_of(id).filter(|_| name != Endpoint::Http)?.bind;
        let is_enforced =
            name == Endpoint::Internal || self.security.authorization == AuthorizationMode::Enforce;
        let missing = match (tls.mode == TlsMode::Require, is_enforced) {
            _ if self.security.insecure || is_loopback(bind) => return None,
            (true, true) => return None,
            (true, false) => "security.authorization = enforce".to_owned(),
            (false, true) => format!("{section}.tls.mode = require"),
            (false, false) => {
                format!("{section}.tls.mode = require and security.authorization = enforce")
            }
        };
        Some(format!(
            "{section}.bind = {bind} is open to the network: set {missing} (`tidelog security \
             init` creates the files), or accept the risk with security.insecure = true"
        ))
    }
}

pub(crate) fn is_loopback(address: &HostPort) -> bool {
    address.host == "localhost" || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Value for Vec<TokenHash> {
    const TYPE: &'static str = "list of SHA-256 hashes";
    const HINT: Option<&'static str> = Some("the 64 hexadecimal digits of the hash, not the token");
    const IS_SENSITIVE: bool = true;

    fn read(text: &str) -> Option<Self> {
        let hashes = text.split(',').map(str::trim).filter(|hash| !hash.is_empty());
        hashes.map(|hash| hash.parse().ok()).collect()
    }

    fn show(&self) -> String {
        self.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    fn to_toml(&self) -> toml::Value {
        toml_list(self)
    }
}

/// A list of principals.
impl Value for Vec<String> {
    const TYPE: &'static str = "list of principals";
    const HINT: Option<&'static str> =
        Some("User:NAME or Group:NAME, but not User:* or User:ANONYMOUS");

    fn read(text: &str) -> Option<Self> {
        // A certificate's subject contains commas, so split only where a principal begins.
        let mut principals = Self::new();
        for part in text.split(',').filter(|_| !text.is_empty()) {
            if ["User:", "Group:"].iter().any(|kind| part.trim_start().starts_with(kind)) {
                principals.push(part.trim_start().to_owned());
            } else if principals.last()?.contains('=') {
                *principals.last_mut()? += &format!(",{part}");
            } else {
                return None;
            }
        }
        let is_everyone =
            |it: &str| it == ANY_USER || it.strip_prefix("User:") == Some(ANONYMOUS_USER);
        let is_valid = |it: &String| validate_principal(it).is_ok() && !is_everyone(it);
        principals.iter().all(is_valid).then_some(principals)
    }

    fn show(&self) -> String {
        self.join(",")
    }

    fn to_toml(&self) -> toml::Value {
        toml_list(self)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, ConfigError};

    const ADMINS: &str = "SECURITY_ADMINS=User:CN=a,O=b,Group:oidc:ops";

    fn load(keys: &str) -> Result<Config, ConfigError> {
        let keys = format!("BROKER_ID=1 DATA_DIR=d INITIAL_BROKERS=1@h:7171 {keys}");
        let variable = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap();
            (format!("TIDELOG_{name}"), value.to_owned())
        };
        Config::load(None, keys.split(' ').map(variable))
    }

    #[test]
    fn an_unsafe_or_incomplete_configuration_is_rejected() {
        let enforce = format!("SECURITY_AUTHORIZATION=enforce {ADMINS}");
        let oidc = "SECURITY_OIDC_ISSUER=i SECURITY_OIDC_AUDIENCE=a";
        for (keys, expected) in [
            ("SECURITY_AUTHORIZATION=warn".to_owned(), "admin_token_sha256 is missing"),
            (format!("{enforce} LISTENER_INTERNAL_BIND=h:7171"), "could bypass the ACLs"),
            ("LISTENER_KAFKA_BIND=h:9092".to_owned(), "security.insecure = true"),
            ("SECURITY_ADMINS=User:*".to_owned(), "list of principals"),
            ("SECURITY_ADMINS=User:a,b".to_owned(), "list of principals"),
            ("SECURITY_ADMIN_TOKEN_SHA256=tl_hunter2".to_owned(), "not the token"),
            (oidc.to_owned(), "security.oidc.jwks is missing"),
            (format!("{oidc} SECURITY_OIDC_JWKS=http://h/keys"), "must be an https address"),
            (format!("{oidc} SECURITY_OIDC_JWKS=k SECURITY_OIDC_JWKS_TOKEN_FILE=t"), "no effect"),
        ] {
            let problem = load(&keys).unwrap_err().problem;
            assert!(problem.contains(expected) && !problem.contains("hunter2"), "{problem}");
        }
    }

    #[test]
    fn a_broker_with_an_exposed_listener_starts_only_if_that_is_acknowledged() {
        for listener in ["client", "internal", "kafka", "amqp", "sqs", "console", "registry"] {
            let exposed = format!("LISTENER_{}_BIND=h:7171", listener.to_uppercase());
            let problem = load(&exposed).unwrap_err().problem;
            let cause = format!("listener.{listener}.bind = h:7171 is open to the network");
            let remedies = ["tls.mode = require", "security.insecure = true"];
            assert!(problem.contains(&cause), "{problem}");
            assert!(remedies.iter().all(|remedy| problem.contains(remedy)), "{problem}");
            load(&format!("{exposed} SECURITY_INSECURE=true")).unwrap();
        }
    }

    #[test]
    fn printed_settings_load_again() {
        let oidc = "SECURITY_OIDC_ISSUER=i SECURITY_OIDC_AUDIENCE=a SECURITY_OIDC_JWKS=keys.json";
        let hash = format!("SECURITY_ADMIN_TOKEN_SHA256={}", "ab".repeat(32));
        let keys = format!("{ADMINS} {oidc} {hash} SECURITY_CERTIFICATE_PRINCIPAL=common_name");
        let settings = load(&keys).unwrap();
        assert_eq!(settings.security.admins, ["User:CN=a,O=b", "Group:oidc:ops"]);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, settings.print()).unwrap();
        assert_eq!(Config::load(Some(file.path()), std::iter::empty()), Ok(settings));
    }
}

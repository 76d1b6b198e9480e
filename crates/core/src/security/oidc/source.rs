//! Finds and reads the provider's keys: in a file, at an address, or through a discovery document.

use std::path::PathBuf;

use hyper::header::HeaderValue;
use tidelog_auth::jwt::{KeySet, discovery};
use tidelog_text::read_text;

use super::download;
use crate::Core;
use crate::config::OidcConfig;

/// Where the broker starts to look for the keys.
pub(super) struct Source<'a> {
    config: &'a OidcConfig,
    issuer: &'a str,
    location: String,
}

impl<'a> Source<'a> {
    /// Returns `None` if OIDC is not configured.
    pub(super) fn of(config: &'a OidcConfig) -> Option<Self> {
        let issuer = config.issuer.as_deref()?;
        let location = config.jwks.clone().unwrap_or_else(|| discovery::address(issuer));
        Some(Self { config, issuer, location })
    }

    /// The path or the address.
    pub(super) fn location(&self) -> &str {
        &self.location
    }

    pub(super) fn is_remote(&self) -> bool {
        self.location.starts_with("https://")
    }

    /// Returns the keys, or why they cannot be read.
    pub(super) async fn load(&self, core: &Core) -> Result<KeySet, String> {
        let parse = |json: &[u8]| KeySet::parse_published(json).map_err(|err| err.to_string());
        if !self.is_remote() {
            return parse(read_file(core, self.location.clone().into()).await?.as_bytes());
        }
        let (ca, authorization) = (&self.config.jwks_ca, self.authorization(core).await?);
        let json = download::get(core, &self.location, ca.clone(), authorization.clone()).await?;
        if self.config.jwks.is_some() && !discovery::is_document(&json) {
            return parse(&json);
        }
        let address = discovery::keys_address(&json, self.issuer).map_err(|err| err.to_string())?;
        // The token also goes to another host, because Kubernetes names its API server by its IP
        // address here. The server that chose that host already has the token.
        let json = download::get(core, &address, ca.clone(), authorization).await;
        json.and_then(|json| parse(&json)).map_err(|err| format!("its jwks_uri {address}: {err}"))
    }

    /// Reads the token for every request, because the kubelet replaces it.
    async fn authorization(&self, core: &Core) -> Result<Option<HeaderValue>, String> {
        let Some(path) = &self.config.jwks_token_file else { return Ok(None) };
        let unusable = |problem: &str| format!("token file {}: {problem}", path.display());
        let text = read_file(core, path.clone()).await.map_err(|err| unusable(&err))?;
        let token = text.trim();
        let header = HeaderValue::try_from(format!("Bearer {token}")).ok();
        let header = header.filter(|_| !token.is_empty());
        let mut header = header.ok_or_else(|| unusable("it must hold one line with a token"))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }
}

async fn read_file(core: &Core, path: PathBuf) -> Result<String, String> {
    let text = core.env.blocking(move || read_text(&path)).await.and_then(|read| read);
    text.map_err(|err| err.to_string())
}

//! Gets the token for SASL OAUTHBEARER: from a file, or with client credentials (RFC 6749, section 4.4).

use std::time::Duration;

use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use serde_json::Value;
use tidelog_auth::Credentials;
use tidelog_core::Core;
use tidelog_core::outbound::{Failure, HttpClient};
use tokio::time::Instant;

use super::dialer;
use super::file::{Mechanism, Sasl, Secret, TlsFiles};

const BODY_BYTES_MAX: usize = 1 << 20;

/// The assumed lifetime of a token whose issuer names none, and the longest one.
const LIFETIME_S_DEFAULT: u64 = 120;
const LIFETIME_S_MAX: u64 = 86_400;

#[derive(Debug)]
pub(super) struct Token {
    pub(super) text: Secret,
    /// The middle of its lifetime. A file's token is renewed when the file changes.
    renew_at: Option<Instant>,
}

impl Token {
    /// Returns `None` for the other mechanisms.
    pub(super) async fn get(core: &Core, sasl: Option<&Sasl>) -> Result<Option<Self>, String> {
        let Some(sasl) = sasl.filter(|sasl| sasl.mechanism == Mechanism::OAuthBearer) else {
            return Ok(None);
        };
        let token = match &sasl.token_url {
            Some(url) => Box::pin(request(core, sasl, url))
                .await
                .map_err(|err| format!("cannot get a token from sasl.token_url: {err}"))?,
            None => Self { text: sasl.token.clone(), renew_at: None },
        };
        if token.text.0.is_empty() || !token.text.0.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("the token from sasl.token_file or sasl.token_url is empty, or has spaces or special characters".to_owned());
        }
        Ok(Some(token))
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.renew_at.is_none_or(|time| Instant::now() < time)
    }
}

async fn request(core: &Core, sasl: &Sasl, url: &str) -> Result<Token, Failure> {
    let url: Uri = url.parse()?;
    let authority = url
        .authority()
        .filter(|authority| !authority.as_str().contains('@'))
        .ok_or("it must have a host, and no credentials")?;
    let tls = match url.scheme_str() {
        Some("https") => Some(TlsFiles { ca: sasl.token_ca.clone(), ..TlsFiles::default() }),
        Some("http") => None,
        _ => return Err("it must start with https://".into()),
    };
    let plain = core.tls.plain_connector(&core.env);
    let dialer = core.env.blocking(move || dialer::load(&plain, tls.as_ref(), &[])).await??;
    let dialer = dialer.carrying_secret("it must start with https://");
    let headers = HeaderMap::from_iter([
        (AUTHORIZATION, Credentials::basic_header(&sasl.username, &sasl.password.0).parse()?),
        (CONTENT_TYPE, "application/x-www-form-urlencoded".parse()?),
    ]);
    let scope = sasl.scope.as_deref().map(|scope| ("scope", scope));
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", "client_credentials")
        .extend_pairs(scope)
        .finish();
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    let (status, body) = HttpClient::new(dialer, authority.clone(), BODY_BYTES_MAX)
        .request(Method::POST, path, headers, form.into())
        .await?;
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    if status != StatusCode::OK {
        return Err(format!(
            "it responded with {status} {:.100}",
            body["error"].as_str().unwrap_or_default()
        )
        .trim_end()
        .into());
    }
    let text = body["access_token"].as_str().ok_or("its response has no access_token")?;
    let lifetime = Duration::from_secs(
        body["expires_in"].as_u64().unwrap_or(LIFETIME_S_DEFAULT).min(LIFETIME_S_MAX),
    );
    Ok(Token { text: Secret(text.to_owned()), renew_at: Some(Instant::now() + lifetime / 2) })
}

//! Downloads a small document over HTTPS. Redirects are not followed.

use std::path::PathBuf;
use std::time::Duration;

use hyper::header::{ACCEPT, AUTHORIZATION, HeaderValue};
use hyper::{HeaderMap, StatusCode, Uri};
use tidelog_tls::ClientTls;
use tokio::time::timeout;

use crate::Core;
use crate::outbound::{Dialer, Failure, HttpClient};

/// The time for a whole download, including reading the CA file and connecting.
const TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 1 << 20;

/// Kubernetes serves its discovery document only as the first type, and its keys only as the second.
const MEDIA_TYPES: &str = "application/json, application/jwk-set+json";

/// Returns the body at `url`, or why it could not be downloaded.
pub(super) async fn get(
    core: &Core,
    url: &str,
    ca: Option<PathBuf>,
    authorization: Option<HeaderValue>,
) -> Result<Vec<u8>, String> {
    let body = timeout(TIMEOUT, request(core, url, ca, authorization)).await;
    body.map_err(|_| "the request timed out".to_owned())?.map_err(|err| err.to_string())
}

async fn request(
    core: &Core,
    url: &str,
    ca: Option<PathBuf>,
    authorization: Option<HeaderValue>,
) -> Result<Vec<u8>, Failure> {
    let url: Uri = url.parse()?;
    let authority = url.authority().ok_or("the address has no host")?;
    let tls = core.env.blocking(move || ClientTls::for_https(ca)).await??;
    let dialer = Dialer::new(core.tls.plain_connector(&core.env), Some(tls), TIMEOUT);
    let mut headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MEDIA_TYPES))]);
    headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    match HttpClient::new(dialer, authority.clone(), BYTES_MAX).get(path, headers).await? {
        (StatusCode::OK, body) => Ok(body.to_vec()),
        (status, _) => Err(refusal(status).into()),
    }
}

fn refusal(status: StatusCode) -> String {
    let advice = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            ": set security.oidc.jwks_token_file to a token that it accepts"
        }
        _ if status.is_redirection() => ": set security.oidc.jwks to the keys' final address",
        _ => "",
    };
    format!("the server responded with {status}{advice}")
}

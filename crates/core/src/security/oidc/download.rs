//! Downloads a small document over HTTPS. Redirects are not followed.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{FutureExt, select};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tidelog_tls::ClientTls;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Core;

const TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 1 << 20;
const HTTPS_PORT: u16 = 443;

/// Kubernetes serves its discovery document only as the first type, and its keys only as the second.
const MEDIA_TYPES: &str = "application/json, application/jwk-set+json";

type Failure = Box<dyn Error + Send + Sync>;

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
    let host = authority.host().trim_matches(['[', ']']);
    let io = TcpStream::connect((host, authority.port_u16().unwrap_or(HTTPS_PORT))).await?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(tls.connect(host, io).await?)).await?;
    let mut request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, authority.as_str())
        .header(ACCEPT, MEDIA_TYPES)
        .header(USER_AGENT, "tidelog")
        .body(Empty::<Bytes>::new())?;
    request.headers_mut().extend(authorization.map(|value| (AUTHORIZATION, value)));
    let exchange = async {
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::OK {
            return Err(refusal(response.status()).into());
        }
        Ok(Limited::new(response.into_body(), BYTES_MAX).collect().await?.to_bytes().to_vec())
    };
    // Polling the connection drives the exchange. If the connection fails, so does the exchange.
    let connection = connection.then(|_| std::future::pending());
    select(exchange.boxed(), connection.boxed()).await.factor_first().0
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

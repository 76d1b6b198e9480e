//! HTTP connections, on reqwest with the broker's own TLS settings.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use http::Uri;
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody};
use reqwest::{Body, Client, redirect};
use tidelog_tls::ClientTls;
use tidelog_tls::rustls::ClientConfig;
use tidelog_types::sync::MutexExt;

use super::errors::root_cause;
use super::proxy::Proxy;

const AGENT: &str = concat!("tidelog/", env!("CARGO_PKG_VERSION"));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 closes a connection after 20 s without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The CAs that a pool trusts, for its servers and its proxy.
#[derive(Clone, Debug)]
pub(super) enum Roots {
    /// The CAs in the file, or without one those of the operating system.
    Only(Option<PathBuf>),
    BesideSystem(PathBuf),
}

/// A pool of HTTP/1 connections. It follows no redirect, and ignores the environment's proxies.
#[derive(Debug)]
pub(super) struct Pool {
    roots: Roots,
    proxy: Option<Proxy>,
    /// Loaded for the first request that needs it, so that plain HTTP needs no certificates.
    tls: OnceLock<ClientTls>,
    /// The client, and the TLS settings that it was built with.
    client: Mutex<Option<(Client, Option<Arc<ClientConfig>>)>>,
}

impl Pool {
    pub(super) fn new(roots: Roots, proxy: Option<Proxy>) -> Arc<Self> {
        Arc::new(Self { roots, proxy, tls: OnceLock::new(), client: Mutex::default() })
    }

    pub(super) const fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let response = async {
            let client = self.client(&uri).await?;
            Ok(client.execute(request.map(Body::wrap).try_into()?).await?)
        };
        let response = response.await.map_err(|err| self.explain(&uri, err))?;
        let interrupted =
            |err: reqwest::Error| HttpError::new(HttpErrorKind::Interrupted, err.without_url());
        Ok(http::Response::from(response)
            .map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }

    /// Returns the client, which is built again once the CAs have changed.
    async fn client(&self, uri: &Uri) -> Result<Client, Box<dyn Error + Send + Sync>> {
        let needs_tls =
            uri.scheme_str() != Some("http") || self.proxy().is_some_and(Proxy::has_tls);
        if needs_tls && self.tls.get().is_none() {
            _ = self.tls.set(match self.roots.clone() {
                Roots::Only(ca) => ClientTls::for_https(ca)?,
                Roots::BesideSystem(ca) => ClientTls::for_https_beside_system(ca)?,
            });
        }
        let tls = match self.tls.get() {
            Some(tls) => Some(tls.config().await),
            None => None,
        };
        let mut known = self.client.locked();
        if let Some((client, built_with)) = &*known
            && built_with.as_ref().map(Arc::as_ptr) == tls.as_ref().map(Arc::as_ptr)
        {
            return Ok(client.clone());
        }
        let client =
            self.build(tls.as_deref().cloned().unwrap_or_else(ClientTls::trusting_none))?;
        *known = Some((client.clone(), tls));
        Ok(client)
    }

    fn build(&self, tls: ClientConfig) -> reqwest::Result<Client> {
        let builder = Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(AGENT)
            .redirect(redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .no_proxy();
        match &self.proxy {
            Some(proxy) => builder.proxy(proxy.to_reqwest()?).build(),
            None => builder.build(),
        }
    }

    /// Names only the server, because the rest of a URL can hold a token.
    fn explain(&self, uri: &Uri, err: Box<dyn Error + Send + Sync>) -> HttpError {
        let (action, cause) = match err.downcast::<reqwest::Error>() {
            Ok(err) if err.is_connect() => ("cannot connect to", root_cause(&err.without_url())),
            Ok(err) => ("got no response from", root_cause(&err.without_url())),
            Err(err) => ("cannot connect to", err.to_string()),
        };
        let host = uri.host().unwrap_or_default();
        let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
        let route = self.proxy().map(|proxy| format!(" through the proxy {proxy}"));
        let message = format!("{action} {host}{port}{}: {cause}", route.unwrap_or_default());
        // Every request is safe to repeat.
        HttpError::new(HttpErrorKind::Request, io::Error::other(message))
    }
}

//! The library's two HTTP clients: one for the store, and one for the services that issue tokens.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use http::header::{AUTHORIZATION, HeaderValue};
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::azure::{AzureAuthorizer, AzureCredential, AzureCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use super::config::CloudConfig;
use super::http::{Pool, Roots};
use super::plaintext;
use super::responses::Expected;

/// Sends requests to the store, and checks that the responses come from it.
#[derive(Clone, derive_more::Debug)]
#[debug("StoreConnector {{ .. }}")]
pub(super) struct StoreConnector {
    pool: Arc<Pool>,
    checksum: UploadChecksum,
}

/// How an upload gets its checksum.
#[derive(Clone)]
pub(super) enum UploadChecksum {
    /// The library adds one, which it can do only for S3.
    Library,
    Md5,
    /// Azure's shared key signs `Content-MD5`, so the request needs a new signature.
    SignedMd5 {
        account: String,
        credentials: AzureCredentialProvider,
    },
}

/// Sends requests to metadata services, and to token services such as STS.
#[derive(Clone, Debug)]
pub(super) struct IdentityConnector {
    metadata: Arc<Pool>,
    tokens: Arc<Pool>,
}

impl StoreConnector {
    pub(super) fn new(config: &CloudConfig, checksum: UploadChecksum) -> Self {
        Self { pool: Pool::new(Roots::Only(config.ca.clone()), config.proxy.clone()), checksum }
    }
}

impl HttpConnector for StoreConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for StoreConnector {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        plaintext::check_store(&request, self.pool.proxy()).map_err(refused)?;
        if request.method() == Method::PUT {
            self.checksum.add_to(&mut request).await?;
        }
        let expected = Expected::of(&request);
        let response = self.pool.send(request).await?;
        expected.check(response).await
    }
}

impl UploadChecksum {
    async fn add_to(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        if matches!(self, Self::Library) {
            return Ok(());
        }
        let mut body = request.body().clone();
        let mut digest = md5::Context::new();
        while let Some(frame) = body.frame().await {
            digest.consume(frame?.into_data().unwrap_or_default());
        }
        let digest = BASE64_STANDARD.encode(digest.finalize().0);
        request
            .headers_mut()
            .insert("content-md5", HeaderValue::from_str(&digest).map_err(unsent)?);

        let Self::SignedMd5 { account, credentials } = self else { return Ok(()) };
        let credential = credentials.get_credential().await.map_err(unsent)?;
        if matches!(*credential, AzureCredential::AccessKey(_)) {
            request.headers_mut().remove(AUTHORIZATION);
            AzureAuthorizer::new(&credential, account).try_authorize(request).map_err(unsent)?;
        }
        Ok(())
    }
}

impl IdentityConnector {
    /// Trusts the operating system's CAs, and also `remote.ca`: a private store can have its own STS.
    pub(super) fn new(config: &CloudConfig) -> Self {
        let roots = config.ca.clone().map_or(Roots::Only(None), Roots::BesideSystem);
        Self {
            metadata: Pool::new(roots.clone(), None),
            tokens: Pool::new(roots, config.proxy.clone()),
        }
    }
}

impl HttpConnector for IdentityConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for IdentityConnector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        plaintext::check_identity(&request).map_err(refused)?;
        // Through a proxy, a metadata service would return the proxy's identity. Its address is
        // configurable, but the library sends it only GET and PUT.
        let is_exchange =
            request.method() == Method::POST && request.uri().scheme_str() == Some("https");
        let pool = if is_exchange { &self.tokens } else { &self.metadata };
        pool.send(request).await
    }
}

fn refused(reason: String) -> HttpError {
    unsent(std::io::Error::other(reason))
}

fn unsent(err: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, err)
}

//! Reads a source's schema registry over Confluent's REST API. Redirects are not followed.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, HOST, USER_AGENT};
use hyper::http::uri::Authority;
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tidelog_auth::Credentials;
use tidelog_raft::Connector;
use tokio::time::timeout;

use super::dialer::Dialer;
use super::file::{Secret, TlsFiles};
use super::{Source, failed};
use crate::request::task_failed;
use crate::{Core, Error};

const TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: usize = 8 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A client with one connection. Drop it after an error.
#[derive(Debug)]
pub(in crate::mirror) struct Registry {
    dialer: Dialer,
    authority: Authority,
    address: String,
    base_path: String,
    authorization: Option<Secret>,
    sender: Option<SendRequest<Empty<Bytes>>>,
}

impl Registry {
    pub(in crate::mirror) async fn of(core: &Core, source: &Source) -> Result<Self, Error> {
        let missing = || failed("cannot copy schemas: the source's file has no [registry] section");
        let section = source.file.registry.as_ref().ok_or_else(missing)?;
        let malformed =
            || failed("registry.url must start with http:// or https://, and have no credentials");
        let url: Uri = section.url.parse().map_err(|_| malformed())?;
        let authority = url
            .authority()
            .filter(|authority| !authority.as_str().contains('@'))
            .ok_or_else(malformed)?;
        let files = source.file.tls.clone().unwrap_or_default();
        let (tls, default_port) = match url.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (Some(TlsFiles { ca: section.ca.clone().or(files.ca), ..files }), 443),
            _ => return Err(malformed()),
        };
        let plain = core.tls.plain_connector(&core.env);
        let dialer = core.env.blocking(move || Dialer::new(&plain, tls.as_ref(), &[]));
        let header = |user: &String| Secret(Credentials::basic_header(user, &section.password.0));
        Ok(Self {
            dialer: dialer.await.map_err(task_failed)?.map_err(failed)?,
            address: format!(
                "{}:{}",
                authority.host(),
                authority.port_u16().unwrap_or(default_port)
            ),
            authority: authority.clone(),
            base_path: url.path().trim_end_matches('/').to_owned(),
            authorization: section.username.as_ref().map(header),
            sender: None,
        })
    }

    /// Returns the document at `path`, or `None` if there is none.
    pub(in crate::mirror) async fn get<T: DeserializeOwned>(
        &mut self,
        path: &str,
    ) -> Result<Option<T>, Error> {
        let body = timeout(TIMEOUT, Box::pin(self.download(path))).await;
        let body = body.unwrap_or_else(|_| Err("the request timed out".into()));
        let parsed =
            body.and_then(|body| Ok(body.map(|body| serde_json::from_slice(&body)).transpose()?));
        parsed.map_err(|err| {
            failed(format!("cannot get {path:.200} from the registry at {}: {err}", self.address))
        })
    }

    async fn download(&mut self, path: &str) -> Result<Option<Bytes>, Failure> {
        let mut request = Request::get(format!("{}{path}", self.base_path))
            .header(HOST, self.authority.as_str())
            .header(USER_AGENT, "tidelog");
        if let Some(Secret(header)) = &self.authorization {
            request = request.header(AUTHORIZATION, header);
        }
        let mut sender = self.connect().await?;
        let (head, body) = sender.send_request(request.body(Empty::new())?).await?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await?.to_bytes();
        self.sender = Some(sender);
        match head.status {
            StatusCode::OK => Ok(Some(body)),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(format!("it responded with {status}").into()),
        }
    }

    async fn connect(&mut self) -> Result<SendRequest<Empty<Bytes>>, Failure> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let (sender, connection) =
            handshake(TokioIo::new(self.dialer.connect(self.address.clone()).await?)).await?;
        // The task ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// Percent-encodes a subject for a path.
pub(in crate::mirror) fn encode_segment(subject: &str) -> String {
    form_urlencoded::byte_serialize(subject.as_bytes()).collect::<String>().replace('+', "%20")
}

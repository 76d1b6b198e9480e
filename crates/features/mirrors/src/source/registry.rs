//! Reads a source's schema registry over Confluent's REST API. Redirects are not followed.

use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, StatusCode, Uri};
use serde::de::DeserializeOwned;
use tidelog_auth::Credentials;
use tidelog_core::outbound::{Failure, HttpClient};
use tidelog_core::request::task_failed;
use tidelog_core::{Core, Error};

use super::file::{Secret, TlsFiles};
use super::{Source, dialer, failed};

const BODY_BYTES_MAX: usize = 8 << 20;

/// A client of one registry.
#[derive(Debug)]
pub(crate) struct Registry {
    http: HttpClient,
    base_path: String,
    authorization: Option<Secret>,
}

impl Registry {
    pub(crate) async fn of(core: &Core, source: &Source) -> Result<Self, Error> {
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
        let tls = match url.scheme_str() {
            Some("http") => None,
            Some("https") => Some(TlsFiles { ca: section.ca.clone().or(files.ca), ..files }),
            _ => return Err(malformed()),
        };
        let plain = core.tls.plain_connector(&core.env);
        let dialer = core.env.blocking(move || dialer::load(&plain, tls.as_ref(), &[]));
        let header = |user: &String| Secret(Credentials::basic_header(user, &section.password.0));
        let mut dialer = dialer.await.map_err(task_failed)?.map_err(failed)?;
        if section.username.is_some() {
            dialer = dialer.carrying_secret("use https:// in registry.url");
        }
        Ok(Self {
            http: HttpClient::new(dialer, authority.clone(), BODY_BYTES_MAX),
            base_path: url.path().trim_end_matches('/').to_owned(),
            authorization: section.username.as_ref().map(header),
        })
    }

    /// Returns the document at `path`, or `None` if there is none.
    pub(crate) async fn get<T: DeserializeOwned>(
        &mut self,
        path: &str,
    ) -> Result<Option<T>, Error> {
        let body = self.download(path).await;
        let parsed =
            body.and_then(|body| Ok(body.map(|body| serde_json::from_slice(&body)).transpose()?));
        parsed.map_err(|err| {
            failed(format!(
                "cannot get {path:.200} from the registry at {}: {err}",
                self.http.address()
            ))
        })
    }

    async fn download(&mut self, path: &str) -> Result<Option<Bytes>, Failure> {
        let mut headers = HeaderMap::new();
        if let Some(Secret(header)) = &self.authorization {
            headers.insert(AUTHORIZATION, header.parse()?);
        }
        let (status, body) = self.http.get(&format!("{}{path}", self.base_path), headers).await?;
        match status {
            StatusCode::OK => Ok(Some(body)),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(format!("it responded with {status}").into()),
        }
    }
}

/// Percent-encodes a subject for a path.
pub(crate) fn encode_segment(subject: &str) -> String {
    form_urlencoded::byte_serialize(subject.as_bytes()).collect::<String>().replace('+', "%20")
}

//! The address of an object store, and the source of its credentials.

use std::io;
use std::path::{Path, PathBuf};

use hyper::Uri;

/// The broker's `remote.*` keys that describe the store.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CloudConfig {
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///PATH`.
    pub url: String,
    /// The server's address, if it is not the cloud's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// `environment`, `instance`, or the path of a file.
    pub credentials: Option<String>,
    /// The CA certificates for the server, instead of the operating system's.
    pub ca: Option<PathBuf>,
    pub(super) read_text: fn(&Path) -> io::Result<String>,
}

/// A parsed `url`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Address<'a> {
    Directory(&'a Path),
    Cloud { provider: Provider, bucket: &'a str, prefix: &'a str },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provider {
    S3,
    Azure,
    Gcs,
}

impl CloudConfig {
    /// Describes the store at `url`. `read_text` reads a credentials file.
    #[must_use]
    pub const fn new(url: String, read_text: fn(&Path) -> io::Result<String>) -> Self {
        Self { url, endpoint: None, region: None, credentials: None, ca: None, read_text }
    }

    /// What is wrong with the values, without using the store. It never repeats a value, which may
    /// hold a secret by mistake.
    #[must_use]
    pub fn problem(&self) -> Option<&'static str> {
        let is_server = |text: &String| {
            !text.contains(['@', '?', '#'])
                && text
                    .parse::<Uri>()
                    .is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
        };
        match self.address() {
            Err(problem) => Some(problem),
            Ok(Address::Directory(_)) => None,
            Ok(_) if self.credentials.is_none() => Some(
                "remote.credentials is missing: set it to the path of a file, to \"environment\", \
                 or to \"instance\" for the cloud's identity service",
            ),
            Ok(_) if !self.endpoint.iter().all(is_server) => Some(
                "remote.endpoint must start with http:// or https://, and have no credentials and \
                 no query",
            ),
            Ok(_) => None,
        }
    }

    pub(super) fn address(&self) -> Result<Address<'_>, &'static str> {
        const FORMS: &str = "remote.url must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH";
        let (provider, rest) = match self.url.split_once("://").ok_or(FORMS)? {
            ("file", path) if path.starts_with('/') => {
                return Ok(Address::Directory(Path::new(path)));
            }
            ("s3", rest) => (Provider::S3, rest),
            ("az", rest) => (Provider::Azure, rest),
            ("gs", rest) => (Provider::Gcs, rest),
            _ => return Err(FORMS),
        };
        let rest = rest.trim_end_matches('/');
        let is_plain = |part: &str| {
            !matches!(part, "" | "." | "..")
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte))
        };
        if !rest.split('/').all(is_plain) {
            return Err("the bucket and the prefix in remote.url may have only letters, digits \
                        and -_.=; a server's address belongs in remote.endpoint");
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        Ok(Address::Cloud { provider, bucket, prefix })
    }
}

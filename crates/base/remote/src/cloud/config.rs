//! The address of an object store, and the source of its credentials.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use http::Uri;

use super::proxy::Proxy;

pub(super) const NEEDS_HOST_NAME: &str =
    "remote.virtual_host needs an endpoint with a host name instead of an IP address";

/// The broker's `remote.*` keys that describe the store.
#[derive(Clone, Debug)]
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
    /// The proxy for the store and for token services. Metadata services never use it.
    pub proxy: Option<Proxy>,
    /// The KMS key with which S3 encrypts uploads.
    pub kms_key: Option<String>,
    /// Whether an S3 bucket's name is part of the host name, instead of the path.
    pub virtual_host: bool,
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
        Self {
            url,
            endpoint: None,
            region: None,
            credentials: None,
            ca: None,
            proxy: None,
            kms_key: None,
            virtual_host: false,
            read_text,
        }
    }

    /// What is wrong with the values, without using the store. It never repeats a value, which may
    /// hold a secret by mistake.
    #[must_use]
    pub fn problem(&self) -> Option<&'static str> {
        match self.address() {
            Err(problem) => Some(problem),
            Ok(_)
                if !self.url.starts_with("s3:")
                    && (self.kms_key.is_some() || self.virtual_host) =>
            {
                Some("remote.kms_key and remote.virtual_host need a remote.url with s3://")
            }
            Ok(Address::Directory(_)) => None,
            Ok(_) if self.credentials.is_none() => Some(
                "remote.credentials is missing: set it to the path of a file, to \"environment\", \
                 or to \"instance\" for the cloud's identity service",
            ),
            Ok(_) if !self.endpoint.as_deref().is_none_or(is_server) => Some(
                "remote.endpoint must start with http:// or https://, and have no credentials and \
                 no query",
            ),
            Ok(_) if self.proxy.as_ref().is_some_and(Proxy::exposes_login) => Some(
                "refusing to send the login in remote.proxy in plaintext: use a proxy with \
                 https://, a proxy on loopback, or one that needs no login",
            ),
            Ok(_) if !self.kms_key.as_deref().is_none_or(is_word) => {
                Some("remote.kms_key must be the id, the ARN or the alias of a key")
            }
            Ok(Address::Cloud { bucket, .. }) => {
                let endpoint = self.endpoint.as_deref().filter(|_| self.virtual_host)?;
                virtual_host(endpoint, bucket).is_none().then_some(NEEDS_HOST_NAME)
            }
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

pub(super) fn is_server(text: &str) -> bool {
    !text.contains(['@', '?', '#'])
        && text.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
}

/// Ceph's regions can have a colon.
pub(super) fn is_region(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte))
}

/// Puts the bucket in front of the endpoint's host name. Returns `None` for an IP address.
pub(super) fn virtual_host(endpoint: &str, bucket: &str) -> Option<String> {
    let (scheme, rest) = endpoint.trim_end_matches('/').split_once("://")?;
    let host = rest.split([':', '/']).next()?;
    let is_address = host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
    (!is_address).then(|| format!("{scheme}://{bucket}.{rest}"))
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

//! The keys in `remote`: the object store of tiered topics.

use std::path::PathBuf;

use tidelog_remote::{CloudConfig, Proxy};
use tidelog_text::read_text;

use super::values::Value;
use super::{ByteSize, Span};

/// The object store, and how a broker uses it. `docs/config.md` describes each key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteConfig {
    /// The bucket and the prefix, or the directory.
    pub url: Option<String>,
    /// The store of the cluster whose restore this one rehearses.
    pub rehearsal_url: Option<String>,
    /// The server's address, if it is not the cloud's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// `environment`, `instance`, or the path of a file.
    pub credentials: Option<String>,
    /// The CA certificates for the server.
    pub ca: Option<PathBuf>,
    /// The HTTP proxy.
    pub proxy: Option<Proxy>,
    /// The KMS key with which S3 encrypts uploads.
    pub kms_key: Option<String>,
    /// Whether an S3 bucket's name is part of the host name.
    pub virtual_host: bool,
    /// The memory for downloads.
    pub cache: ByteSize,
    /// The most concurrent uploads of records.
    pub uploads: u32,
    /// How long an object is kept after nothing refers to it.
    pub delete_after: Span,
    /// How long a deleted topic can be restored.
    pub keep_deleted: Span,
    /// How often changed group offsets are uploaded.
    pub offsets_every: Span,
    /// How often the brokers check that the backup can be restored.
    pub check_every: Span,
}

impl Default for RemoteConfig {
    fn default() -> Self {
        Self {
            url: None,
            rehearsal_url: None,
            endpoint: None,
            region: None,
            credentials: None,
            ca: None,
            proxy: None,
            kms_key: None,
            virtual_host: false,
            cache: ByteSize::mib(256),
            uploads: 4,
            delete_after: Span::ms(3_600_000),
            keep_deleted: Span::ms(86_400_000),
            offsets_every: Span::ms(60_000),
            check_every: Span::ms(86_400_000),
        }
    }
}

impl RemoteConfig {
    /// The size of the largest uploaded object: the target size, plus one record batch.
    pub const OBJECT_BYTES_MAX: u64 =
        tidelog_remote::OBJECT_BYTES + tidelog_types::batch::BATCH_BYTES_MAX as u64;

    /// The store, if one is configured.
    pub fn cloud(&self) -> Option<CloudConfig> {
        self.url.clone().map(|url| self.cloud_at(url))
    }

    /// The store that a rehearsal only reads, if one is configured.
    pub fn rehearsed_cloud(&self) -> Option<CloudConfig> {
        self.rehearsal_url.clone().map(|url| self.cloud_at(url))
    }

    fn cloud_at(&self, url: String) -> CloudConfig {
        let mut cloud = CloudConfig::new(url, read_text);
        cloud.endpoint.clone_from(&self.endpoint);
        cloud.region.clone_from(&self.region);
        cloud.credentials.clone_from(&self.credentials);
        cloud.ca.clone_from(&self.ca);
        cloud.proxy.clone_from(&self.proxy);
        cloud.kms_key.clone_from(&self.kms_key);
        cloud.virtual_host = self.virtual_host;
        cloud
    }

    pub(super) fn problem(&self) -> Option<String> {
        let has_details = self.endpoint.is_some() || self.credentials.is_some();
        let missing = has_details.then_some(
            "remote.url is missing: it is required with remote.endpoint and remote.credentials",
        );
        let rehearsal = self.rehearsed_cloud().and_then(|cloud| match self.url {
            Some(_) => Some(format!("in remote.rehearsal_url: {}", cloud.problem()?)),
            None => Some("remote.url is missing: it is required with remote.rehearsal_url".into()),
        });
        self.cloud().map_or(missing, |cloud| cloud.problem()).map(str::to_owned).or(rehearsal)
    }

    /// The most memory that downloads and uploads take.
    pub(crate) fn memory_bytes_max(&self) -> u64 {
        let uploads = u64::from(self.uploads) * Self::OBJECT_BYTES_MAX;
        self.url.as_ref().map_or(0, |_| self.cache.0 + uploads)
    }
}

impl Value for Proxy {
    const TYPE: &'static str = "URL";
    const HINT: Option<&'static str> = Some("http://HOST:PORT or https://USER:PASSWORD@HOST:PORT");
    const IS_SENSITIVE: bool = true;

    fn read(text: &str) -> Option<Self> {
        Self::parse(text)
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

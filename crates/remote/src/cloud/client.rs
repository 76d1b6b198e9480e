//! Builds the library's client, and builds it again when the credentials change. These calls block.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, RetryConfig};

use super::config::{Address, CloudConfig, Provider};
use super::credentials::Credentials;
use super::http::Connector;

/// How often the credentials are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// The age from which a temporary file cannot belong to a running upload.
const UPLOAD_AGE_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct Client {
    config: CloudConfig,
    current: Option<(Credentials, Arc<dyn ObjectStore>)>,
    read_at: Instant,
}

impl Client {
    pub(super) fn new(config: CloudConfig) -> Self {
        Self { config, current: None, read_at: Instant::now() }
    }

    /// Returns the library's client, and its path for the object or folder `name`.
    pub(super) fn open(&mut self, name: &str) -> Result<(Arc<dyn ObjectStore>, Path), String> {
        let (provider, bucket, prefix) = match self.config.address()? {
            Address::Directory(root) => return Ok((directory(root)?, Path::from(name))),
            Address::Cloud { provider, bucket, prefix } => (provider, bucket, prefix),
        };
        let credentials = match &self.current {
            Some((credentials, _)) if self.read_at.elapsed() < RELOAD_INTERVAL => {
                credentials.clone()
            }
            _ => Credentials::read(&self.config, provider)
                .inspect(|_| self.read_at = Instant::now())?,
        };
        let store = match self.current.take() {
            Some((known, store)) if known == credentials => store,
            _ => build(&self.config, provider, bucket, credentials.clone())
                .map_err(|err| err.to_string())?,
        };
        self.current = Some((credentials, Arc::clone(&store)));
        Ok((store, Path::from(format!("{prefix}/{name}"))))
    }

    /// In a directory, a killed broker leaves the file `NAME#1`, which the library never lists. A file
    /// that cannot be removed now is tried again with the next listing.
    pub(super) fn remove_unfinished_uploads(&self, folder: &str) {
        let Ok(Address::Directory(root)) = self.config.address() else { return };
        for entry in std::fs::read_dir(root.join(folder)).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let id = name
                .to_str()
                .and_then(|name| tidelog_state::archive::ObjectId::parse(name.split_once('#')?.0));
            let age = id.and_then(|_| entry.metadata().ok()?.modified().ok()?.elapsed().ok());
            if age > Some(UPLOAD_AGE_MAX) {
                _ = std::fs::remove_file(entry.path());
            }
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.config.url)
    }
}

/// Never creates the directory: if a mount is missing, that would put the objects on the local disk.
fn directory(root: &std::path::Path) -> Result<Arc<dyn ObjectStore>, String> {
    if !root.is_dir() {
        return Err(format!("the directory {} does not exist: create or mount it", root.display()));
    }
    let store = LocalFileSystem::new_with_prefix(root).map_err(|err| err.to_string())?;
    Ok(Arc::new(store.with_fsync(true).with_automatic_cleanup(true)))
}

fn build(
    config: &CloudConfig,
    provider: Provider,
    bucket: &str,
    credentials: Credentials,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    // The callers retry too, and report the cause meanwhile.
    let retry = RetryConfig {
        max_retries: 3,
        retry_timeout: Duration::from_secs(5),
        ..RetryConfig::default()
    };
    let http = Connector::new(config.ca.clone());
    let endpoint = config.endpoint.clone().into_iter();
    Ok(match provider {
        Provider::S3 => {
            let builder = endpoint.fold(s3(credentials), |builder, url| {
                builder.with_config(AmazonS3ConfigKey::S3Endpoint, url)
            });
            let builder = config.region.iter().fold(builder, AmazonS3Builder::with_region);
            // Not every S3 server implements bulk deletes.
            Arc::new(
                builder
                    .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
                    .with_bucket_name(bucket)
                    .with_retry(retry)
                    .with_http_connector(http)
                    .build()?,
            )
        }
        Provider::Azure => {
            let builder = endpoint.fold(azure(credentials), MicrosoftAzureBuilder::with_endpoint);
            Arc::new(
                builder
                    .with_container_name(bucket)
                    .with_retry(retry)
                    .with_http_connector(http)
                    .build()?,
            )
        }
        Provider::Gcs => {
            let builder =
                endpoint.fold(gcs(credentials), |builder, url| builder.with_base_url(&url));
            Arc::new(
                builder
                    .with_bucket_name(bucket)
                    .with_retry(retry)
                    .with_http_connector(http)
                    .build()?,
            )
        }
    })
}

fn s3(credentials: Credentials) -> AmazonS3Builder {
    let Credentials::S3 { id, secret, token } = credentials else {
        return AmazonS3Builder::from_env();
    };
    let builder = AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(secret);
    token.into_iter().fold(builder, AmazonS3Builder::with_token)
}

fn azure(credentials: Credentials) -> MicrosoftAzureBuilder {
    match credentials {
        Credentials::AzureKey { account, key } => {
            MicrosoftAzureBuilder::new().with_account(account).with_access_key(key)
        }
        Credentials::AzureSas { account, token } => MicrosoftAzureBuilder::new()
            .with_account(account)
            .with_config(AzureConfigKey::SasKey, token),
        _ => MicrosoftAzureBuilder::from_env(),
    }
}

fn gcs(credentials: Credentials) -> GoogleCloudStorageBuilder {
    match credentials {
        Credentials::ServiceAccount(key) => {
            GoogleCloudStorageBuilder::new().with_service_account_key(key)
        }
        _ => GoogleCloudStorageBuilder::from_env(),
    }
}

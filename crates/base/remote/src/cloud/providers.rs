//! Configures the library's client for each cloud.
//!
//! A builder takes one connector for all its requests. So each client is built twice: the first
//! supplies only its source of credentials, which keeps the [`IdentityConnector`].

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{Result, RetryConfig};

use super::backend::Backend;
use super::config::{CloudConfig, NEEDS_HOST_NAME, is_region, is_server, virtual_host};
use super::connectors::{IdentityConnector, StoreConnector, UploadChecksum};
use super::credentials::Credentials;
use super::errors::failure;

pub(super) fn s3(config: &CloudConfig, bucket: &str, credentials: Credentials) -> Result<Backend> {
    let builder = locate_s3(s3_builder(credentials), config, bucket)?;
    let builder = config.kms_key.iter().fold(builder, AmazonS3Builder::with_sse_kms_encryption);
    let builder = builder
        // Not every S3 server implements bulk deletes.
        .with_disable_bulk_delete(true)
        // The signature needs this hash anyway.
        .with_checksum_algorithm(Checksum::SHA256)
        .with_bucket_name(bucket)
        .with_retry(retry());
    let identity = builder.clone().with_http_connector(IdentityConnector::new(config)).build()?;
    builder
        .with_credentials(Arc::clone(identity.credentials()))
        .with_http_connector(StoreConnector::new(config, UploadChecksum::Library))
        .build()
        .map(Backend::cloud)
}

pub(super) fn azure(
    config: &CloudConfig,
    bucket: &str,
    credentials: Credentials,
) -> Result<Backend> {
    let builder = azure_builder(credentials).with_container_name(bucket).with_retry(retry());
    let builder =
        config.endpoint.iter().cloned().fold(builder, MicrosoftAzureBuilder::with_endpoint);
    let identity = builder.clone().with_http_connector(IdentityConnector::new(config)).build()?;
    let checksum = UploadChecksum::SignedMd5 {
        account: builder.get_config_value(&AzureConfigKey::AccountName).unwrap_or_default(),
        credentials: Arc::clone(identity.credentials()),
    };
    builder
        .with_credentials(Arc::clone(identity.credentials()))
        .with_http_connector(StoreConnector::new(config, checksum))
        .build()
        .map(Backend::cloud)
}

pub(super) fn gcs(config: &CloudConfig, bucket: &str, credentials: Credentials) -> Result<Backend> {
    let builder = gcs_builder(credentials)
        // A bulk delete goes to the JSON API, whose responses `responses` does not accept.
        .with_disable_bulk_delete(true)
        .with_bucket_name(bucket)
        .with_retry(retry());
    let builder = config.endpoint.iter().fold(builder, |builder, url| builder.with_base_url(url));
    let identity = builder.clone().with_http_connector(IdentityConnector::new(config)).build()?;
    builder
        .with_credentials(Arc::clone(identity.credentials()))
        .with_http_connector(StoreConnector::new(config, UploadChecksum::Md5))
        .build()
        .map(Backend::cloud)
}

/// The callers retry too, and report the cause meanwhile.
fn retry() -> RetryConfig {
    RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(5), ..RetryConfig::default() }
}

/// Sets the region and the endpoint. The library panics on values that don't fit in a URL.
fn locate_s3(
    mut builder: AmazonS3Builder,
    config: &CloudConfig,
    bucket: &str,
) -> Result<AmazonS3Builder> {
    let inherits = matches!(config.credentials.as_deref(), Some("environment" | "instance"));
    let inherited = |names: [&str; 2]| names.into_iter().find_map(variable).filter(|_| inherits);
    let region = config.region.clone().or_else(|| inherited(["AWS_REGION", "AWS_DEFAULT_REGION"]));
    if let Some(region) = region {
        if !is_region(&region) {
            return Err(failure("remote.region or AWS_REGION is not the name of a region"));
        }
        builder = builder.with_region(region);
    }
    let endpoint = config
        .endpoint
        .clone()
        .or_else(|| inherited(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]))
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    if let Some(mut endpoint) = endpoint {
        if !is_server(&endpoint) {
            return Err(failure(
                "AWS_ENDPOINT_URL must start with http:// or https://, and have no credentials \
                 and no query",
            ));
        }
        if config.virtual_host {
            endpoint = virtual_host(&endpoint, bucket).ok_or_else(|| failure(NEEDS_HOST_NAME))?;
        }
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    Ok(if config.virtual_host { builder.with_virtual_hosted_style_request(true) } else { builder })
}

fn s3_builder(credentials: Credentials) -> AmazonS3Builder {
    use AmazonS3ConfigKey::{AccessKeyId, SecretAccessKey, Token};
    let builder = AmazonS3Builder::new();
    let Credentials::S3 { id, secret, token } = credentials else {
        return settings_except("AWS_", &[AccessKeyId, SecretAccessKey, Token])
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(key, value));
    };
    let builder = builder.with_access_key_id(id).with_secret_access_key(secret);
    token.into_iter().fold(builder, AmazonS3Builder::with_token)
}

fn azure_builder(credentials: Credentials) -> MicrosoftAzureBuilder {
    use AzureConfigKey::{AccessKey, MsiEndpoint, SasKey, Token, UseEmulator};
    let builder = MicrosoftAzureBuilder::new();
    match credentials {
        Credentials::AzureKey { account, key } => {
            builder.with_account(account).with_access_key(key)
        }
        Credentials::AzureSas { account, token } => {
            builder.with_account(account).with_config(SasKey, token)
        }
        _ => settings_except("AZURE_", &[AccessKey, SasKey, Token, UseEmulator])
            .into_iter()
            .chain(variable("IDENTITY_ENDPOINT").map(|url| (MsiEndpoint, url)))
            .fold(builder, |builder, (key, value)| builder.with_config(key, value)),
    }
}

fn gcs_builder(credentials: Credentials) -> GoogleCloudStorageBuilder {
    use GoogleConfigKey::{ApplicationCredentials, BearerToken, ServiceAccount, ServiceAccountKey};
    let builder = GoogleCloudStorageBuilder::new();
    if let Credentials::ServiceAccount(key) = credentials {
        return builder.with_service_account_key(key);
    }
    let static_keys = [ApplicationCredentials, BearerToken, ServiceAccount, ServiceAccountKey];
    settings_except("GOOGLE_", &static_keys)
        .into_iter()
        .fold(builder, |builder, (key, value)| builder.with_config(key, value))
}

/// The library's settings in the environment, for `instance`. The library would prefer a leftover
/// static key to the machine's identity.
fn settings_except<K: FromStr + PartialEq>(prefix: &str, static_keys: &[K]) -> Vec<(K, String)> {
    std::env::vars_os()
        .filter_map(|(name, _)| {
            let name = name.to_str().filter(|name| name.starts_with(prefix))?;
            Some((name.to_ascii_lowercase().parse::<K>().ok()?, variable(name)?))
        })
        .filter(|(key, _)| !static_keys.contains(key))
        .collect()
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
}

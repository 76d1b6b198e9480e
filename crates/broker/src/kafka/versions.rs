//! `ApiVersions`: the first request of every client.

use tidelog_kafka::messages::ApiVersionsResponse;
use tidelog_kafka::messages::api_versions::ApiVersion;
use tidelog_kafka::{ApiKey, code};

pub(super) fn supported() -> ApiVersionsResponse {
    ApiVersionsResponse {
        api_keys: ApiKey::ALL.iter().map(describe).collect(),
        ..Default::default()
    }
}

/// The response to an `ApiVersions` request whose version is too new for this broker. The response
/// is encoded in version 0, and tells the client which version to retry with (KIP-511).
pub(super) fn unsupported() -> ApiVersionsResponse {
    let api_keys = vec![describe(&ApiKey::ApiVersions)];
    ApiVersionsResponse { error_code: code::UNSUPPORTED_VERSION, api_keys, ..Default::default() }
}

fn describe(api: &ApiKey) -> ApiVersion {
    let (min_version, max_version) = api.advertised_versions().into_inner();
    ApiVersion { api_key: api.number(), min_version, max_version }
}

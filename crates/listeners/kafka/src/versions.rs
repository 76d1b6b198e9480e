//! `ApiVersions`: the first request of every client.

use tidelog_kafka_wire::messages::api_versions::{ApiVersion, FinalizedFeature, SupportedFeature};
use tidelog_kafka_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};
use tidelog_kafka_wire::{ApiKey, code};
use tidelog_listener::Core;
use tidelog_types::BrokerId;

/// Makes clients that know it use the transaction protocol V2 (KIP-890).
const TRANSACTION_VERSION: (&str, i16) = ("transaction.version", 2);

/// The release of Kafka that Tidelog reports, because it serves that release's API versions. Admin
/// tools hide the features that they think a broker is too old for.
pub(crate) const COMPATIBLE_RELEASE: &str = "3.9-IV0";

/// The same release, as the feature level that newer tools read.
const METADATA_VERSION: (&str, i16) = ("metadata.version", 21);

const FEATURES: [(&str, i16); 2] = [METADATA_VERSION, TRANSACTION_VERSION];

pub(crate) fn supported() -> ApiVersionsResponse {
    let supported = |(name, level): (&str, i16)| SupportedFeature {
        name: name.to_owned(),
        min_version: 1,
        max_version: level,
    };
    let finalized = |(name, level): (&str, i16)| FinalizedFeature {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
    };
    ApiVersionsResponse {
        api_keys: ApiKey::ALL.iter().map(describe).collect(),
        supported_features: FEATURES.map(supported).into(),
        finalized_features_epoch: 1,
        finalized_features: FEATURES.map(finalized).into(),
        ..Default::default()
    }
}

/// Responds to a client, which may name the cluster and the broker that it meant to reach (KIP-1242).
pub(crate) fn check_address(core: &Core, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let error_code = match (&request.cluster_id, u32::try_from(request.node_id)) {
        (None, _) if request.node_id == -1 => return supported(),
        (None, _) | (_, Err(_)) => code::INVALID_REQUEST,
        (Some(cluster), Ok(broker))
            if core.check_cluster_id(cluster.as_bytes()).is_ok()
                && BrokerId(broker) == core.broker_id() =>
        {
            return supported();
        }
        _ => code::REBOOTSTRAP_REQUIRED,
    };
    ApiVersionsResponse { error_code, ..Default::default() }
}

/// The response to an `ApiVersions` request whose version is too new for this broker. The response
/// is encoded in version 0, and tells the client which version to retry with (KIP-511).
pub(crate) fn unsupported() -> ApiVersionsResponse {
    let api_keys = vec![describe(&ApiKey::ApiVersions)];
    ApiVersionsResponse { error_code: code::UNSUPPORTED_VERSION, api_keys, ..Default::default() }
}

fn describe(api: &ApiKey) -> ApiVersion {
    let (min_version, max_version) = api.advertised_versions().into_inner();
    ApiVersion { api_key: api.number(), min_version, max_version }
}

//! `ApiVersions`, versions 0 to 5.

use crate::decoder::Decoder;
use crate::encoder::Encoder;
use crate::schema::structs;
use crate::wire::{Struct, Wire};
use crate::{AnyRequest, ApiKey, Call, DecodeError, Message, Request};

/// A request that names no cluster and no broker. Programs construct this struct, so the fields of
/// version 5 (KIP-1242) are in `AddressedApiVersionsRequest` instead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiVersionsRequest {
    pub client_software_name: String,
    pub client_software_version: String,
}

structs! {
    #[doc(hidden)]
    #[non_exhaustive]
    AddressedApiVersionsRequest {
        client_software_name: String [3..],
        client_software_version: String [3..],
        cluster_id: Option<String> [5..],
        node_id: i32 [5..] = -1,
    }
    ApiVersionsResponse {
        error_code: i16,
        api_keys: Vec<ApiVersion>,
        throttle_time_ms: i32 [1..],
        supported_features: Vec<SupportedFeature> [3..] tag 0,
        finalized_features_epoch: i64 [3..] tag 1,
        finalized_features: Vec<FinalizedFeature> [3..] tag 2,
    }
    SupportedFeature {
        name: String,
        min_version: i16,
        max_version: i16,
    }
    FinalizedFeature {
        name: String,
        max_version_level: i16,
        min_version_level: i16,
    }
    ApiVersion {
        api_key: i16,
        min_version: i16,
        max_version: i16,
    }
}

impl Struct for ApiVersionsRequest {}

impl Wire for ApiVersionsRequest {
    fn read(from: &mut Decoder) -> Result<Self, DecodeError> {
        AddressedApiVersionsRequest::read(from).map(Self::from)
    }

    fn write(&self, to: &mut Encoder) {
        let Self { client_software_name, client_software_version } = self.clone();
        let unaddressed = AddressedApiVersionsRequest::default();
        AddressedApiVersionsRequest {
            client_software_name,
            client_software_version,
            ..unaddressed
        }
        .write(to);
    }
}

#[cfg(test)]
impl crate::sample::Sample for ApiVersionsRequest {
    fn sample(next: &mut u8) -> Self {
        AddressedApiVersionsRequest::sample(next).into()
    }
}

impl From<AddressedApiVersionsRequest> for ApiVersionsRequest {
    fn from(request: AddressedApiVersionsRequest) -> Self {
        let AddressedApiVersionsRequest { client_software_name, client_software_version, .. } =
            request;
        Self { client_software_name, client_software_version }
    }
}

impl Message for AddressedApiVersionsRequest {
    const API: ApiKey = ApiKey::ApiVersions;
}

impl Call for AddressedApiVersionsRequest {
    type Response = ApiVersionsResponse;
}

/// Chooses the variant of a decoded request.
pub(crate) fn classify(request: AddressedApiVersionsRequest) -> AnyRequest {
    match (&request.cluster_id, request.node_id) {
        (None, -1) => AnyRequest::Original(Request::ApiVersions(request.into())),
        _ => AnyRequest::AddressedApiVersions(request),
    }
}

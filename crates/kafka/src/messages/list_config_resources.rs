//! `ListConfigResources`, versions 0 to 1. Version 0 lists only client metrics.

use crate::schema::structs;

structs! {
    #[non_exhaustive]
    ListConfigResourcesRequest {
        resource_types: Vec<i8> [1..],
    }
    #[non_exhaustive]
    ListConfigResourcesResponse {
        throttle_time_ms: i32,
        error_code: i16,
        config_resources: Vec<ConfigResource>,
    }
    #[non_exhaustive]
    ConfigResource {
        resource_name: String,
        resource_type: i8 [1..] = 16,
    }
}

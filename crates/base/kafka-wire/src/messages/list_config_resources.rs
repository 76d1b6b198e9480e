//! `ListConfigResources`, versions 0 to 1. Version 0 lists only client metrics.

use crate::schema::structs;

structs! {
    ListConfigResourcesRequest {
        resource_types: Vec<i8> [1..],
    }
    ListConfigResourcesResponse {
        throttle_time_ms: i32,
        error_code: i16,
        config_resources: Vec<ConfigResource>,
    }
    ConfigResource {
        resource_name: String,
        resource_type: i8 [1..] = 16,
    }
}

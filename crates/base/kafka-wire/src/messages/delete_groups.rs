//! `DeleteGroups`, versions 0 to 2.

use crate::schema::structs;

structs! {
    DeleteGroupsRequest {
        groups_names: Vec<String>,
    }
    DeleteGroupsResponse {
        throttle_time_ms: i32,
        results: Vec<DeletableGroupResult>,
    }
    DeletableGroupResult {
        group_id: String,
        error_code: i16,
    }
}

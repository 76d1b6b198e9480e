//! `AlterClientQuotas`, versions 0 to 1.

use super::describe_client_quotas::EntityData;
use crate::Float;
use crate::schema::structs;

structs! {
    AlterClientQuotasRequest {
        entries: Vec<EntryData>,
        validate_only: bool,
    }
    EntryData {
        entity: Vec<EntityData>,
        ops: Vec<OpData>,
    }
    OpData {
        key: String,
        value: Float,
        remove: bool,
    }

    AlterClientQuotasResponse {
        throttle_time_ms: i32,
        entries: Vec<EntryResult>,
    }
    EntryResult {
        error_code: i16,
        error_message: Option<String>,
        entity: Vec<EntityData>,
    }
}

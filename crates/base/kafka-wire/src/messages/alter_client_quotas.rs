//! `AlterClientQuotas`, versions 0 to 1.

use tidelog_kafka_wire::messages::describe_client_quotas::EntityData;
use tidelog_kafka_wire::Float;
use tidelog_kafka_wire::schema::structs;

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

//! `ListTransactions`, versions 0 to 2.

use crate::schema::structs;

structs! {
    ListTransactionsRequest {
        state_filters: Vec<String>,
        producer_id_filters: Vec<i64>,
        duration_filter: i64 [1..] = -1,
        transactional_id_pattern: Option<String> [2..],
    }
    ListTransactionsResponse {
        throttle_time_ms: i32,
        error_code: i16,
        unknown_state_filters: Vec<String>,
        transaction_states: Vec<ListedTransaction>,
    }
    ListedTransaction {
        transactional_id: String,
        producer_id: i64,
        transaction_state: String,
    }
}

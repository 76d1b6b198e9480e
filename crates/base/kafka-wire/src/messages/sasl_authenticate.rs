//! `SaslAuthenticate`, versions 0 to 2.

use bytes::Bytes;

use crate::schema::structs;

structs! {
    SaslAuthenticateRequest {
        auth_bytes: Bytes,
    }
    SaslAuthenticateResponse {
        error_code: i16,
        error_message: Option<String>,
        auth_bytes: Bytes,
        session_lifetime_ms: i64 [1..],
    }
}

//! `SaslHandshake`, versions 0 to 1.

use crate::schema::structs;

structs! {
    SaslHandshakeRequest {
        mechanism: String,
    }
    SaslHandshakeResponse {
        error_code: i16,
        mechanisms: Vec<String>,
    }
}

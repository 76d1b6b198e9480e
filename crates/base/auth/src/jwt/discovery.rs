//! The document in which a provider names the address of its keys (OpenID Connect Discovery 1.0).

use serde::Deserialize;

use crate::Rejected;

/// The most characters that an error quotes from a document.
const QUOTE_CHARS_MAX: usize = 200;

/// The longest address of a key set.
const ADDRESS_BYTES_MAX: usize = 2048;

#[derive(Deserialize)]
struct Document {
    issuer: String,
    jwks_uri: String,
}

/// The address of an issuer's document (section 4.1).
#[must_use]
pub fn address(issuer: &str) -> String {
    format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
}

/// Whether `json` is a discovery document, of any issuer.
#[must_use]
pub fn is_document(json: &[u8]) -> bool {
    serde_json::from_slice::<Document>(json).is_ok()
}

/// Returns the HTTPS address of the keys.
///
/// # Errors
/// If the document is malformed, belongs to another issuer (section 4.3), or names another kind of
/// address.
pub fn keys_address(json: &[u8], issuer: &str) -> Result<String, Rejected> {
    let Document { issuer: named, jwks_uri } = serde_json::from_slice(json).map_err(|_| {
        Rejected::new("it is not a discovery document: expected JSON with issuer and jwks_uri")
    })?;
    if named != issuer {
        let named = quote(&named);
        return Err(Rejected(format!(
            "the discovery document names the issuer {named}, but {issuer:?} is configured: they \
             must be identical"
        )));
    }
    let is_plain =
        jwks_uri.len() <= ADDRESS_BYTES_MAX && jwks_uri.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_plain || !jwks_uri.starts_with("https://") {
        return Err(Rejected(format!("its jwks_uri {} is not an https address", quote(&jwks_uri))));
    }
    Ok(jwks_uri)
}

fn quote(text: &str) -> String {
    format!("{:?}", String::from_iter(text.chars().take(QUOTE_CHARS_MAX)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(issuer: &str, keys: &str) -> Result<String, Rejected> {
        let document = json!({"issuer": issuer, "jwks_uri": keys, "other": []});
        keys_address(document.to_string().as_bytes(), "https://a.test/")
    }

    #[test]
    fn the_document_is_below_the_issuers_path() {
        for issuer in ["https://a.test/shop", "https://a.test/shop/"] {
            assert_eq!(address(issuer), "https://a.test/shop/.well-known/openid-configuration");
        }
    }

    #[test]
    fn only_the_same_issuer_and_an_https_address_are_accepted() {
        assert_eq!(read("https://a.test/", "https://b.test/k").unwrap(), "https://b.test/k");
        for (result, expected) in [
            (read("https://a.test", "https://a.test/k"), r#"names the issuer "https://a.test","#),
            (read("https://a.test/", "http://a.test/k"), "not an https address"),
            (read("https://a.test/", "keys.json"), "not an https address"),
            (read("https://a.test/", "https://a.test/\n"), "not an https address"),
            (keys_address(br#"{"keys": []}"#, "i"), "not a discovery document"),
        ] {
            let message = result.unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}

//! Verifies signed JSON Web Tokens (RFC 7519), following RFC 8725.
//!
//! A token needs an asymmetric signature by a configured key, the configured issuer and audience,
//! and an expiry. Keys and key addresses in the token's header are ignored.

pub mod discovery;
mod keys;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::{Map, Value};
use tidelog_types::Timestamp;

pub use self::keys::KeySet;
use crate::Rejected;

/// How far the provider's clock may differ from the broker's.
const CLOCK_SKEW_MS: i64 = 30_000;

const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];

/// Whether `text` has the form of a JWT. Its header is a JSON object, so it starts with `ey`.
#[must_use]
pub fn is_jwt(text: &str) -> bool {
    text.starts_with("eyJ") && text.matches('.').count() == 2
}

/// A parsed token whose signature is not verified yet.
#[derive(derive_more::Debug)]
#[debug("Jwt {{ .. }}")]
pub struct Jwt<'a> {
    header: Header,
    /// The header and the payload, as they were signed.
    signed: &'a str,
    payload: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
    typ: Option<Value>,
}

impl<'a> Jwt<'a> {
    /// Parses a token.
    ///
    /// # Errors
    /// If it is malformed, unsigned or signed with a shared secret.
    pub fn parse(text: &'a str) -> Result<Self, Rejected> {
        let (signed, signature) = text.rsplit_once('.').ok_or_else(malformed)?;
        let (header, payload) = signed.split_once('.').ok_or_else(malformed)?;
        let header: Header = decode_json(header)?;
        if !ALGORITHMS.contains(&header.alg.as_str()) {
            let allowed = ALGORITHMS.join(", ");
            return Err(Rejected::new(format!("the JWT must be signed with one of {allowed}")));
        }
        if header.crit.is_some() {
            return Err(Rejected::new("the JWT has critical extensions, which are not supported"));
        }
        Ok(Self { header, signed, payload, signature: decode(signature).ok_or_else(malformed)? })
    }

    /// Whether the header says that this is an access token (RFC 9068, section 2.1). An ID token
    /// for the same audience does not.
    #[must_use]
    pub fn is_access_token(&self) -> bool {
        let given = self.header.typ.as_ref().and_then(Value::as_str).unwrap_or_default();
        ["at+jwt", "application/at+jwt"].iter().any(|name| name.eq_ignore_ascii_case(given))
    }

    /// Whether `keys` has the key that the token names.
    #[must_use]
    pub fn has_key_in(&self, keys: &KeySet) -> bool {
        keys.with_id(self.header.kid.as_deref()).next().is_some()
    }

    /// Verifies the signature, the issuer, the audience and the times.
    ///
    /// # Errors
    /// Names the check that failed.
    pub fn verify(
        &self,
        keys: &KeySet,
        issuer: &str,
        audience: &str,
        now: Timestamp,
    ) -> Result<Claims, Rejected> {
        if !self.has_key_in(keys) {
            return Err(Rejected::new(
                "the JWT names a key that the OIDC provider does not publish",
            ));
        }
        let mut candidates = keys.with_id(self.header.kid.as_deref());
        if !candidates.any(|key| key.has_signed(&self.header.alg, self.signed, &self.signature)) {
            return Err(Rejected::new("the JWT's signature is invalid"));
        }
        let claims = Claims(decode_json(self.payload)?);
        let problem = if claims.text("iss") != Some(issuer) {
            format!("the JWT's issuer is not {issuer}")
        } else if !claims.texts("aud").any(|it| it == audience) {
            format!("the JWT's audience does not include {audience}")
        } else if claims.time("exp").is_none() {
            "the JWT has no expiry".to_owned()
        } else if claims.valid_until() <= now {
            "the JWT has expired".to_owned()
        } else if claims.time("nbf").is_some_and(|from| from.saturating_sub(CLOCK_SKEW_MS) > now.0)
        {
            "the JWT is not valid yet".to_owned()
        } else {
            return Ok(claims);
        };
        Err(Rejected(problem))
    }
}

/// The claims of a verified token.
#[derive(Clone, Debug)]
pub struct Claims(Map<String, Value>);

impl Claims {
    /// When the token stops being accepted. The expiry is exact, with no allowance for clock skew:
    /// clients renew their tokens well before it.
    #[must_use]
    pub fn valid_until(&self) -> Timestamp {
        Timestamp(self.time("exp").unwrap_or_default())
    }

    /// A claim whose value is a string.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    /// A claim whose value is a string or a list of strings.
    pub fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        let values = match self.get(name) {
            Some(Value::Array(values)) => values.as_slice(),
            one => one.map(std::slice::from_ref).unwrap_or_default(),
        };
        values.iter().filter_map(Value::as_str)
    }

    /// Whether the provider has left a claim out of the token, and holds it elsewhere. OpenID Connect
    /// Core, section 5.6.2, lists such claims in `_claim_names`. Entra ID also sets `hasgroups`.
    #[must_use]
    pub fn is_held_elsewhere(&self, name: &str) -> bool {
        let is_listed =
            |name| self.0.get("_claim_names").is_some_and(|all| all.get(name).is_some());
        let has_groups = self.0.get("hasgroups").is_some_and(|flag| flag == true || flag == "true");
        is_listed(name)
            || name.split_once('.').is_some_and(|(first, _)| is_listed(first))
            || (name == "groups" && has_groups)
    }

    /// Looks up a claim by its name, or else by a path with dots, such as `realm_access.roles`.
    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).or_else(|| {
            let mut path = name.split('.');
            let first = self.0.get(path.next()?)?;
            path.try_fold(first, |value, name| value.get(name))
        })
    }

    fn time(&self, name: &str) -> Option<i64> {
        Some((self.get(name)?.as_f64()? * 1000.0) as i64)
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn decode_json<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, Rejected> {
    serde_json::from_slice(&decode(text).ok_or_else(malformed)?).map_err(|_| malformed())
}

fn malformed() -> Rejected {
    Rejected::new("the JWT is malformed")
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;

    fn verify(header: Value, claims: Value, seed: u8) -> Result<Claims, String> {
        let pair = |seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let x = URL_SAFE_NO_PAD.encode(pair(1).public_key());
        let keys = json!({"keys": [
            {"kty": "oct", "kid": "shared", "k": "c2VjcmV0"},
            {"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x},
        ]});
        let keys = KeySet::parse(keys.to_string().as_bytes()).unwrap();
        let signed = [header, claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
        let token =
            format!("{signed}.{}", URL_SAFE_NO_PAD.encode(pair(seed).sign(signed.as_bytes())));
        assert!(is_jwt(&token));
        let verified =
            Jwt::parse(&token).and_then(|it| it.verify(&keys, "i", "a", Timestamp(100_000)));
        verified.map_err(|err| err.to_string())
    }

    fn claims() -> Value {
        json!({"iss": "i", "aud": ["x", "a"], "exp": 101, "nbf": 110, "realm": {"roles": ["r", 1]}})
    }

    #[test]
    fn a_valid_token_yields_its_claims() {
        let claims = verify(json!({"alg": "EdDSA", "kid": "k"}), claims(), 1).unwrap();
        assert_eq!(claims.valid_until(), Timestamp(101_000));
        assert_eq!(claims.texts("realm.roles").collect::<Vec<_>>(), ["r"]);
    }

    #[test]
    fn a_forged_token_is_rejected() {
        for (header, seed, expected) in [
            (json!({"alg": "EdDSA"}), 2, "signature is invalid"),
            (json!({"alg": "ES256"}), 1, "signature is invalid"),
            (json!({"alg": "none"}), 1, "must be signed with"),
            (json!({"alg": "HS256", "kid": "shared"}), 1, "must be signed with"),
            (json!({"alg": "EdDSA", "kid": "shared"}), 1, "does not publish"),
            (json!({"alg": "EdDSA", "crit": ["b64"]}), 1, "critical extensions"),
        ] {
            let message = verify(header, claims(), seed).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn a_token_for_another_service_or_time_is_rejected() {
        for (name, value, expected) in [
            ("iss", json!("j"), "issuer is not i"),
            ("aud", json!("x"), "audience does not include a"),
            ("exp", Value::Null, "no expiry"),
            ("exp", json!(100), "has expired"),
            ("nbf", json!(131), "not valid yet"),
        ] {
            let mut claims = claims();
            claims[name] = value;
            let message = verify(json!({"alg": "EdDSA"}), claims, 1).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}

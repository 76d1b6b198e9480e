//! Credentials, which any client can send before it is authenticated, and the keys of an OIDC
//! provider.

use tidelog_auth::jwt::{Jwt, KeySet, discovery};
use tidelog_auth::token::ApiToken;
use tidelog_auth::{Credentials, scram};
use tidelog_types::Timestamp;
use tidelog_types::user::ScramMechanism;

use super::verdict;
use crate::engine::Target;

const KEYS: &str = r#"{"keys":[{"kty":"RSA","kid":"r","n":"AAEC","e":"AQAB"},
    {"kty":"EC","crv":"P-256","use":"sig","alg":"ES256","x":"AQ","y":"Ag"}]}"#;

const DISCOVERY: &str = r#"{"issuer":"i","jwks_uri":"https://h/keys"}"#;

/// A JWT with the header `{"alg":"ES256"}`.
const JWT: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJpIn0.AQID";

pub(super) const CREDENTIALS: Target = Target {
    name: "credentials",
    samples: || {
        let token = ApiToken::generate(|| 7);
        let last = format!("c=biws,r=abc{:032x},p=AQID", 7);
        let messages = ["Basic YTpi", "\0a\0b", "n,,\x01auth=Bearer t\x01\x01", "n,a=a,n=a,r=abc"];
        let all = messages.into_iter().chain([&last, token.expose_secret(), JWT, KEYS, DISCOVERY]);
        all.map(Vec::from).collect()
    },
    run: |input| {
        let (text, mechanism) = (String::from_utf8_lossy(input), ScramMechanism::Sha256);
        let first = scram::ClientFirst::parse(b"n,,n=a,r=abc").expect("the message is valid");
        let challenge = first.challenge(scram::decoy(mechanism, "seed", "a", &[]), 7);
        let verify = |token: &str, keys: &[u8]| {
            let claims =
                Jwt::parse(token)?.verify(&KeySet::parse(keys)?, "i", "a", Timestamp(0))?;
            panic!("a token without a valid signature was accepted: {claims:?}")
        };
        if let Ok(address) = discovery::keys_address(input, "i") {
            assert!(!address.starts_with("http:"), "the keys would be downloaded without TLS");
        }
        let results = [
            Credentials::from_header(input).map(drop),
            Credentials::from_plain(input).map(drop),
            Credentials::from_oauthbearer(input).map(drop),
            scram::ClientFirst::parse(input).map(drop),
            challenge.verify(input).map(|last| assert_eq!(last, None, "a decoy has no password")),
            verify(&text, KEYS.as_bytes()),
            verify(JWT, input),
        ];
        let verdicts = results.map(|result| verdict(result, |()| "ok".into()));
        format!("{} {}", verdicts.join(", "), ApiToken::parse(&text).is_some())
    },
    fix_up: None,
    allocates: (64 * 1024, 512),
};

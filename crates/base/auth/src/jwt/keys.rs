//! A provider's public keys, from a JSON Web Key Set (RFC 7517).

use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde_json::Value;

use super::decode;
use crate::Rejected;

/// The keys that may sign tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the provider names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl KeySet {
    /// Parses a key set. Skips symmetric keys, encryption keys and keys of unknown types.
    ///
    /// # Errors
    /// If the document is malformed or has no usable key.
    pub fn parse(json: &[u8]) -> Result<Self, Rejected> {
        let keys = Self::parse_published(json)?;
        keys.check().map(|()| keys)
    }

    /// Like [`KeySet::parse`], but the set may have no usable key. It then accepts no token.
    ///
    /// # Errors
    /// If the document is malformed.
    pub fn parse_published(json: &[u8]) -> Result<Self, Rejected> {
        let document: Document = serde_json::from_slice(json).map_err(|_| {
            Rejected::new(r#"it is not a JSON Web Key Set: expected {"keys": [...]}"#)
        })?;
        Ok(Self(document.keys.iter().filter_map(Key::parse).collect()))
    }

    /// Checks that the set has a key.
    ///
    /// # Errors
    /// If it has none.
    pub fn check(&self) -> Result<(), Rejected> {
        if self.0.is_empty() {
            return Err(Rejected::new("it has no RSA, P-256, P-384 or Ed25519 signing key"));
        }
        Ok(())
    }

    /// The keys with this id, or all keys if the token names none.
    pub(super) fn with_id(&self, id: Option<&str>) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(move |key| id.is_none() || key.id.as_deref() == id)
    }
}

impl Key {
    fn parse(json: &Value) -> Option<Self> {
        let text = |name: &str| json.get(name)?.as_str();
        let bytes = |name: &str| decode(text(name)?);
        // Some providers add a leading zero to the modulus, which `ring` rejects.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect());
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let material = match (text("kty")?, text("crv")) {
            _ if text("use").is_some_and(|purpose| purpose != "sig") => return None,
            ("RSA", _) => Material::Rsa { n: number("n")?, e: number("e")? },
            ("EC", Some("P-256")) => Material::P256(point()?),
            ("EC", Some("P-384")) => Material::P384(point()?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes("x")?),
            _ => return None,
        };
        let (id, algorithm) = (text("kid").map(str::to_owned), text("alg").map(str::to_owned));
        Some(Self { id, algorithm, material })
    }

    /// Whether this key signed `message`. The algorithm comes from the token, so it must fit the
    /// key's type.
    pub(super) fn has_signed(&self, algorithm: &str, message: &str, signature: &[u8]) -> bool {
        let message = message.as_bytes();
        let verify = |scheme: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(scheme, key).verify(message, signature).is_ok()
        };
        match (&self.material, algorithm) {
            _ if self.algorithm.as_ref().is_some_and(|only| only != algorithm) => false,
            (Material::P256(key), "ES256") => verify(&signature::ECDSA_P256_SHA256_FIXED, key),
            (Material::P384(key), "ES384") => verify(&signature::ECDSA_P384_SHA384_FIXED, key),
            (Material::Ed25519(key), "EdDSA") => verify(&signature::ED25519, key),
            (Material::Rsa { n, e }, _) => {
                let scheme = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n, e }.verify(scheme, message, signature).is_ok()
            }
            _ => false,
        }
    }
}

//! Completes ECDSA private keys that lack their public key.
//!
//! RFC 5915 makes the public key optional, and Java leaves it out, but `ring` requires it. We take
//! it from the certificate. `ring` then checks that it belongs to the private key.
//!
//! ```text
//! PKCS #8: SEQUENCE { INTEGER 0, SEQUENCE { OID ecPublicKey, OID curve }, OCTET STRING { SEC 1 } }
//! SEC 1:   SEQUENCE { INTEGER 1, OCTET STRING scalar, [0] curve OPTIONAL, [1] public key OPTIONAL }
//! ```

use rustls::pki_types::alg_id::{ECDSA_P256, ECDSA_P384};
use rustls::pki_types::{AlgorithmIdentifier, PrivateKeyDer};

use crate::der::{self, FIELD_0, FIELD_1, INTEGER, OCTET_STRING, SEQUENCE};

/// The supported curves, each with the bytes of its scalars.
const CURVES: [(AlgorithmIdentifier, usize); 2] = [(ECDSA_P256, 32), (ECDSA_P384, 48)];

/// The bytes of the OID `ecPublicKey`, which precedes the curve in an algorithm identifier.
const KEY_TYPE_BYTES: usize = 9;

/// A P-256 or P-384 private key without its public key.
pub(crate) struct BareKey {
    algorithm: AlgorithmIdentifier,
    scalar: Vec<u8>,
}

impl BareKey {
    /// Returns `None` for any other key.
    pub(crate) fn parse(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let (sec1, outer_curve) = match der::sequence(key.secret_der())?[..] {
            [(INTEGER, _), (SEQUENCE, algorithm), (OCTET_STRING, sec1), ..] => {
                (sec1, algorithm.get(KEY_TYPE_BYTES..))
            }
            _ => (key.secret_der(), None),
        };
        let (scalar, curve) = match der::sequence(sec1)?[..] {
            [(INTEGER, [1]), (OCTET_STRING, scalar)] => (scalar, outer_curve?),
            [(INTEGER, [1]), (OCTET_STRING, scalar), (FIELD_0, curve)] => (scalar, curve),
            _ => return None,
        };
        let (algorithm, bytes) =
            CURVES.into_iter().find(|(id, _)| id[KEY_TYPE_BYTES..] == *curve)?;
        // Some libraries encode the scalar like an integer, with fewer or more leading zeros.
        let digits = &scalar[scalar.iter().position(|byte| *byte != 0)?..];
        let zeros = vec![0; bytes.checked_sub(digits.len())?];
        Some(Self { algorithm, scalar: [&zeros, digits].concat() })
    }

    /// Adds the public key from a certificate's `SubjectPublicKeyInfo`. Returns `None` if that has
    /// another algorithm.
    pub(crate) fn complete(&self, public_key_info: &[u8]) -> Option<PrivateKeyDer<'static>> {
        let [(SEQUENCE, algorithm), point] = der::sequence(public_key_info)?[..] else {
            return None;
        };
        if algorithm != &*self.algorithm {
            return None;
        }
        let point = der::encode(&[point])?;
        let sec1 = [(INTEGER, &[1][..]), (OCTET_STRING, &self.scalar), (FIELD_1, &point)];
        let sec1 = der::encode_sequence(&sec1)?;
        let pkcs8 = [(INTEGER, &[0][..]), (SEQUENCE, algorithm), (OCTET_STRING, &sec1)];
        Some(PrivateKeyDer::Pkcs8(der::encode_sequence(&pkcs8)?.into()))
    }
}

#[cfg(all(test, feature = "authority"))]
mod tests {
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};

    use super::*;

    /// In the PKCS #8 that `ring` writes for P-256.
    const SCALAR: std::ops::Range<usize> = 36..68;

    fn sec1(scalar: &[u8]) -> PrivateKeyDer<'static> {
        let curve = &ECDSA_P256[KEY_TYPE_BYTES..];
        let fields = [(INTEGER, &[1][..]), (OCTET_STRING, scalar), (FIELD_0, curve)];
        PrivateKeyDer::Sec1(der::encode_sequence(&fields).expect("the fields are short").into())
    }

    #[test]
    fn a_completed_key_equals_the_original() {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let bare = BareKey::parse(&sec1(&pair.serialized_der()[SCALAR])).unwrap();
        let completed = bare.complete(&pair.subject_public_key_info()).unwrap();
        assert_eq!(completed.secret_der(), pair.serialized_der());
        assert!(BareKey::parse(&completed).is_none());
    }

    #[test]
    fn a_truncated_or_altered_key_is_refused_or_completed_without_a_panic() {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let (key, info) = (sec1(&pair.serialized_der()[SCALAR]), pair.subject_public_key_info());
        let parse = |bytes: &[u8]| BareKey::parse(&PrivateKeyDer::Sec1(bytes.to_vec().into()));
        let bare = parse(key.secret_der()).unwrap();
        let complete = |key: &[u8], info: &[u8]| parse(key).and_then(|key| key.complete(info));
        for length in 0..info.len() {
            assert!(bare.complete(&info[..length]).is_none());
        }
        for length in 0..key.secret_der().len() {
            assert!(parse(&key.secret_der()[..length]).is_none());
        }
        let alterations = |bytes: &[u8]| -> Vec<Vec<u8>> {
            let alter = |at, byte| [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
            (0..bytes.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| alter(at, byte))).collect()
        };
        let keys = alterations(key.secret_der()).into_iter().map(|key| complete(&key, &info));
        let infos = alterations(&info).into_iter().map(|info| bare.complete(&info));
        for completed in keys.chain(infos).flatten() {
            assert_eq!(der::sequence(completed.secret_der()).unwrap().len(), 3);
        }
    }

    #[test]
    fn the_scalar_gets_the_length_of_the_curve() {
        let scalar = |bytes: &[u8]| BareKey::parse(&sec1(bytes)).map(|key| key.scalar);
        assert_eq!(scalar(&[7; 31]).unwrap(), [&[0][..], &[7; 31]].concat());
        assert_eq!(scalar(&[&[0][..], &[0x87; 32]].concat()).unwrap(), [0x87; 32]);
        assert_eq!((scalar(&[7; 33]), scalar(&[0; 32])), (None, None));
    }
}

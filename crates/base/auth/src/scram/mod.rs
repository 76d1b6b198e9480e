//! SCRAM (RFC 5802), without channel binding. This is the server's side, and [`Client`] the other.
//!
//! ```text
//! client: n,,n=USER,r=CLIENT_NONCE
//! server: r=NONCE,s=SALT,i=ITERATIONS      NONCE is the client's followed by the server's
//! client: c=biws,r=NONCE,p=PROOF
//! server: v=SIGNATURE
//! ```
//!
//! As in Kafka, names and passwords are UTF-8 and are not normalized with SASLprep.

mod client;

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;
use tidelog_types::user::{ScramMechanism, ScramVerifier};

pub use self::client::{Client, Proof};
use crate::Rejected;

/// The number of PBKDF2 iterations for a password that a broker hashes itself.
pub const ITERATIONS: u32 = 8_192;

/// The length of a salt that a broker chooses itself.
pub const SALT_BYTES: usize = 16;

/// The longest client message. The broker keeps the first one until the exchange ends.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

/// Derives the verifier of a password. This takes milliseconds of CPU time.
#[must_use]
pub fn derive(
    mechanism: ScramMechanism,
    password: &str,
    salt: Vec<u8>,
    iterations: u32,
) -> ScramVerifier {
    let salted = salt_password(mechanism, password, &salt, iterations);
    from_salted_password(mechanism, &salted, salt, iterations)
}

fn salt_password(
    mechanism: ScramMechanism,
    password: &str,
    salt: &[u8],
    iterations: u32,
) -> Vec<u8> {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        _ => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; mechanism.key_bytes()];
    let rounds = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(algorithm, rounds, salt, password.as_bytes(), &mut salted);
    salted
}

/// Builds a verifier from the output of PBKDF2, which Kafka's admin clients compute themselves.
#[must_use]
pub fn from_salted_password(
    mechanism: ScramMechanism,
    salted: &[u8],
    salt: Vec<u8>,
    iterations: u32,
) -> ScramVerifier {
    let stored_key = hash(mechanism, &sign(mechanism, salted, "Client Key"));
    ScramVerifier::new(
        mechanism,
        iterations,
        salt,
        [stored_key, sign(mechanism, salted, "Server Key")],
    )
}

/// Whether `password` is the one behind `verifier`. This takes milliseconds of CPU time.
#[must_use]
pub fn verify_password(verifier: &ScramVerifier, password: &str) -> bool {
    let derived = derive(verifier.mechanism, password, verifier.salt.clone(), verifier.iterations);
    derived.stored_key.ct_eq(&verifier.stored_key).into()
}

/// A verifier for a user that doesn't exist, which no password matches. Its salt depends only on
/// `seed` and the arguments, so a client that doesn't know `seed` cannot tell it from a real one.
///
/// Kafka's admin clients choose their own iteration count and salt length, so the decoy copies both
/// from one of the `real` verifiers.
#[must_use]
pub fn decoy(
    mechanism: ScramMechanism,
    seed: &str,
    user: &str,
    real: &[&ScramVerifier],
) -> ScramVerifier {
    let mut random = (0..).flat_map(|n| sign(mechanism, seed.as_bytes(), &format!("{n},{user}")));
    let choice = random.by_ref().take(4).fold(0, |choice, byte| choice << 8 | usize::from(byte));
    let like = real.get(choice % real.len().max(1));
    let (iterations, salt_bytes) =
        like.map_or((ITERATIONS, SALT_BYTES), |it| (it.iterations, it.salt.len()));
    let (salt, key) = (random.take(salt_bytes).collect(), vec![0; mechanism.key_bytes()]);
    ScramVerifier::new(mechanism, iterations, salt, [key.clone(), key])
}

/// The client's first message.
#[derive(Debug)]
pub struct ClientFirst {
    user: String,
    /// The part before the user name, which the client repeats in its final message.
    header: String,
    /// The rest of the message.
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Parses the message.
    ///
    /// # Errors
    /// If it is malformed, requires channel binding, or asks to act as another user.
    pub fn parse(message: &[u8]) -> Result<Self, Rejected> {
        let text = as_text(message)?;
        let [binding, acts_as, bare] = text.splitn(3, ',').collect::<Vec<_>>()[..] else {
            return Err(malformed());
        };
        if !matches!(binding, "n" | "y") {
            return Err(Rejected::new("SCRAM channel binding is not supported"));
        }
        let mut fields = bare.split(',');
        let (user, nonce) = (field(fields.next(), "n=")?, field(fields.next(), "r=")?);
        if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(user) {
            return Err(Rejected::new("the authorization id must equal the user name"));
        }
        if fields.any(|extension| extension == "tokenauth=true") {
            return Err(Rejected::new("delegation tokens are not supported: use an API token"));
        }
        Ok(Self {
            user: user.replace("=2C", ",").replace("=3D", "="),
            header: format!("{binding},{acts_as},"),
            bare: bare.to_owned(),
            nonce: nonce.to_owned(),
        })
    }

    /// The user that the client claims to be.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Answers with the user's salt and the server's nonce, which must be random.
    #[must_use]
    pub fn challenge(self, verifier: ScramVerifier, random: u128) -> Challenge {
        let nonce = format!("{}{random:032x}", self.nonce);
        let salt = STANDARD.encode(&verifier.salt);
        let message = format!("r={nonce},s={salt},i={}", verifier.iterations);
        Challenge { first: self, verifier, nonce, message }
    }
}

/// An exchange that waits for the client's proof.
#[derive(Debug)]
pub struct Challenge {
    first: ClientFirst,
    verifier: ScramVerifier,
    nonce: String,
    message: String,
}

impl Challenge {
    /// The server's first message.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The user that the client claims to be.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.first.user
    }

    /// The verifier that the proof is checked against.
    #[must_use]
    pub const fn verifier(&self) -> &ScramVerifier {
        &self.verifier
    }

    /// Checks the client's final message. Returns the server's final message, or `None` if the
    /// password is wrong.
    ///
    /// # Errors
    /// If the message is malformed or belongs to another exchange.
    pub fn verify(&self, message: &[u8]) -> Result<Option<String>, Rejected> {
        let (unproven, proof) = as_text(message)?.rsplit_once(",p=").ok_or_else(malformed)?;
        let proof = STANDARD.decode(proof).map_err(|_| malformed())?;
        let mut fields = unproven.split(',');
        let (header, nonce) = (field(fields.next(), "c=")?, field(fields.next(), "r=")?);
        // Before version 2.6.1, librdkafka puts its own nonce in front once more.
        let is_ours =
            nonce == self.nonce || nonce.strip_prefix(&self.first.nonce) == Some(&self.nonce);
        if !is_ours || header != STANDARD.encode(&self.first.header) {
            return Err(Rejected::new("the final SCRAM message does not match the first"));
        }
        let ScramVerifier { mechanism, stored_key, server_key, .. } = &self.verifier;
        let signed = format!("{},{},{unproven}", self.first.bare, self.message);
        let signature = sign(*mechanism, stored_key, &signed);
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let is_right = bool::from(hash(*mechanism, &client_key).ct_eq(stored_key));
        let last = || format!("v={}", STANDARD.encode(sign(*mechanism, server_key, &signed)));
        Ok((is_right && proof.len() == signature.len()).then(last))
    }
}

fn as_text(message: &[u8]) -> Result<&str, Rejected> {
    let text = std::str::from_utf8(message).ok();
    text.filter(|text| text.len() <= MESSAGE_BYTES_MAX).ok_or_else(malformed)
}

/// The value of a required field.
fn field<'a>(field: Option<&'a str>, name: &str) -> Result<&'a str, Rejected> {
    field.and_then(|it| it.strip_prefix(name)).filter(|it| !it.is_empty()).ok_or_else(malformed)
}

fn malformed() -> Rejected {
    Rejected::new("the SCRAM message is malformed")
}

fn algorithm(mechanism: ScramMechanism) -> hmac::Algorithm {
    match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        _ => hmac::HMAC_SHA512,
    }
}

fn sign(mechanism: ScramMechanism, key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithm(mechanism), key), text.as_bytes()).as_ref().to_vec()
}

fn hash(mechanism: ScramMechanism, key: &[u8]) -> Vec<u8> {
    digest::digest(algorithm(mechanism).digest_algorithm(), key).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MECHANISM: ScramMechanism = ScramMechanism::Sha256;

    fn challenge(first: &str) -> Challenge {
        let verifier = derive(MECHANISM, "pencil", b"salt".to_vec(), 2);
        ClientFirst::parse(first.as_bytes()).unwrap().challenge(verifier, 7)
    }

    /// Answers as a client that knows `password` and sends `nonce`.
    fn answer(
        challenge: &Challenge,
        password: &str,
        nonce: &str,
    ) -> Result<Option<String>, Rejected> {
        let (mut salted, rounds) = ([0; 32], NonZeroU32::new(2).unwrap());
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            rounds,
            b"salt",
            password.as_bytes(),
            &mut salted,
        );
        let key = sign(MECHANISM, &salted, "Client Key");
        let signed = format!("{},{},c=biws,r={nonce}", challenge.first.bare, challenge.message());
        let signature = sign(MECHANISM, &hash(MECHANISM, &key), &signed);
        let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        challenge.verify(format!("c=biws,r={nonce},p={}", STANDARD.encode(proof)).as_bytes())
    }

    #[test]
    fn the_example_of_rfc_7677_verifies() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0".to_owned();
        let last = format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let challenge = Challenge {
            first: ClientFirst::parse(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap(),
            verifier: derive(MECHANISM, "pencil", salt, 4096),
            message: format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"),
            nonce,
        };
        let signature = challenge.verify(last.as_bytes()).unwrap().unwrap();
        assert_eq!(signature, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn only_the_exact_nonce_and_that_of_old_librdkafka_are_accepted() {
        let challenge = challenge("n,,n=a,r=abc");
        let nonce = &challenge.nonce;
        assert!(answer(&challenge, "pencil", nonce).unwrap().is_some());
        assert!(answer(&challenge, "pencil", &format!("abc{nonce}")).unwrap().is_some());
        for other in ["abc".to_owned(), format!("x{nonce}"), format!("{nonce}x")] {
            assert!(answer(&challenge, "pencil", &other).is_err(), "{other}");
        }
        assert_eq!(answer(&challenge, "pen", nonce), Ok(None));
    }

    #[test]
    fn a_first_message_is_unescaped_or_rejected() {
        assert_eq!(challenge("n,a=a=2Cb,n=a=2Cb,r=x,ext=1").user(), "a,b");
        for first in ["", "n,,n=a", "n,,n=,r=x", "p=tls-unique,,n=a,r=x", "n,a=admin,n=a,r=x"] {
            assert!(ClientFirst::parse(first.as_bytes()).is_err(), "{first}");
        }
    }

    #[test]
    fn a_decoy_has_a_stable_salt_and_no_password() {
        let salt = |user| decoy(MECHANISM, "seed", user, &[]).salt;
        assert!(salt("a") == salt("a") && salt("a") != salt("b"));
        assert!(!verify_password(&decoy(MECHANISM, "seed", "a", &[]), ""));
    }

    #[test]
    fn a_decoy_has_the_parameters_of_a_real_verifier() {
        let real = from_salted_password(MECHANISM, b"key", vec![1; 100], 4_096);
        let decoy = decoy(MECHANISM, "seed", "a", &[&real]);
        assert_eq!((decoy.iterations, decoy.salt.len()), (4_096, 100));
        assert_ne!(decoy.salt, real.salt);
    }
}

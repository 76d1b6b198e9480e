//! The client's side of SCRAM, with which a mirror logs in to its source.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;
use tidelog_types::user::ScramMechanism;

use super::{as_text, field, hash, malformed, salt_password, sign};
use crate::Rejected;

/// With fewer iterations, a false server could crack the proof. With more, it could waste CPU time.
const ITERATIONS: RangeInclusive<u32> = 4_096..=1 << 20;

/// An exchange that waits for the server's challenge.
#[derive(Debug)]
pub struct Client {
    mechanism: ScramMechanism,
    nonce: String,
    bare: String,
}

/// An exchange that waits for the server's signature.
#[derive(Debug)]
pub struct Proof {
    message: String,
    expected: String,
}

impl Client {
    /// Starts an exchange. `nonce` must be random, printable and without commas.
    #[must_use]
    pub fn new(mechanism: ScramMechanism, user: &str, nonce: String) -> Self {
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        Self { mechanism, nonce, bare }
    }

    /// The client's first message.
    #[must_use]
    pub fn message(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Answers the server's first message. This takes milliseconds of CPU time.
    ///
    /// # Errors
    /// If the challenge is malformed or belongs to another exchange.
    pub fn prove(self, password: &str, challenge: &[u8]) -> Result<Proof, Rejected> {
        let Self { mechanism, nonce: own_nonce, bare } = self;
        let challenge = as_text(challenge)?;
        let mut fields = challenge.split(',');
        let nonce = field(fields.next(), "r=")?;
        let salt = STANDARD.decode(field(fields.next(), "s=")?).map_err(|_| malformed())?;
        let iterations = field(fields.next(), "i=")?.parse().map_err(|_| malformed())?;
        if !nonce.starts_with(&own_nonce) || !ITERATIONS.contains(&iterations) {
            return Err(Rejected::new("the SCRAM challenge has a wrong nonce or iteration count"));
        }
        let salted = salt_password(mechanism, password, &salt, iterations);
        let signed = format!("{bare},{challenge},c=biws,r={nonce}");
        let key = sign(mechanism, &salted, "Client Key");
        let signature = sign(mechanism, &hash(mechanism, &key), &signed);
        let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        let expected = sign(mechanism, &sign(mechanism, &salted, "Server Key"), &signed);
        Ok(Proof {
            message: format!("c=biws,r={nonce},p={}", STANDARD.encode(proof)),
            expected: format!("v={}", STANDARD.encode(expected)),
        })
    }
}

impl Proof {
    /// The client's final message.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Checks the server's final message.
    ///
    /// # Errors
    /// If the server does not know the password's verifier.
    pub fn verify(&self, message: &[u8]) -> Result<(), Rejected> {
        let signature = message.split(|byte| *byte == b',').next().unwrap_or_default();
        let is_right = bool::from(signature.ct_eq(self.expected.as_bytes()));
        is_right.then_some(()).ok_or_else(|| Rejected::new("the server's SCRAM signature is wrong"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{ClientFirst, derive};

    fn client() -> Client {
        Client::new(ScramMechanism::Sha512, "a,b=c", "nonce".to_owned())
    }

    #[test]
    fn client_and_server_prove_the_password_to_each_other() {
        let first = ClientFirst::parse(client().message().as_bytes()).unwrap();
        assert_eq!(first.user(), "a,b=c");
        let challenge =
            first.challenge(derive(ScramMechanism::Sha512, "secret", vec![1], 4_096), 9);
        let proof = client().prove("secret", challenge.message().as_bytes()).unwrap();
        let signature = challenge.verify(proof.message().as_bytes()).unwrap().unwrap();
        assert!(proof.verify(signature.as_bytes()).is_ok());
        assert!(proof.verify(b"v=AAAA").is_err());
    }

    #[test]
    fn challenge_of_a_false_server_is_refused() {
        for challenge in
            ["r=other,s=AQ==,i=4096", "r=nonce1,s=AQ==,i=1", "r=nonce1,s=AQ==,i=4000000000", ""]
        {
            assert!(client().prove("secret", challenge.as_bytes()).is_err(), "{challenge}");
        }
    }
}

//! The credentials that a client sends in a single message.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::Rejected;

/// A secret that a client has sent in full, and that is not verified yet.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    user: Option<String>,
    secret: String,
}

impl Credentials {
    /// The user name, unless the secret was sent as a bearer token.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The password, API token or JWT.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Parses the value of an `authorization` header with the scheme `Bearer` or `Basic`.
    ///
    /// # Errors
    /// If the value is malformed or has another scheme.
    pub fn from_header(value: &[u8]) -> Result<Self, Rejected> {
        let text = std::str::from_utf8(value).unwrap_or_default();
        match text.trim().split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                Ok(Self { user: None, secret: token.trim_start().to_owned() })
            }
            Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
                let decoded = STANDARD.decode(encoded.trim_start()).unwrap_or_default();
                let pair = std::str::from_utf8(&decoded).ok().and_then(|it| it.split_once(':'));
                let (user, secret) = pair.ok_or_else(|| {
                    Rejected::new("Basic credentials must be USER:PASSWORD in base64")
                })?;
                Ok(Self { user: Some(user.to_owned()), secret: secret.to_owned() })
            }
            _ => Err(Rejected::new("the authorization header must start with Bearer or Basic")),
        }
    }

    /// Parses a SASL PLAIN message (RFC 4616).
    ///
    /// # Errors
    /// If the message is malformed, or asks to act as another user.
    pub fn from_plain(message: &[u8]) -> Result<Self, Rejected> {
        let text = std::str::from_utf8(message).unwrap_or_default();
        match text.splitn(4, '\0').collect::<Vec<_>>()[..] {
            [acts_as, user, secret] if acts_as.is_empty() || acts_as == user => {
                Ok(Self { user: Some(user.to_owned()), secret: secret.to_owned() })
            }
            [_, _, _] => Err(Rejected::new("the authorization id must equal the user name")),
            _ => Err(Rejected::new("the SASL PLAIN message is malformed")),
        }
    }

    /// Parses a SASL OAUTHBEARER message (RFC 7628). The token alone decides the principal, so the
    /// authorization id and any extensions are ignored.
    ///
    /// # Errors
    /// If the message is malformed.
    pub fn from_oauthbearer(message: &[u8]) -> Result<Self, Rejected> {
        let mut fields = message.split(|byte| *byte == 1).skip(1);
        let header = fields.find_map(|field| field.strip_prefix(b"auth="));
        let credentials = header.and_then(|header| Self::from_header(header).ok());
        let bearer = credentials.filter(|credentials| credentials.user.is_none());
        bearer.ok_or_else(|| Rejected::new("the SASL OAUTHBEARER message has no bearer token"))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Leave out the user name too: people put tokens there by mistake.
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(parsed: Result<Credentials, Rejected>) -> (Option<String>, String) {
        parsed.map(|it| (it.user, it.secret)).unwrap()
    }

    #[test]
    fn every_form_yields_the_user_and_the_secret() {
        let password = (Some("zoë".to_owned()), "a:b".to_owned());
        assert_eq!(parts(Credentials::from_header(b"basic em/DqzphOmI=")), password);
        assert_eq!(parts(Credentials::from_plain("\0zoë\0a:b".as_bytes())), password);
        assert_eq!(parts(Credentials::from_plain("zoë\0zoë\0a:b".as_bytes())), password);
        let bearer = (None, "t0k".to_owned());
        assert_eq!(parts(Credentials::from_header(b"Bearer  t0k")), bearer);
        let message = b"n,a=x,\x01host=h\x01auth=Bearer t0k\x01\x01";
        assert_eq!(parts(Credentials::from_oauthbearer(message)), bearer);
    }

    #[test]
    fn an_error_never_quotes_the_message() {
        for parsed in [
            Credentials::from_header(b"hunter2"),
            Credentials::from_header(b"hunter2 hunter2"),
            Credentials::from_header(b"Basic hunter2"),
            Credentials::from_plain(b"admin\0alice\0hunter2"),
            Credentials::from_plain(b"\0alice\0hunter2\0"),
            Credentials::from_oauthbearer(b"n,,\x01auth=hunter2\x01\x01"),
        ] {
            assert!(!parsed.unwrap_err().to_string().contains("hunter2"));
        }
    }
}

//! The credentials that a client sends in a single message.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::token::ApiToken;
use crate::{Rejected, jwt};

/// A secret that a client has sent in full, and that is not verified yet.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
// Leave out the user name too: people put tokens there by mistake.
#[debug("Credentials {{ .. }}")]
pub struct Credentials {
    user: Option<String>,
    secret: String,
}

impl Credentials {
    /// Removes the white space and the byte order mark that a token picks up in a file. Clients
    /// often send a file's whole content. A password stays as it is.
    fn new(user: Option<&str>, secret: &str) -> Self {
        let trimmed = secret.trim_start_matches('\u{feff}').trim();
        let is_token = ApiToken::parse(trimmed).is_some() || jwt::is_jwt(trimmed);
        let secret = if is_token { trimmed } else { secret };
        Self { user: user.map(str::to_owned), secret: secret.to_owned() }
    }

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
                Ok(Self::new(None, token.trim_start()))
            }
            Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
                let decoded = STANDARD.decode(encoded.trim_start()).unwrap_or_default();
                let pair = std::str::from_utf8(&decoded).ok().and_then(|it| it.split_once(':'));
                let (user, secret) = pair.ok_or_else(|| {
                    Rejected::new("Basic credentials must be USER:PASSWORD in base64")
                })?;
                Ok(Self::new(Some(user), secret))
            }
            _ => Err(Rejected::new("the authorization header must start with Bearer or Basic")),
        }
    }

    /// The value of an `authorization` header with the scheme `Basic`.
    #[must_use]
    pub fn basic_header(user: &str, secret: &str) -> String {
        format!("Basic {}", STANDARD.encode(format!("{user}:{secret}")))
    }

    /// Parses a SASL PLAIN message (RFC 4616).
    ///
    /// # Errors
    /// If the message is malformed, or asks to act as another user.
    pub fn from_plain(message: &[u8]) -> Result<Self, Rejected> {
        let text = std::str::from_utf8(message).unwrap_or_default();
        match text.splitn(4, '\0').collect::<Vec<_>>()[..] {
            [acts_as, user, secret] if acts_as.is_empty() || acts_as == user => {
                Ok(Self::new(Some(user), secret))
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
    fn a_token_loses_the_line_break_of_its_file_but_a_password_does_not() {
        let secrets = |sent: &str| {
            let basic = format!("Basic {}", STANDARD.encode(format!("u:{sent}")));
            let plain = Credentials::from_plain(format!("\0u\0{sent}").as_bytes());
            [Credentials::from_header(basic.as_bytes()), plain].map(|parsed| parts(parsed).1)
        };
        for token in [ApiToken::generate(|| 7).expose_secret(), "eyJh.eyJi.c2ln"] {
            for sent in [format!("{token}\n"), format!("\u{feff}{token} \r\n\r\n")] {
                assert_eq!(secrets(&sent), [token; 2]);
                let message = format!("n,,\x01auth=Bearer {sent}\x01\x01");
                assert_eq!(parts(Credentials::from_oauthbearer(message.as_bytes())).1, token);
            }
        }
        assert_eq!(secrets(" tl_password\n"), [" tl_password\n"; 2]);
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

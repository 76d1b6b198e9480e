//! Authenticates the client of a Kafka connection.
//!
//! One port serves clients with and without SASL. A client that sends any request but `ApiVersions`
//! before a `SaslHandshake` is known by its certificate, or is anonymous.
//!
//! ```text
//!         SaslHandshake             SaslAuthenticate             SaslAuthenticate
//! Idle ───────────────> Started ───────────────────> Challenged ───────────────────> Idle
//!                          └─────── PLAIN or OAUTHBEARER ──────────────────────────> Idle
//! ```
//!
//! A client can repeat the exchange to renew its credential (KIP-368), but not to become another
//! user. After version 0 of the handshake, the SASL messages are sent as bare frames. Any failure
//! closes the connection.

use bytes::Bytes;
use tidelog_auth::Credentials;
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use tidelog_listener::{Authenticator, Error, ScramExchange, Session};
use tidelog_types::ErrorCode;
use tidelog_types::user::ScramMechanism;

use crate::receive::Closed;

const MECHANISMS: [(&str, Mechanism); 4] = [
    ("SCRAM-SHA-256", Mechanism::Scram(ScramMechanism::Sha256)),
    ("SCRAM-SHA-512", Mechanism::Scram(ScramMechanism::Sha512)),
    ("PLAIN", Mechanism::Plain),
    ("OAUTHBEARER", Mechanism::OAuthBearer),
];

#[derive(Clone, Copy, Debug)]
enum Mechanism {
    Scram(ScramMechanism),
    Plain,
    OAuthBearer,
}

#[derive(Debug)]
enum Step {
    Idle,
    Started(Mechanism),
    Challenged(Box<ScramExchange>),
    /// The client has been sent an error, and the connection must be closed.
    Failed,
}

/// The authentication state of one connection.
#[derive(Debug)]
pub(crate) struct Sasl {
    authenticator: Authenticator,
    session: Option<Session>,
    step: Step,
    /// Whether `session` comes from SASL, so that its user cannot change.
    has_used_sasl: bool,
    /// Whether the last handshake had version 0.
    is_bare: bool,
}

impl Sasl {
    pub(crate) const fn new(authenticator: Authenticator) -> Self {
        Self {
            authenticator,
            session: None,
            step: Step::Idle,
            has_used_sasl: false,
            is_bare: false,
        }
    }

    /// The client's session, once it has one.
    pub(crate) const fn current(&self) -> Option<&Session> {
        self.session.as_ref()
    }

    /// Whether the client must authenticate and has not done so yet.
    pub(crate) fn is_required(&self) -> bool {
        self.session.is_none() && self.authenticator.needs_credentials()
    }

    pub(crate) const fn has_failed(&self) -> bool {
        matches!(self.step, Step::Failed)
    }

    /// Whether the next frame is a SASL message without a request header.
    pub(crate) const fn expects_bare_message(&self) -> bool {
        self.is_bare && matches!(self.step, Step::Started(_) | Step::Challenged(_))
    }

    /// The session for a request that is not part of the authentication.
    pub(crate) async fn session(&mut self, client_id: &str) -> Result<&Session, Closed> {
        if !matches!(self.step, Step::Idle) {
            return Err(Closed::Failed(
                "the client sent a request during the SASL exchange".into(),
            ));
        }
        let session = match self.session.take() {
            Some(session) if session.caller().client_id == client_id => session,
            Some(session) => session.with_client_id(client_id),
            None => self.authenticator.login(None, client_id).await.map_err(closed)?,
        };
        Ok(self.session.insert(session))
    }

    pub(crate) fn handshake(&mut self, version: i16, name: &str) -> SaslHandshakeResponse {
        let mechanism = MECHANISMS.iter().find(|(known, _)| *known == name);
        let error_code;
        (self.step, error_code) = match (&self.step, mechanism) {
            (Step::Idle, Some((_, mechanism))) => (Step::Started(*mechanism), code::NONE),
            (Step::Idle, None) => (Step::Failed, code::UNSUPPORTED_SASL_MECHANISM),
            _ => (Step::Failed, code::ILLEGAL_SASL_STATE),
        };
        self.is_bare = version == 0;
        SaslHandshakeResponse {
            error_code,
            mechanisms: MECHANISMS.map(|(name, _)| name.to_owned()).into(),
        }
    }

    /// Handles a SASL message.
    ///
    /// # Errors
    /// If the broker cannot decide now. Clients treat every error response as final, but reconnect
    /// after a closed connection.
    pub(crate) async fn authenticate(
        &mut self,
        message: &[u8],
        client_id: &str,
    ) -> Result<SaslAuthenticateResponse, Closed> {
        let failure = |error_code, message: String| SaslAuthenticateResponse {
            error_code,
            error_message: Some(message),
            ..Default::default()
        };
        match self.advance(message, client_id).await {
            Ok(reply) => {
                let is_done = matches!(self.step, Step::Idle);
                let left = self.session.as_ref().filter(|_| is_done).and_then(Session::expires_in);
                // A lifetime of 0 means that the session never expires.
                let session_lifetime_ms = left.map_or(0, |left| (left.as_millis() as i64).max(1));
                Ok(SaslAuthenticateResponse {
                    auth_bytes: Bytes::from(reply),
                    session_lifetime_ms,
                    ..Default::default()
                })
            }
            Err(error) => match error.error_code() {
                Ok(ErrorCode::Unauthenticated) => {
                    Ok(failure(code::SASL_AUTHENTICATION_FAILED, error.message))
                }
                Ok(ErrorCode::InvalidRequest) => {
                    Ok(failure(code::ILLEGAL_SASL_STATE, error.message))
                }
                _ => Err(closed(error)),
            },
        }
    }

    /// Takes the next step of the exchange, and returns the server's message.
    async fn advance(&mut self, message: &[u8], client_id: &str) -> Result<String, Error> {
        let authenticator = &self.authenticator;
        let login = |credentials| authenticator.login(Some(credentials), client_id);
        let (session, reply) = match std::mem::replace(&mut self.step, Step::Failed) {
            Step::Started(Mechanism::Plain) => {
                (login(Credentials::from_plain(message)).await?, String::new())
            }
            Step::Started(Mechanism::OAuthBearer) => {
                (login(Credentials::from_oauthbearer(message)).await?, String::new())
            }
            Step::Started(Mechanism::Scram(mechanism)) => {
                let exchange = authenticator.start_scram(mechanism, message).await?;
                let challenge = exchange.challenge().to_owned();
                self.step = Step::Challenged(Box::new(exchange));
                return Ok(challenge);
            }
            Step::Challenged(exchange) => {
                authenticator.finish_scram(*exchange, message, client_id).await?
            }
            Step::Idle | Step::Failed => {
                return Err(tidelog_listener::invalid("send a SaslHandshake first"));
            }
        };
        let before = self.session.as_ref().filter(|_| self.has_used_sasl);
        if before.is_some_and(|before| before.caller().principal != session.caller().principal) {
            let message = "authentication failed: a connection cannot change its user";
            return Err(Error::new(ErrorCode::Unauthenticated, message));
        }
        (self.session, self.step, self.has_used_sasl) = (Some(session), Step::Idle, true);
        Ok(reply)
    }
}

fn closed(error: Error) -> Closed {
    Closed::Failed(error.message)
}

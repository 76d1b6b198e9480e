//! Verifies passwords, whether they are sent in full or proven with SCRAM.
//!
//! A user that doesn't exist gets a decoy verifier, so the messages, the error and the work are the
//! same as for a wrong password.

use futures_util::future::BoxFuture;
use tidelog_auth::scram::{self, Challenge, ClientFirst};
use tidelog_types::user::{ScramMechanism, ScramVerifier};

use super::Authenticator;
use super::authenticator::Failure;
use super::login::{Login, Proof};
use crate::{Error, Session};

/// A SCRAM exchange that waits for the client's final message.
#[derive(Debug)]
pub struct ScramExchange(Challenge);

impl ScramExchange {
    /// The server's first message.
    #[must_use]
    pub fn challenge(&self) -> &str {
        self.0.message()
    }
}

impl Authenticator {
    /// Handles the client's first SCRAM message.
    ///
    /// # Errors
    /// As for [`Authenticator::login`].
    pub async fn start_scram(
        &self,
        mechanism: ScramMechanism,
        message: &[u8],
    ) -> Result<ScramExchange, Error> {
        let first = match ClientFirst::parse(message) {
            Ok(first) => first,
            Err(reason) => return Err(self.fail(reason.into()).await),
        };
        let verifier = self.verifier(first.user(), &[mechanism])?;
        Ok(ScramExchange(first.challenge(verifier, self.core.env.random_uuid().as_u128())))
    }

    /// Handles the client's final SCRAM message. Returns the session and the server's final
    /// message.
    ///
    /// # Errors
    /// As for [`Authenticator::login`].
    #[inline(never)]
    pub fn finish_scram<'a>(
        &'a self,
        ScramExchange(challenge): ScramExchange,
        message: &'a [u8],
        client_id: &'a str,
    ) -> BoxFuture<'a, Result<(Session, String), Error>> {
        Box::pin(async move {
            let turn = self.core.security.throttle.turn(self.transport.host).await?;
            let (user, verifier) = (challenge.user(), challenge.verifier().clone());
            let failure = match challenge.verify(message) {
                Ok(Some(last)) => {
                    turn.succeed();
                    let login = Login::new(user, Proof::Password(verifier));
                    let session = self.finish(Ok(login), client_id).await?;
                    // The password may have changed since the first message.
                    return session.check_login().map(|()| (session, last));
                }
                Ok(None) => self.wrong_password(user),
                Err(reason) => reason.into(),
            };
            drop(turn);
            Err(self.fail(failure).await)
        })
    }

    pub(super) async fn verify_password(
        &self,
        user: &str,
        password: &str,
    ) -> Result<Login, Failure> {
        let throttle = &self.core.security.throttle;
        let turn = throttle.turn(self.transport.host).await?;
        let (verifier, password) = (self.verifier(user, ScramMechanism::ALL)?, password.to_owned());
        let verify = move || scram::verify_password(&verifier, &password).then_some(verifier);
        let verifier = throttle.check_password(throttle.hash(&self.core.env, verify)).await?;
        let verifier = verifier.ok_or_else(|| self.wrong_password(user))?;
        turn.succeed();
        Ok(Login::new(user, Proof::Password(verifier)))
    }

    /// The user's verifier for the first of `mechanisms` that it has one for, or else a decoy.
    fn verifier(&self, user: &str, mechanisms: &[ScramMechanism]) -> Result<ScramVerifier, Error> {
        // All brokers must show the same decoy salt, and clients must not be able to compute it.
        let admin_hash =
            self.core.config.security.admin_token_sha256.first().map(ToString::to_string);
        let tables = self.core.security_tables()?;
        let seed =
            format!("{}{}", self.core.cluster_even_if_held()?.id, admin_hash.unwrap_or_default());
        let real = tables.users().filter_map(|(_, user)| user.verifier(mechanisms[0]));
        let real: Vec<&ScramVerifier> = real.map(|verifier| &**verifier).collect();
        let decoy = scram::decoy(mechanisms[0], &seed, user, &real);
        let stored = mechanisms.iter().find_map(|it| tables.user(user)?.verifier(*it));
        Ok(stored.map_or(decoy, |stored| ScramVerifier::clone(stored)))
    }

    fn wrong_password(&self, user: &str) -> Failure {
        let exists = self.core.security_tables().is_ok_and(|tables| tables.user(user).is_some());
        let reason = "wrong user name or password".to_owned();
        Failure::Rejected { reason, user: exists.then(|| user.to_owned()) }
    }
}

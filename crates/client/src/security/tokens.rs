//! API tokens.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{BrokerId, Timestamp};

use super::calls::{IfUnknown, Stub, invalid_response, non_empty};
use super::{Applied, Security, brokers};
use crate::Error;

/// An API token without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenDescription {
    /// The id, 16 hexadecimal digits. It is not secret.
    pub id: String,
    /// The user that the token authenticates as.
    pub user: String,
    /// The note that it was created with.
    pub description: String,
    /// When it was created.
    pub created: Timestamp,
    /// When it expires, if it does.
    pub expires: Option<Timestamp>,
}

/// A new API token. Its `Debug` output omits the secret.
#[derive(Clone, derive_more::Debug)]
#[non_exhaustive]
#[debug("CreatedToken {{ token: {token:?}, unconfirmed: {unconfirmed:?}, .. }}")]
pub struct CreatedToken {
    /// The token.
    pub token: TokenDescription,
    /// The brokers that did not confirm the change, and may not accept the token yet.
    pub unconfirmed: Vec<BrokerId>,
    secret: String,
}

impl CreatedToken {
    /// Returns the text for [`Credentials::token`](crate::Credentials::token). Brokers store only
    /// its hash, so it cannot be looked up later.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.secret
    }
}

impl Security {
    /// Creates a token that authenticates as `user`. Without a `lifetime`, it never expires.
    /// `description` is a note for operators, of up to 100 bytes.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if the user does not exist. An attempt with an unknown outcome is not
    /// retried, because that could create two tokens. If the error has [`Error::maybe_written`]
    /// set, look for the token with [`Security::tokens`] and delete it.
    pub async fn create_token(
        &self,
        user: &str,
        lifetime: Option<Duration>,
        description: &str,
    ) -> Result<CreatedToken, Error> {
        // In the protocol, 0 means forever.
        let millis = |it: Duration| u64::try_from(it.as_millis()).unwrap_or(u64::MAX).max(1);
        let request = v1::CreateTokenRequest {
            user: user.to_owned(),
            lifetime_ms: lifetime.map_or(0, millis),
            description: description.to_owned(),
        };
        let call = |mut stub: Stub, it| async move { stub.create_token(it).await };
        let response = self.change_with(IfUnknown::Fail, request, call).await?.response;
        Ok(CreatedToken {
            token: token(response.token.ok_or_else(|| invalid_response("it lacks the token"))?),
            unconfirmed: brokers(response.unconfirmed_broker_ids),
            secret: response.secret,
        })
    }

    /// Revokes the token with this id, and ends the streams that were opened with it.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if the token does not exist.
    pub async fn delete_token(&self, id: &str) -> Result<Applied, Error> {
        let request = v1::DeleteTokenRequest { id: id.to_owned() };
        let sent = self.change(request, |mut stub, it| async move { stub.delete_token(it).await });
        Ok(Applied::new(sent.await?.unconfirmed_broker_ids))
    }

    /// Lists the tokens of one user, or of all users, sorted by id.
    ///
    /// # Errors
    /// See [`Security`].
    pub async fn tokens(&self, user: Option<&str>) -> Result<Vec<TokenDescription>, Error> {
        let request = v1::ListTokensRequest { user: non_empty("user", user)? };
        let sent = self.read(request, |mut stub, it| async move { stub.list_tokens(it).await });
        Ok(sent.await?.tokens.into_iter().map(token).collect())
    }
}

fn token(token: v1::Token) -> TokenDescription {
    TokenDescription {
        id: token.id,
        user: token.user,
        description: token.description,
        created: Timestamp(token.created_time_ms),
        expires: token.expires_time_ms.map(Timestamp),
    }
}

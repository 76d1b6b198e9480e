//! Creates, lists and deletes API tokens.

use tidelog_auth::token::{ApiToken, parse_id};
use tidelog_metadata::{SecurityChange, Token};
use tidelog_proto::v1::{
    self, CreateTokenRequest, CreateTokenResponse, DeleteTokenRequest, DeleteTokenResponse,
    ListTokensRequest, ListTokensResponse,
};
use tidelog_types::{ErrorCode, Timestamp};

use super::users::require_user;
use crate::auth::Operation;
use crate::{Error, Session, invalid};

/// The longest lifetime of a token that expires: 100 years.
const LIFETIME_MS_MAX: u64 = 100 * 365 * 86_400_000;

impl Session {
    pub(crate) async fn handle_create_token(
        &self,
        request: CreateTokenRequest,
    ) -> Result<CreateTokenResponse, Error> {
        let tables = self.tables_to_change(Operation::Alter).await?;
        self.require_private()?;
        let CreateTokenRequest { user, lifetime_ms, description } = request;
        if lifetime_ms > LIFETIME_MS_MAX {
            return Err(invalid(
                "a token's lifetime must be at most 100 years, or 0 for no expiry",
            ));
        }
        let node = &self.core.env.node;
        let (secret, now) = (ApiToken::generate(&*node.entropy), self.core.now());
        let mut token = Token::new(secret.id(), user, secret.hash().0, now);
        token.description = description;
        token.expires = (lifetime_ms > 0).then_some(Timestamp(now.0 + lifetime_ms as i64));
        Ok(CreateTokenResponse {
            secret: secret.expose_secret().to_owned(),
            token: Some(describe(&token)),
            unconfirmed_broker_ids: self
                .commit(&tables, vec![SecurityChange::AddToken(token)])
                .await?,
        })
    }

    pub(crate) async fn handle_delete_token(
        &self,
        request: DeleteTokenRequest,
    ) -> Result<DeleteTokenResponse, Error> {
        let tables = self.tables_to_change(Operation::Alter).await?;
        // Don't quote an invalid id: it may be a whole token.
        let id = parse_id(&request.id)
            .ok_or_else(|| invalid("a token's id is the 16 hexadecimal digits after its tl_"))?;
        if tables.token(id).is_none() {
            return Err(Error::new(
                ErrorCode::ResourceNotFound,
                format!("token {id:016x} does not exist"),
            ));
        }
        let changes = vec![SecurityChange::DeleteToken(id)];
        Ok(DeleteTokenResponse { unconfirmed_broker_ids: self.commit(&tables, changes).await? })
    }

    pub(crate) async fn handle_list_tokens(
        &self,
        request: ListTokensRequest,
    ) -> Result<ListTokensResponse, Error> {
        let (tables, user) = (self.tables_to_read(Operation::Describe).await?, request.user);
        if !user.is_empty() {
            require_user(&tables, &user)?;
        }
        let tokens = tables.tokens().filter(|token| user.is_empty() || token.user == user);
        Ok(ListTokensResponse { tokens: tokens.map(describe).collect() })
    }
}

fn describe(token: &Token) -> v1::Token {
    v1::Token {
        id: format!("{:016x}", token.id),
        user: token.user.clone(),
        description: token.description.clone(),
        created_time_ms: token.created.0,
        expires_time_ms: token.expires.map(|at| at.0),
    }
}

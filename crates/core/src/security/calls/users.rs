//! Creates, lists and deletes users, and sets their passwords.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use tidelog_auth::{jwt, scram, token};
use tidelog_metadata::{SecurityChange, SecurityTables};
use tidelog_proto::v1::{
    CreateUserRequest, CreateUserResponse, DeleteUserRequest, DeleteUserResponse, ListUsersRequest,
    ListUsersResponse, ScramCredential, SetPasswordRequest, SetPasswordResponse, User,
};
use tidelog_types::user::{QuotaKey, ScramMechanism, ScramVerifier};
use tidelog_types::{CollectTree, ErrorCode};

use crate::auth::Operation;
use crate::cluster::rejected;
use crate::limits::PASSWORD_BYTES;
use crate::security::call_limits::Class;
use crate::{Error, Session};

/// A change to a user's password for one mechanism, as Kafka's clients make it (KIP-554).
#[derive(Clone, Debug)]
pub enum PasswordChange {
    /// Sets the password, and creates the user if necessary.
    Set(ScramVerifier),
    /// Removes the password. A user that is left without passwords and tokens is deleted, but keeps
    /// its ACLs and quotas, as in Kafka.
    Delete(ScramMechanism),
}

impl Session {
    pub(crate) async fn handle_create_user(
        &self,
        request: CreateUserRequest,
    ) -> Result<CreateUserResponse, Error> {
        let tables = self.tables_to_change(Operation::Alter).await?;
        let CreateUserRequest { name, password } = request;
        if tables.user(&name).is_some() {
            return Err(Error::new(
                ErrorCode::DuplicateResource,
                format!("user {name:?} already exists"),
            ));
        }
        let mut changes = vec![SecurityChange::AddUser(name.clone())];
        if let Some(password) = password {
            changes.extend(self.set_verifiers(&name, password).await?);
        }
        Ok(CreateUserResponse { unconfirmed_broker_ids: self.commit(&tables, changes).await? })
    }

    pub(crate) async fn handle_set_password(
        &self,
        request: SetPasswordRequest,
    ) -> Result<SetPasswordResponse, Error> {
        let tables = self.tables_to_change(Operation::Alter).await?;
        let SetPasswordRequest { name, password } = request;
        require_user(&tables, &name)?;
        let delete = |it: &ScramMechanism| SecurityChange::DeleteVerifier(name.clone(), *it);
        let changes = match password {
            Some(password) => self.set_verifiers(&name, password).await?,
            None => ScramMechanism::ALL.iter().map(delete).collect(),
        };
        Ok(SetPasswordResponse { unconfirmed_broker_ids: self.commit(&tables, changes).await? })
    }

    /// Fails unless the user exists, and the caller may delete it. Brings the metadata up to date.
    pub async fn check_user_deletion(&self, name: &str) -> Result<(), Error> {
        require_user(&*self.tables_to_change(Operation::Alter).await?, name)
    }

    /// Deletes a user with its tokens, ACLs and quotas. The caller must first hand over the user's routes.
    pub async fn handle_delete_user(
        &self,
        request: DeleteUserRequest,
    ) -> Result<DeleteUserResponse, Error> {
        let (tables, name) = (self.tables_to_change(Operation::Alter).await?, request.name);
        require_user(&tables, &name)?;
        // Delete the ACLs too, so that a later user with the same name doesn't inherit them.
        let mut changes = vec![
            SecurityChange::DeleteUser(name.clone()),
            SecurityChange::DeleteAclsOf(format!("User:{name}")),
        ];
        let quotas: Vec<QuotaKey> =
            tables.quotas().filter(|it| it.1 == name).map(|it| it.0).collect();
        changes.extend(
            quotas.into_iter().map(|key| SecurityChange::SetQuota(name.clone(), key, None)),
        );
        Ok(DeleteUserResponse { unconfirmed_broker_ids: self.commit(&tables, changes).await? })
    }

    pub(crate) async fn handle_list_users(
        &self,
        _: ListUsersRequest,
    ) -> Result<ListUsersResponse, Error> {
        let tables = self.tables_to_read(Operation::Describe).await?;
        let mut tokens: BTreeMap<&str, u32> = BTreeMap::new();
        tables.tokens().for_each(|token| *tokens.entry(&token.user).or_default() += 1);
        let users = tables.users().map(|(name, user)| {
            let credentials = user.verifiers().map(|it| ScramCredential {
                mechanism: it.mechanism.name().to_owned(),
                iterations: it.iterations,
            });
            let tokens = tokens.get(name).copied().unwrap_or_default();
            User { name: name.to_owned(), credentials: credentials.collect(), tokens }
        });
        Ok(ListUsersResponse { users: users.collect() })
    }

    /// Changes the passwords of several users, and returns a result for each. The changes to one
    /// user are atomic.
    #[inline(never)]
    pub fn change_passwords(
        &self,
        users: Vec<(String, Vec<PasswordChange>)>,
    ) -> BoxFuture<'_, Result<Vec<Result<(), Error>>, Error>> {
        Box::pin(async move {
            let _permit = self.admit(Class::Admin)?;
            let tables = self.tables_to_change(Operation::Alter).await?;
            // A salted password is enough to log in with SCRAM.
            self.require_private()?;
            let (mut valid, mut results) = (Vec::new(), Vec::new());
            for (name, changes) in users {
                results.push(password_changes(&tables, &name, changes).map(|it| valid.extend(it)));
            }
            self.commit(&tables, valid).await.map(|_| results)
        })
    }

    /// The changes that set a user's password for every mechanism.
    async fn set_verifiers(
        &self,
        name: &str,
        password: String,
    ) -> Result<Vec<SecurityChange>, Error> {
        self.require_private()?;
        check_password(&password)?;
        let env = &self.core.env;
        let salts = ScramMechanism::ALL.iter().map(|it| (*it, env.random_bytes(scram::SALT_BYTES)));
        let (salts, name): (Vec<_>, _) = (salts.collect(), name.to_owned());
        let derive = move |(mechanism, salt)| {
            let verifier = scram::derive(mechanism, &password, salt, scram::ITERATIONS);
            SecurityChange::SetVerifier(name.clone(), verifier)
        };
        self.core.security.throttle.hash(env, move || salts.into_iter().map(derive).collect()).await
    }
}

fn password_changes(
    tables: &SecurityTables,
    name: &str,
    requested: Vec<PasswordChange>,
) -> Result<Vec<SecurityChange>, Error> {
    let (user, add) = (tables.user(name), SecurityChange::AddUser(name.to_owned()));
    add.validate().map_err(rejected)?;
    let mut mechanisms: BTreeSet<_> =
        user.iter().flat_map(|it| it.verifiers()).map(|it| it.mechanism).collect_tree();
    let mut changes = Vec::from_iter(user.is_none().then_some(add));
    for change in requested {
        changes.push(match change {
            PasswordChange::Set(verifier) => {
                mechanisms.insert(verifier.mechanism);
                SecurityChange::SetVerifier(name.to_owned(), verifier)
            }
            PasswordChange::Delete(mechanism) if mechanisms.remove(&mechanism) => {
                SecurityChange::DeleteVerifier(name.to_owned(), mechanism)
            }
            PasswordChange::Delete(mechanism) => {
                let message = format!("user {name:?} has no password for {}", mechanism.name());
                return Err(Error::new(ErrorCode::ResourceNotFound, message));
            }
        });
    }
    if mechanisms.is_empty() && !tables.tokens().any(|token| token.user == name) {
        changes.push(SecurityChange::DeleteUser(name.to_owned()));
    }
    changes.iter().try_for_each(SecurityChange::validate).map_err(rejected)?;
    Ok(changes)
}

fn check_password(password: &str) -> Result<(), Error> {
    let problem = if !PASSWORD_BYTES.contains(&password.len()) {
        format!("a password must have {} to {} bytes", PASSWORD_BYTES.start(), PASSWORD_BYTES.end())
    } else if password.contains(char::is_control) {
        "a password must not contain control characters, such as a line break".to_owned()
    } else if password.starts_with(token::PREFIX) || jwt::is_jwt(password) {
        format!("a password must not start with {} or look like a JWT", token::PREFIX)
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorCode::UnacceptableCredential, problem))
}

pub(super) fn require_user(tables: &SecurityTables, name: &str) -> Result<(), Error> {
    tables.user(name).map(drop).ok_or_else(|| rejected(SecurityTables::unknown_user(name)))
}

//! Users and their passwords.

use tidelog_proto::v1;

use super::{Applied, Security};
use crate::Error;

/// A user that has a password or tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserDescription {
    /// The name.
    pub name: String,
    /// The stored forms of the user's password. Empty if the user has none.
    pub passwords: Vec<PasswordDescription>,
    /// The number of the user's API tokens.
    pub tokens: u32,
}

/// How a password is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PasswordDescription {
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: String,
    /// The number of PBKDF2 iterations.
    pub iterations: u32,
}

impl Security {
    /// Creates a user. Without a password, the user authenticates only with tokens.
    ///
    /// # Errors
    /// `DUPLICATE_RESOURCE` if the user exists, or `UNACCEPTABLE_CREDENTIAL` if the name or the
    /// password is not allowed. A password has 8 to 1,024 bytes.
    pub async fn create_user(&self, name: &str, password: Option<&str>) -> Result<Applied, Error> {
        let password = self.sendable(password)?;
        let request = v1::CreateUserRequest { name: name.to_owned(), password };
        let sent = self.change(request, |mut stub, it| async move { stub.create_user(it).await });
        Ok(Applied::new(sent.await?.unconfirmed_broker_ids))
    }

    /// Replaces a user's password, or removes it. Clients that use the old password stop working.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if the user does not exist, or `UNACCEPTABLE_CREDENTIAL`.
    pub async fn set_password(&self, name: &str, password: Option<&str>) -> Result<Applied, Error> {
        let password = self.sendable(password)?;
        let request = v1::SetPasswordRequest { name: name.to_owned(), password };
        let sent = self.change(request, |mut stub, it| async move { stub.set_password(it).await });
        Ok(Applied::new(sent.await?.unconfirmed_broker_ids))
    }

    /// Deletes a user with its password, tokens, ACLs and quotas, and ends its open streams. The caller
    /// becomes the user of its working routes.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if the user does not exist.
    pub async fn delete_user(&self, name: &str) -> Result<Applied, Error> {
        let request = v1::DeleteUserRequest { name: name.to_owned() };
        let sent = self.change(request, |mut stub, it| async move { stub.delete_user(it).await });
        Ok(Applied::new(sent.await?.unconfirmed_broker_ids))
    }

    /// Lists the users, sorted by name.
    ///
    /// # Errors
    /// See [`Security`].
    pub async fn users(&self) -> Result<Vec<UserDescription>, Error> {
        let request = v1::ListUsersRequest {};
        let sent = self.read(request, |mut stub, it| async move { stub.list_users(it).await });
        Ok(sent.await?.users.into_iter().map(user).collect())
    }

    /// A new password is a secret too, even if the client itself has no credentials.
    fn sendable(&self, password: Option<&str>) -> Result<Option<String>, Error> {
        let Some(password) = password else { return Ok(None) };
        self.cluster.addresses(None).iter().try_for_each(|it| self.cluster.check_private(it))?;
        Ok(Some(password.to_owned()))
    }
}

fn user(user: v1::User) -> UserDescription {
    let passwords = user.credentials.into_iter().map(|credential| PasswordDescription {
        mechanism: credential.mechanism,
        iterations: credential.iterations,
    });
    UserDescription { name: user.name, passwords: passwords.collect(), tokens: user.tokens }
}

//! Quotas, which limit what one user may use on each broker.

use tidelog_proto::v1;
use tidelog_types::user::QuotaKey;

use super::calls::non_empty;
use super::{Applied, Security};
use crate::Error;

/// A limit on what one user may use on each broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// A principal without its `User:`. `None` for the default, which applies separately to each
    /// user that has no quota with this key.
    pub user: Option<String>,
    /// What is limited.
    pub key: QuotaKey,
    /// The limit.
    pub value: u64,
}

/// A change for [`Security::set_quotas`]. The user `None` stands for the default quota.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct QuotaChange {
    user: Option<String>,
    key: QuotaKey,
    value: Option<u64>,
}

impl QuotaChange {
    /// Sets a limit, which must be at least 1.
    pub fn set(user: Option<&str>, key: QuotaKey, value: u64) -> Self {
        Self { value: Some(value), ..Self::unset(user, key) }
    }

    /// Removes a limit.
    pub fn unset(user: Option<&str>, key: QuotaKey) -> Self {
        Self { user: user.map(str::to_owned), key, value: None }
    }

    fn encode(self) -> Result<v1::Quota, Error> {
        let user = non_empty("user", self.user.as_deref())?;
        Ok(v1::Quota { user, key: self.key.name().to_owned(), value: self.value })
    }
}

impl Security {
    /// Sets or removes up to 10,000 quotas.
    ///
    /// # Errors
    /// If a change is invalid. None is made then.
    pub async fn set_quotas(
        &self,
        changes: impl IntoIterator<Item = QuotaChange>,
    ) -> Result<Applied, Error> {
        self.request_quotas(changes.into_iter().collect(), false).await
    }

    /// Checks that [`Security::set_quotas`] would accept the changes, without making them.
    ///
    /// # Errors
    /// The same as [`Security::set_quotas`].
    pub async fn check_quotas(
        &self,
        changes: impl IntoIterator<Item = QuotaChange>,
    ) -> Result<(), Error> {
        self.request_quotas(changes.into_iter().collect(), true).await.map(drop)
    }

    /// Lists the quotas, sorted by user. It omits those with a key that this version doesn't know.
    ///
    /// # Errors
    /// See [`Security`].
    pub async fn quotas(&self) -> Result<Vec<Quota>, Error> {
        let request = v1::ListQuotasRequest {};
        let sent = self.read(request, |mut stub, it| async move { stub.list_quotas(it).await });
        Ok(sent.await?.quotas.into_iter().filter_map(decode).collect())
    }

    async fn request_quotas(
        &self,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> Result<Applied, Error> {
        let quotas = changes.into_iter().map(QuotaChange::encode).collect::<Result<_, _>>()?;
        let request = v1::SetQuotasRequest { quotas, validate_only };
        let sent = self.change(request, |mut stub, it| async move { stub.set_quotas(it).await });
        Ok(Applied::new(sent.await?.unconfirmed_broker_ids))
    }
}

fn decode(quota: v1::Quota) -> Option<Quota> {
    let user = Some(quota.user).filter(|user| !user.is_empty());
    Some(Quota { user, key: QuotaKey::from_name(&quota.key)?, value: quota.value? })
}

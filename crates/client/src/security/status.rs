//! The caller's identity, and each broker's security state.

use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::join_all;
use tidelog_proto::v1;
use tidelog_types::{BrokerId, Timestamp};

use super::Security;
use super::calls::stub;
use crate::Error;
use crate::admin::PerItem;
use crate::cluster::OldBrokers;

/// Who the brokers take a client for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The principals of the client's OIDC groups, such as `Group:oidc:ops`.
    pub groups: Vec<String>,
    /// How the client authenticated: `none`, `password`, `token`, `certificate` or `oidc`.
    pub method: String,
    /// Whether the client is an administrator, to whom ACLs don't apply.
    pub is_admin: bool,
    /// When the credential expires, if it does.
    pub expires: Option<Timestamp>,
    /// The responding broker's `security.authorization`: `off`, `warn` or `enforce`.
    pub authorization: String,
}

/// One broker's security state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecurityDescription {
    /// The broker.
    pub broker: BrokerId,
    /// Its `security.authorization`: `off`, `warn` or `enforce`.
    pub authorization: String,
    /// In mode `warn`, the requests that mode `enforce` would have denied, most recent first.
    pub denials: Vec<Denial>,
    /// Problems that an operator should fix, one line each.
    pub warnings: Vec<String>,
}

/// A kind of request that mode `enforce` would deny.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Denial {
    /// The caller's principal.
    pub principal: String,
    /// The caller's IP address, if it is known.
    pub host: Option<String>,
    /// The missing permission, such as `Write on Topic "orders"`, or `credentials`.
    pub missing: String,
    /// How often it was missing.
    pub count: u64,
    /// How long ago it was last missing.
    pub age: Duration,
}

impl Security {
    /// Returns this client's identity. It needs no permission.
    ///
    /// # Errors
    /// If no broker responds, or the credentials are no longer valid.
    pub async fn who_am_i(&self) -> Result<Identity, Error> {
        let request = v1::WhoAmIRequest {};
        let response = self.read(request, |mut stub, it| async move { stub.who_am_i(it).await });
        let response = response.await?;
        Ok(Identity {
            principal: response.principal,
            groups: response.groups,
            method: response.method,
            is_admin: response.is_admin,
            expires: response.expires_time_ms.map(Timestamp),
            authorization: response.authorization,
        })
    }

    /// Asks every broker for its security state. The results are sorted by broker id.
    ///
    /// # Errors
    /// If no broker can list the brokers.
    pub async fn describe(&self) -> Result<PerItem<BrokerId, SecurityDescription>, Error> {
        let mut brokers = self.cluster.describe(self.cluster.request_timeout()).await?.brokers;
        brokers.retain(|broker| !broker.address.is_empty());
        brokers.sort_by_key(|broker| broker.id);
        let results = join_all(brokers.iter().map(|it| self.describe_at(&it.address))).await;
        Ok(brokers.iter().map(|broker| BrokerId(broker.id)).zip(results).collect())
    }

    /// Returns the security state of the broker at `address`.
    ///
    /// # Errors
    /// If that broker does not respond, or with `UNSUPPORTED` if it is too old.
    pub async fn describe_at(&self, address: &str) -> Result<SecurityDescription, Error> {
        let request = v1::DescribeSecurityRequest {};
        let call = |channel| {
            async move { stub(channel).describe_security(request).await }
                .map_err(OldBrokers::among(1).observer())
        };
        let response = self.cluster.request_at(address, call).await?;
        let denials = response.denials.into_iter().map(|denial| Denial {
            principal: denial.principal,
            host: Some(denial.host).filter(|host| !host.is_empty()),
            missing: denial.missing,
            count: denial.count,
            age: Duration::from_millis(denial.age_ms),
        });
        Ok(SecurityDescription {
            broker: BrokerId(response.broker_id),
            authorization: response.authorization,
            denials: denials.collect(),
            warnings: response.warnings,
        })
    }
}

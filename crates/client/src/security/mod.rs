//! Manages users, API tokens, ACLs and quotas.
//!
//! A change is atomic. Its call returns once every live broker has applied it, or after two more
//! seconds. The result then names the brokers that did not confirm it: until they reach the
//! controller again, they decide by the old rules.
//!
//! ```no_run
//! # async fn example(client: tidelog_client::Client) -> Result<(), tidelog_client::Error> {
//! use tidelog_client::acl::{Acl, AclOperation, ResourceType};
//!
//! let security = client.security();
//! security.create_user("shop", None).await?;
//! let write = Acl::allow("User:shop", AclOperation::Write, ResourceType::Topic, "orders");
//! security.create_acls([write]).await?;
//! let token = security.create_token("shop", None, "web shop").await?;
//! println!("{}", token.secret());
//! # Ok(()) }
//! ```

mod acls;
mod calls;
mod quotas;
mod status;
mod tokens;
mod users;

use std::sync::Arc;

use tidelog_types::BrokerId;

pub use acls::{AclCheck, AclDecision, DeletedAcls};
pub use quotas::{Quota, QuotaChange};
pub use status::{Denial, Identity, SecurityDescription};
pub use tokens::{CreatedToken, TokenDescription};
pub use users::{PasswordDescription, UserDescription};

use crate::cluster::Cluster;

/// Manages users, API tokens, ACLs and quotas. Clones are cheap.
///
/// Requests are retried until the [`crate::ClientBuilder::request_timeout`] expires. If an attempt
/// gets no response, its retry may find that the user now exists, or that the token is now gone.
/// Such an error has [`maybe_written`](crate::Error::maybe_written) set.
///
/// Every method can fail with `CLUSTER_AUTHORIZATION_FAILED`, or with `UNSUPPORTED` if the brokers
/// are too old. Changes fail with `SECURITY_DISABLED` while `security.authorization` is `off`.
#[derive(Clone, derive_more::Debug)]
#[debug("Security {{ .. }}")]
pub struct Security {
    cluster: Arc<Cluster>,
}

impl Security {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

/// The result of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Applied {
    /// The brokers that did not confirm the change.
    pub unconfirmed: Vec<BrokerId>,
}

impl Applied {
    fn new(unconfirmed: Vec<u32>) -> Self {
        Self { unconfirmed: brokers(unconfirmed) }
    }
}

fn brokers(ids: Vec<u32>) -> Vec<BrokerId> {
    ids.into_iter().map(BrokerId).collect()
}

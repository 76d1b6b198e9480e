//! What connects the core with the features, which are crates above it.
//!
//! A feature reaches down through [`Internals`]. The core reaches up through [`Features`], which
//! `tidelog-broker` implements once, and names no feature's code.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tidelog_metadata::{ContentRules, SecurityTables};
use tidelog_proto::v1::ReportAvailabilityResponse;
use tidelog_remote::Bucket;
use tidelog_state::queue::Delegator;
use tidelog_types::TopicName;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::groups::coordinator::Lags;
use crate::partition::AppendError;
use crate::{Core, Error, Session};

/// The state of one feature on one broker. Only that feature knows its type.
pub type Runtime = Box<dyn Any + Send + Sync>;

/// The steps of the core that features take part in.
pub trait Features: Debug + Send + Sync {
    /// The state of each feature, for [`Internals::runtime`].
    fn runtimes(&self) -> &[Runtime];

    /// Prepares the object store that replicas read from, before any replica opens.
    ///
    /// # Errors
    /// If its configuration is unusable.
    fn open_bucket(&self, core: &Core, cluster_id: &str) -> io::Result<Option<Arc<Bucket>>>;

    /// The background tasks. They start when the broker begins to serve, and a panic in one of them
    /// stops the broker.
    fn tasks(&self, core: &Arc<Core>, cluster: &Arc<Cluster>) -> Vec<BoxFuture<'static, ()>>;

    /// Checks the records of a batch whose framing is valid against the rules of their topic.
    fn validate<'a>(&self, batch: Validation<'a>) -> BoxFuture<'a, Result<(), AppendError>>;

    /// Adds this broker's warnings to its part of the cluster's health.
    fn add_warnings(&self, core: &Core, cluster: &Cluster, report: &mut ReportAvailabilityResponse);

    /// The warnings about routes. They follow from the metadata, so one broker finds all of them.
    fn route_warnings<'a>(
        &self,
        core: &'a Arc<Core>,
        cluster: &'a Cluster,
    ) -> BoxFuture<'a, Vec<String>>;
}

/// A batch whose records must be checked before it is appended.
#[derive(Clone, Copy, Debug)]
pub struct Validation<'a> {
    /// The broker that leads the partition.
    pub core: &'a Core,
    /// Its cluster.
    pub cluster: &'a Cluster,
    /// The batch's topic.
    pub topic: &'a TopicName,
    /// What the topic's configs demand of a record.
    pub rules: ContentRules,
    /// The batch.
    pub batch: &'a Bytes,
    /// When the producer stops waiting.
    pub deadline: Instant,
}

impl<'a> Validation<'a> {
    /// Runs the check. One bad record refuses the whole batch.
    pub fn run(self) -> BoxFuture<'a, Result<(), AppendError>> {
        self.core.features.validate(self)
    }
}

/// The access to a broker that needs no authorization.
///
/// A trait's methods can be called only where the trait can be named. Listeners don't depend on this
/// crate, and `tidelog-listener` does not export the trait, so they reach data only through a
/// [`Session`].
pub trait Internals {
    /// The cluster, once the broker is part of one that serves.
    ///
    /// # Errors
    /// A retriable error that says what the broker is waiting for.
    fn cluster(&self) -> Result<Arc<Cluster>, Error>;

    /// The cluster, if there is one, even if it does not serve yet.
    fn running(&self) -> Option<Arc<Cluster>>;

    /// The users, tokens, ACLs and quotas.
    ///
    /// # Errors
    /// A retriable error until the broker has caught up with the metadata.
    fn security_tables(&self) -> Result<Arc<SecurityTables>, Error>;

    /// The measured lag of the consumer groups that this broker coordinates.
    fn lags(&self) -> &Lags;

    /// The state of the feature that has this type.
    fn runtime<T: Any>(&self) -> &T;

    /// Opens a session for a caller on the internal listener, which is trusted.
    fn peer_session(self: &Arc<Self>) -> Session;

    /// Opens a session for a task of this broker. Unlike a peer's calls, its calls are forwarded.
    fn own_session(self: &Arc<Self>) -> Session;

    /// Opens a session for a task that this broker does on behalf of `delegator`, whose current ACLs
    /// apply.
    fn delegated_session(self: &Arc<Self>, delegator: &Delegator) -> Session;
}

// `Self::` calls the inherent method of the same name, which only this crate can see.
impl Internals for Core {
    fn cluster(&self) -> Result<Arc<Cluster>, Error> {
        Self::cluster(self)
    }

    fn running(&self) -> Option<Arc<Cluster>> {
        Self::running(self)
    }

    fn security_tables(&self) -> Result<Arc<SecurityTables>, Error> {
        Self::security_tables(self)
    }

    fn lags(&self) -> &Lags {
        &self.lags
    }

    fn runtime<T: Any>(&self) -> &T {
        let found = self.features.runtimes().iter().find_map(|runtime| runtime.downcast_ref());
        found.expect("the broker creates the state of every feature")
    }

    fn peer_session(self: &Arc<Self>) -> Session {
        Self::peer_session(self)
    }

    fn own_session(self: &Arc<Self>) -> Session {
        Self::own_session(self)
    }

    fn delegated_session(self: &Arc<Self>, delegator: &Delegator) -> Session {
        Self::delegated_session(self, delegator)
    }
}

//! The only way for a protocol front end to reach topics, consumer groups and the cluster.

use std::sync::Arc;

use tidelog_types::ErrorCode;
use tracing::debug;

use crate::auth::{Caller, Operation, Principal, Resource};
use crate::network::Endpoint;
use crate::{Core, Error};

/// One caller's access to the broker. Every method authorizes the caller first. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Session {
    pub(crate) core: Arc<Core>,
    caller: Arc<Caller>,
}

impl Core {
    /// Opens a session for a client of `listener`. Callers on the internal listener are brokers,
    /// and all others are anonymous.
    #[must_use]
    pub fn session(self: &Arc<Self>, listener: Endpoint, client_id: &str) -> Session {
        let principal = match listener {
            Endpoint::Internal => Principal::Broker,
            Endpoint::Client | Endpoint::Http | Endpoint::Kafka => Principal::Anonymous,
        };
        let caller = Arc::new(Caller { principal, listener, client_id: client_id.to_owned() });
        Session { core: Arc::clone(self), caller }
    }
}

impl Session {
    /// Completes once the broker stops, when streams should end.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        self.core.stopped()
    }

    /// Whether the caller may perform `operation` on `resource`.
    ///
    /// This is the only place that asks the authorizer. Brokers are trusted, because a forwarded call was
    /// authorized where it entered.
    #[must_use]
    pub fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.caller.principal == Principal::Broker
            || self.core.authorizer.allows(&self.caller, operation, resource)
    }

    /// Rejects the call unless the caller may perform `operation` on `resource`.
    pub(crate) fn authorize(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Error> {
        if self.is_allowed(operation, resource) {
            return Ok(());
        }
        // Names come from the client, so limit their length and escape them.
        let quote = |name: &str| format!("{:?}", format!("{name:.255}"));
        let (code, resource) = match resource {
            Resource::Cluster => (ErrorCode::ClusterAuthorizationFailed, "the cluster".to_owned()),
            Resource::Topic(name) => {
                (ErrorCode::TopicAuthorizationFailed, format!("topic {}", quote(name)))
            }
            Resource::Group(id) => {
                (ErrorCode::GroupAuthorizationFailed, format!("group {}", quote(id)))
            }
        };
        let Caller { principal, client_id, .. } = &*self.caller;
        debug!(?principal, client_id, ?operation, resource, "authorization denied");
        Err(Error::new(
            code,
            format!("not authorized: {operation:?} permission on {resource} is required"),
        ))
    }

    /// Whether a listing may show `resource` to the caller.
    pub(crate) fn may_describe(&self, resource: Resource<'_>) -> bool {
        self.is_allowed(Operation::Describe, resource)
    }

    /// Whether a call may be forwarded. A call from another broker is never forwarded again.
    pub(crate) fn may_forward(&self) -> bool {
        self.caller.principal != Principal::Broker
    }

    pub(crate) fn listener(&self) -> Endpoint {
        self.caller.listener
    }

    /// Completes the leader hint of an error with the leader's address on the caller's listener.
    pub(crate) fn locate(&self, mut error: Error) -> Error {
        if let Some(hint) = error.leader.take() {
            error.leader = self.core.running().map(|cluster| cluster.locate(hint, self.listener()));
        }
        error
    }
}

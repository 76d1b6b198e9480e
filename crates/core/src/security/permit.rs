//! Authorizes a write at its destination, however the record gets there.

use tidelog_types::{AUDIT_TOPIC, CONSUMER_GROUPS_TOPIC, ErrorCode, canary};

use crate::auth::{Operation, Resource};
use crate::{Error, Session};

/// How a write reaches its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The writer has chosen the topic, and needs Write on it.
    Direct,
    /// A user with Write on the topic has set up the route: a binding, or a named dead-letter queue.
    /// The writer needs no permission of its own, but a denial still wins.
    Delegated,
}

/// Proof that a principal may write to a topic.
#[derive(Clone, Copy, Debug)]
pub struct Permit<'a> {
    topic: &'a str,
}

impl<'a> Permit<'a> {
    /// Applies the ACLs of `writer` to `topic`, which need not exist.
    pub fn obtain(writer: &Session, topic: &'a str, route: Route) -> Result<Self, Error> {
        let resource = Resource::Topic(topic);
        match route {
            Route::Direct => writer.authorize(Operation::Write, resource)?,
            Route::Delegated if canary!(DestinationNotAuthorized) => return Ok(Self { topic }),
            Route::Delegated => writer.refuse_if_denied(Operation::Write, resource)?,
        }
        let is_brokers_own = writer.is_broker() && route == Route::Direct;
        if [AUDIT_TOPIC, CONSUMER_GROUPS_TOPIC].contains(&topic) && !is_brokers_own {
            let message = format!("not authorized: clients cannot change the topic {topic}");
            return Err(Error::new(ErrorCode::TopicAuthorizationFailed, message));
        }
        Ok(Self { topic })
    }

    /// The topic that may be written.
    pub const fn topic(self) -> &'a str {
        self.topic
    }
}

//! An audit event, and its JSON form.

use std::net::IpAddr;

use serde::Serialize;

use crate::{Core, Session};

/// What happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventKind {
    /// An administrative change was attempted.
    Change,
    LoginFailed,
    Denied,
    /// Mode `warn` let a request through that mode `enforce` would deny.
    WouldDeny,
    /// A principal used a permission for the first time in the current hour.
    Access,
    /// Events did not fit into the queue.
    Gap,
}

/// An event without its time and count, so that repeats compare equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Event {
    pub(crate) event: EventKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<IpAddr>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) listener: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) detail: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<String>,
    #[serde(skip)]
    pub(crate) is_failure: bool,
}

#[derive(Serialize)]
struct Stamped<'a> {
    time_ms: i64,
    broker: u32,
    #[serde(flatten)]
    event: &'a Event,
    count: u64,
}

impl Event {
    pub(crate) fn new(event: EventKind) -> Self {
        let (principal, host, listener, action, resource, detail, outcome) = Default::default();
        Self {
            event,
            principal,
            host,
            listener,
            action,
            resource,
            detail,
            outcome,
            is_failure: false,
        }
    }

    /// An event about something that the caller of `session` did.
    pub(crate) fn by(
        session: &Session,
        kind: EventKind,
        action: &'static str,
        resource: String,
    ) -> Self {
        Self {
            principal: Some(session.login.principal.clone()),
            host: session.host(),
            listener: session.caller().listener.as_str(),
            action,
            resource: Some(resource),
            ..Self::new(kind)
        }
    }

    pub(super) fn to_json(&self, core: &Core, count: u64) -> String {
        let (time_ms, broker) = (core.now().0, core.config.broker().0);
        serde_json::to_string(&Stamped { time_ms, broker, event: self, count })
            .expect("an event has only strings and numbers")
    }
}

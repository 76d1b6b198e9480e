//! Records administrative changes with their outcome.

use std::fmt::Display;

use tidelog_types::ErrorCode;

use super::{Event, EventKind};
use crate::config::AuthorizationMode;
use crate::limits::SECURITY_CHANGES_MAX;
use crate::{Error, Session};

/// One item of an administrative request.
#[derive(Clone, Debug)]
pub struct Change {
    /// The name of the action, such as `CreateTopic`.
    pub action: &'static str,
    /// The changed resource, with its type.
    pub resource: String,
    detail: String,
}

impl Change {
    /// A change to the resource `name` of type `kind`, such as `Topic`. The name and the detail come
    /// from the client, so they are truncated.
    pub fn new(action: &'static str, kind: &str, name: impl Display, detail: impl Display) -> Self {
        let resource = format!("{kind}:{:.512}", name.to_string());
        Self { action, resource, detail: format!("{:.1024}", detail.to_string()) }
    }

    /// A change to a topic.
    pub fn topic(action: &'static str, name: &str, detail: impl Display) -> Self {
        Self::new(action, "Topic", name, detail)
    }

    /// A change to the cluster.
    pub fn cluster(action: &'static str, detail: impl Display) -> Self {
        Self { resource: "Cluster".to_owned(), ..Self::new(action, "", "", detail) }
    }
}

/// Changes whose outcome is not known yet. If this is dropped, because the client disconnected,
/// they are recorded with the outcome `unknown`: they may still take effect.
#[derive(Debug)]
pub(crate) struct PendingChanges<'a> {
    session: &'a Session,
    changes: Vec<Change>,
}

impl Session {
    /// Starts to audit a request. A forwarded request was audited on the broker where it entered.
    pub(crate) fn begin_changes(
        &self,
        changes: impl IntoIterator<Item = Change>,
    ) -> PendingChanges<'_> {
        let is_audited = self.core.authorization() != AuthorizationMode::Off && !self.is_broker();
        let count = if is_audited { SECURITY_CHANGES_MAX } else { 0 };
        PendingChanges { session: self, changes: changes.into_iter().take(count).collect() }
    }

    /// Runs `call`, which makes all of `changes` or none, and audits them.
    pub async fn audited<T>(
        &self,
        changes: impl IntoIterator<Item = Change>,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let pending = self.begin_changes(changes);
        let result = call.await;
        pending.finish(|_| result.as_ref().err());
        result
    }

    /// Records changes that a task of this broker has made without a client's request.
    pub fn audit_own(&self, changes: Vec<Change>) {
        if self.core.authorization() != AuthorizationMode::Off {
            PendingChanges { session: self, changes }.finish(|_| None);
        }
    }
}

impl PendingChanges<'_> {
    /// Records the outcomes. `error` returns the error of the change at an index, if it failed.
    pub(crate) fn finish<'e>(mut self, error: impl Fn(usize) -> Option<&'e Error>) {
        use ErrorCode::{
            ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed,
        };
        let (core, audit) = (&self.session.core, &self.session.core.security.audit);
        for (index, change) in std::mem::take(&mut self.changes).into_iter().enumerate() {
            match error(index).map(|error| (error, error.error_code())) {
                None => audit.record(core, &self.event(change, "ok"), 1),
                // The denial has its own event.
                Some((
                    _,
                    Ok(
                        TopicAuthorizationFailed
                        | GroupAuthorizationFailed
                        | ClusterAuthorizationFailed,
                    ),
                )) => {}
                Some((error, _)) if error.maybe_written => {
                    audit.record(core, &self.event(change, "unknown"), 1)
                }
                Some((error, _)) => audit.record_repeated(core, self.event(change, &error.name)),
            }
        }
    }

    fn event(&self, Change { action, resource, detail }: Change, outcome: &str) -> Event {
        let (detail, outcome) =
            (Some(detail).filter(|it| !it.is_empty()), Some(outcome.to_owned()));
        Event { detail, outcome, ..Event::by(self.session, EventKind::Change, action, resource) }
    }
}

impl Drop for PendingChanges<'_> {
    fn drop(&mut self) {
        let core = &self.session.core;
        for change in std::mem::take(&mut self.changes) {
            core.security.audit.record(core, &self.event(change, "unknown"), 1);
        }
    }
}

//! The requests that mode `warn` has let through, and that mode `enforce` would deny.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use tidelog_metadata::AclTable;
use tidelog_proto::v1::Denial;
use tidelog_types::acl::{AclOperation, RESOURCE_NAME_BYTES_MAX, ResourceType};
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use super::policy::{Action, Subject, decide};

/// How many kinds of denial are kept. The least recent one makes room for a new one.
const KINDS_MAX: usize = 100;

/// The kinds of denial, with the most recent last.
#[derive(Debug, Default)]
pub(crate) struct Denials(Mutex<Vec<Kind>>);

#[derive(Debug)]
struct Kind {
    principal: String,
    groups: Arc<[String]>,
    host: Option<IpAddr>,
    /// The missing permission, or `None` if the caller had no credentials.
    missing: Option<(AclOperation, ResourceType, String)>,
    count: u64,
    last: Instant,
}

impl Kind {
    fn action(&self) -> Option<Action<'_>> {
        let (operation, resource_type, name) = self.missing.as_ref()?;
        Some(Action { operation: *operation, resource_type: *resource_type, name })
    }
}

impl Denials {
    /// Counts a denial. `missing` is `None` if the caller had no credentials.
    pub(crate) fn record(&self, subject: Subject<'_>, missing: Option<Action<'_>>) {
        // A longer name is invalid, so its request fails in every mode.
        if missing.is_some_and(|action| action.name.len() > RESOURCE_NAME_BYTES_MAX) {
            return;
        }
        let (mut kinds, last) = (self.0.locked(), Instant::now());
        let is_same = |it: &Kind| {
            (&*it.principal, it.host, it.action()) == (subject.principal, subject.host, missing)
        };
        let kind = match kinds.iter().rposition(is_same).map(|at| kinds.remove(at)) {
            Some(kind) => Kind { count: kind.count + 1, last, ..kind },
            None => Kind {
                principal: subject.principal.to_owned(),
                groups: subject.groups.into(),
                host: subject.host,
                missing: missing.map(|it| (it.operation, it.resource_type, it.name.to_owned())),
                count: 1,
                last,
            },
        };
        if kinds.len() == KINDS_MAX {
            kinds.remove(0);
        }
        kinds.push(kind);
    }

    /// The denials that `acls` would still cause, most recent first.
    pub(crate) fn list(&self, acls: &AclTable) -> Vec<Denial> {
        let is_denied = |kind: &&Kind| {
            let Kind { principal, groups, host, .. } = kind;
            let subject = Subject { principal, groups, host: *host, is_admin: false };
            kind.action().is_none_or(|action| !decide(acls, subject, action).is_allowed())
        };
        let describe = |kind: &Kind| Denial {
            principal: kind.principal.clone(),
            host: kind.host.map(|host| host.to_string()).unwrap_or_default(),
            missing: kind.action().map_or_else(|| "credentials".to_owned(), |it| it.to_string()),
            count: kind.count,
            age_ms: kind.last.elapsed().as_millis() as u64,
        };
        self.0.locked().iter().rev().filter(is_denied).map(describe).collect()
    }
}

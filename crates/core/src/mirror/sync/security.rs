//! Copies a source's ACLs, and from Tidelog also its users, tokens and quotas.
//!
//! The metadata remembers what the mirror has copied. So a revocation at the source takes effect
//! here too, and this cluster's own users and ACLs stay as they are.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_kafka::messages::DescribeAclsRequest;
use tidelog_proto::v1::{self, ExportToMirrorRequest};
use tidelog_state::metadata::{MirrorChange, SecurityChange, SecurityTables, Token};
use tidelog_types::Timestamp;
use tidelog_types::acl::{Acl, Permission};
use tracing::info;

use super::Findings;
use crate::Error;
use crate::mirror::link::{Link, find};
use crate::mirror::source::{Layout, check, failed};
use crate::security::audit::changes::Change;

/// The value of a filter's field that matches everything.
const ANY: i8 = 1;
const CHANGES_PER_COMMAND: usize = 1_000;

/// This cluster's tables, and the part of them that the mirror has copied.
struct Local<'a> {
    all: &'a SecurityTables,
    copied: &'a SecurityTables,
}

pub(super) async fn copy(
    link: &Link,
    layout: &Layout,
    findings: &mut Findings,
) -> Result<(), Error> {
    let acls = acls(link, layout, findings).await?;
    let users = users(link).await?;
    let machine = link.cluster.machine();
    let local = Local { all: machine.security(), copied: &find(&machine, &link.name)?.copied };
    let mut changes = acls.map(|acls| local.acl_changes(&acls)).unwrap_or_default();
    if let Some(source) = users {
        changes.extend(local.user_changes(&source, link.core.now(), findings));
        changes.extend(local.quota_changes(&source));
    }
    for changes in changes.chunks(CHANGES_PER_COMMAND) {
        link.change(MirrorChange::CopySecurity(changes.to_vec())).await?;
        info!(
            mirror = link.name,
            changes = changes.len(),
            "copied changes to users, tokens, ACLs or quotas"
        );

        link.core.own_session().audit_own(changes.iter().map(Change::from).collect());
    }
    Ok(())
}

/// The source's ACLs, if the mirror copies them.
pub(in crate::mirror) async fn acls(
    link: &Link,
    layout: &Layout,
    findings: &mut Findings,
) -> Result<Option<BTreeSet<Acl>>, Error> {
    if !link.settings.copies_acls {
        return Ok(None);
    }
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let response = link.call(&layout.contact, &request).await?;
    check(response.error_code, "describe its ACLs")?;
    let mut acls = BTreeSet::new();
    for resource in response.resources {
        for entry in resource.acls {
            let acl = Acl::try_from(v1::Acl {
                principal: entry.principal.clone(),
                resource_type: resource.resource_type.into(),
                name: resource.resource_name.clone(),
                pattern_type: resource.pattern_type.into(),
                host: entry.host,
                operation: entry.operation.into(),
                permission: entry.permission_type.into(),
            });
            match acl.and_then(|acl| acl.validate().map(|()| acl).map_err(failed)) {
                Ok(acl) => _ = acls.insert(acl),
                Err(error) => findings.note(format_args!(
                    "an ACL of {} on {} is not copied: {}",
                    entry.principal, resource.resource_name, error.message
                )),
            }
        }
    }
    Ok(Some(acls))
}

/// The source's users, tokens and quotas, if the mirror copies them.
pub(in crate::mirror) async fn users(link: &Link) -> Result<Option<SecurityTables>, Error> {
    if !link.settings.copies_users {
        return Ok(None);
    }
    let exported = link
        .source
        .native()?
        .call(&ExportToMirrorRequest { users: true, ..Default::default() })
        .await?;
    link.check_cluster(&exported.cluster_id)?;
    SecurityTables::decode(&exported.users).map(Some).map_err(failed)
}

/// After a rejoin, takes over the entries that the source's mirror `theirs` once copied from here.
/// Otherwise a user that was deleted there during the outage would return with the failback.
pub(in crate::mirror) async fn inherit(link: &Link, theirs: &str) -> Result<(), Error> {
    let machine = link.cluster.machine();
    let settings = &find(&machine, &link.name)?.settings;
    if !settings.copies_users && !settings.copies_acls {
        return Ok(());
    }
    let request = ExportToMirrorRequest { users: false, copied_by: theirs.to_owned() };
    let exported = link.source.native()?.call(&request).await?;
    link.check_cluster(&exported.cluster_id)?;
    let copied = SecurityTables::decode(&exported.copied).map_err(failed)?;
    for changes in shared(&copied, link.cluster.machine().security()).chunks(CHANGES_PER_COMMAND) {
        link.change(MirrorChange::CopySecurity(changes.to_vec())).await?;
    }
    Ok(())
}

/// The changes that add what both tables have.
fn shared(copied: &SecurityTables, local: &SecurityTables) -> Vec<SecurityChange> {
    let local_acls = BTreeSet::from_iter(local.acls().iter());
    let local_quotas = BTreeSet::from_iter(local.quotas());
    let users = copied.users().filter(|(name, _)| local.user(name).is_some());
    let tokens = copied.tokens().filter(|token| local.token(token.id) == Some(token));
    let acls = copied.acls().iter().filter(|acl| local_acls.contains(acl));
    let quotas = copied.quotas().filter(|quota| local_quotas.contains(quota));
    users
        .map(|(name, _)| SecurityChange::AddUser(name.to_owned()))
        .chain(tokens.cloned().map(SecurityChange::AddToken))
        .chain(acls.cloned().map(SecurityChange::AddAcl))
        .chain(
            quotas.map(|(key, user, value)| {
                SecurityChange::SetQuota(user.to_owned(), key, Some(value))
            }),
        )
        .collect()
}

impl Local<'_> {
    /// The changes that take a permission away come first, in case they need several commands.
    fn acl_changes(&self, source: &BTreeSet<Acl>) -> Vec<SecurityChange> {
        let all = BTreeSet::from_iter(self.all.acls().iter());

        let added = source.iter().filter(|acl| !all.contains(acl));
        let added = added
            .map(|acl| (acl.permission == Permission::Allow, SecurityChange::AddAcl(acl.clone())));
        let removed = self.copied.acls().iter().filter(|acl| !source.contains(acl));
        let removed = removed.map(|acl| {
            (acl.permission == Permission::Deny, SecurityChange::DeleteAcl(acl.clone()))
        });
        let mut changes = Vec::from_iter(added.chain(removed));
        changes.sort_by_key(|(grants, _)| *grants);
        changes.into_iter().map(|(_, change)| change).collect()
    }

    fn user_changes(
        &self,
        source: &SecurityTables,
        now: Timestamp,
        findings: &mut Findings,
    ) -> Vec<SecurityChange> {
        let gone = self.copied.users().filter(|(name, _)| source.user(name).is_none());
        let mut changes =
            Vec::from_iter(gone.map(|(name, _)| SecurityChange::DeleteUser(name.to_owned())));
        let revoked = self.copied.tokens().filter(|token| source.token(token.id).is_none());
        changes.extend(revoked.map(|token| SecurityChange::DeleteToken(token.id)));
        let shared = source.tokens().filter(|token| self.all.token(token.id) == Some(token));
        let with_shared_token = BTreeSet::from_iter(shared.map(|token| token.user.as_str()));
        let mut followed = BTreeSet::new();
        for (name, user) in source.users() {
            let local = self.all.user(name);
            // After a failback, the same credential shows that it is the same user.
            let is_same = with_shared_token.contains(name)
                || local == Some(user) && user.verifiers().len() > 0;
            if local.is_some() && self.copied.user(name).is_none() && !is_same {
                findings.note(format_args!(
                    "user {name} is not copied, because it already exists here"
                ));
                continue;
            }
            followed.insert(name);
            if local != Some(user) || self.copied.user(name).is_none() {
                changes.push(SecurityChange::AddUser(name.to_owned()));
                let old = local
                    .into_iter()
                    .flat_map(|local| local.verifiers())
                    .filter(|old| user.verifier(old.mechanism).is_none());
                changes.extend(
                    old.map(|old| SecurityChange::DeleteVerifier(name.to_owned(), old.mechanism)),
                );
                changes.extend(
                    user.verifiers()
                        .map(|new| SecurityChange::SetVerifier(name.to_owned(), (**new).clone())),
                );
            }
        }
        let tokens = source
            .tokens()
            .filter(|token| followed.contains(token.user.as_str()) && self.lacks(token, now));
        changes.extend(tokens.cloned().map(SecurityChange::AddToken));
        changes
    }

    fn lacks(&self, token: &Token, now: Timestamp) -> bool {
        token.expires.is_none_or(|expiry| expiry > now)
            && self
                .all
                .token(token.id)
                .is_none_or(|local| local == token && self.copied.token(token.id).is_none())
    }

    /// A quota that was set in this cluster stays.
    fn quota_changes(&self, source: &SecurityTables) -> Vec<SecurityChange> {
        let [source, all, copied] = [source, self.all, self.copied].map(|tables| {
            BTreeMap::from_iter(tables.quotas().map(|(key, user, value)| ((key, user), value)))
        });
        let keys = BTreeSet::from_iter(source.keys().chain(copied.keys())).into_iter();
        let changed = keys.filter(|key| {
            source.get(key) != copied.get(key)
                && [copied.get(key), source.get(key)].contains(&all.get(key))
        });
        changed
            .map(|at @ (key, user)| {
                SecurityChange::SetQuota((*user).to_owned(), *key, source.get(at).copied())
            })
            .collect()
    }
}

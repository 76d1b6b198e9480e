//! Copies a source's ACLs, and from Tidelog also its users, tokens and quotas.
//!
//! The metadata remembers the source's entries as the mirror has copied them. That is the base of a
//! three-way merge: the source's changes take effect here, and so do this cluster's own. In particular,
//! access that either side has removed never returns.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_metadata::{MirrorChange, SecurityChange, SecurityTables, Token, User};
use tidelog_proto::v1::ExportToMirrorRequest;
use tidelog_types::acl::Acl;
use tidelog_types::inventory::Kind;
use tidelog_types::{CollectTree, Tree};
use tracing::info;

use super::acls::{self, is_grant};
use super::{Pass, Run};
use crate::link::{Link, find};
use crate::source::{Layout, failed};

pub(crate) const CHANGES_PER_COMMAND: usize = 1_000;

/// This cluster's tables, and what the mirror has copied.
struct Local<'a> {
    run: &'a Run<'a>,
    all: &'a SecurityTables,
    copied: &'a SecurityTables,
    /// What all mirrors of the same source have copied.
    bases: Vec<&'a SecurityTables>,
}

pub(super) async fn copy(run: &Run<'_>, layout: &Layout) -> Result<(), Error> {
    let link = run.link;
    let acls = if link.settings.copies_acls { Some(acls::read(run, layout).await?) } else { None };
    let users = users(link).await?;
    let machine = link.cluster.machine();
    let siblings = machine
        .mirrors()
        .all()
        .values()
        .filter(|mirror| mirror.settings.source_cluster == link.settings.source_cluster);
    let local = Local {
        run,
        all: machine.security(),
        copied: &find(&machine, &link.name)?.copied,
        bases: siblings.map(|mirror| &mirror.copied).collect(),
    };
    let mut changes =
        acls.map(|acls| local.acl_changes(layout, acls, users.as_ref())).unwrap_or_default();
    if let Some(source) = users {
        changes.extend(local.user_changes(&source));
        changes.extend(local.quota_changes(&source));
    }
    let is_comparison = run.pass == Pass::Compare;
    for changes in changes.chunks(if is_comparison { 1 } else { CHANGES_PER_COMMAND }) {
        let (kind, what) = describe(&changes[0]);
        // No grant may follow a denial that has failed.
        if !run.about(kind).apply(what, store(link, changes).boxed()).await && !is_comparison {
            break;
        }
    }
    Ok(())
}

async fn store(link: &Link, changes: &[SecurityChange]) -> Result<(), Error> {
    link.change(MirrorChange::CopySecurity(changes.to_vec())).await?;
    info!(
        mirror = link.name,
        changes = changes.len(),
        "copied changes to users, tokens, ACLs or quotas"
    );
    link.core.own_session().audit_own(changes.iter().map(Change::from).collect());
    Ok(())
}

/// What a change is about.
pub(crate) fn describe(change: &SecurityChange) -> (Kind, String) {
    match change {
        SecurityChange::AddUser(name)
        | SecurityChange::DeleteUser(name)
        | SecurityChange::SetVerifier(name, _)
        | SecurityChange::DeleteVerifier(name, _) => (Kind::Users, format!("user {name}")),
        SecurityChange::AddToken(Token { id, user, .. }) => {
            (Kind::Tokens, format!("token {id:016x} of user {user}"))
        }
        SecurityChange::DeleteToken(id) => (Kind::Tokens, format!("token {id:016x}")),
        SecurityChange::AddAcl(acl) | SecurityChange::DeleteAcl(acl) => {
            (Kind::Acls, format!("the ACL {acl}"))
        }
        SecurityChange::SetQuota(user, key, _) => {
            (Kind::Quotas, format!("the quota {} of user {user:?}", key.name()))
        }
        _ => (Kind::Acls, "the ACLs".to_owned()),
    }
}

/// The source's users, tokens and quotas, if the mirror copies them.
pub(crate) async fn users(link: &Link) -> Result<Option<SecurityTables>, Error> {
    if !link.settings.copies_users {
        return Ok(None);
    }
    let exported = link.export(ExportToMirrorRequest { users: true, ..Default::default() }).await?;
    SecurityTables::decode(&exported.users).map(Some).map_err(failed)
}

impl Local<'_> {
    /// The changes that take a permission away come first, in case they need several commands.
    fn acl_changes(
        &self,
        layout: &Layout,
        mut wanted: BTreeSet<Acl>,
        users: Option<&SecurityTables>,
    ) -> Vec<SecurityChange> {
        let all = BTreeSet::from_items(self.all.acls().iter());
        let base = BTreeSet::from_items(self.bases.iter().flat_map(|base| base.acls().iter()));
        let is_of_deleted_user = |acl: &Acl| {
            acl.principal.strip_prefix("User:").zip(users).is_some_and(|(name, source)| {
                self.copied.user(name).is_some() && source.user(name).is_none()
            })
        };
        let held =
            base.intersection(&all).copied().filter(|acl| !is_of_deleted_user(acl)).collect_tree();
        acls::spare_promoted(self.run, layout, &held, &mut wanted);
        acls::note_own(
            self.run,
            layout,
            all.difference(&base).copied().filter(|acl| !wanted.contains(acl)),
        );
        let mut changes = Vec::new();
        for acl in wanted.iter().filter(|acl| !all.contains(acl)) {
            match SecurityChange::AddAcl(acl.clone()) {
                change if is_grant(acl) && base.contains(acl) => self.stay_deleted(&change),
                change => changes.push((is_grant(acl), change)),
            }
        }
        let removed = self.copied.acls().iter().filter(|acl| !wanted.contains(acl));
        changes.extend(removed.map(|acl| (!is_grant(acl), SecurityChange::DeleteAcl(acl.clone()))));
        changes.sort_by_key(|(grants, _)| *grants);
        changes.into_iter().map(|(_, change)| change).collect()
    }

    fn user_changes(&self, source: &SecurityTables) -> Vec<SecurityChange> {
        let scope = self.run.about(Kind::Users);
        let gone = self.copied.users().filter(|(name, _)| source.user(name).is_none());
        let mut changes =
            Vec::from_iter(gone.map(|(name, _)| SecurityChange::DeleteUser(name.to_owned())));
        let revoked = self.copied.tokens().filter(|token| source.token(token.id).is_none());
        changes.extend(revoked.map(|token| SecurityChange::DeleteToken(token.id)));
        let shared = source.tokens().filter(|token| self.all.token(token.id) == Some(token));
        let with_shared_token = BTreeSet::from_items(shared.map(|token| token.user.as_str()));
        let mut followed = BTreeSet::new();
        for (name, user) in source.users() {
            let local = self.all.user(name);
            let base = self.copied.user(name);
            // After a failback, the same credential shows that it is the same user.
            let is_same = with_shared_token.contains(name)
                || local == Some(user) && user.verifiers().len() > 0;
            if local.is_none() && self.bases.iter().any(|base| base.user(name).is_some()) {
                self.stay_deleted(&SecurityChange::AddUser(name.to_owned()));
                continue;
            } else if local.is_some() && base.is_none() && !is_same {
                let text = format!("user {name} is not copied, because it already exists here");
                // A cluster file creates a user without a password.
                if local.is_some_and(|local| local.verifiers().len() == 0)
                    && user.verifiers().len() > 0
                {
                    scope.ask(&format!("user:{name}"), format_args!("{text} without a password"));
                } else {
                    scope.note(text);
                }
                continue;
            } else if base != Some(user) {
                changes.extend(replacement(name, [local, base], user));
            } else if local != Some(user) {
                scope.differ(format_args!(
                    "user {name} keeps the password that was set here, until the source changes it"
                ));
            }
            followed.insert(name);
        }
        let now = self.run.link.core.now();
        for token in source.tokens().filter(|token| {
            followed.contains(token.user.as_str())
                && token.expires.is_none_or(|expiry| expiry > now)
        }) {
            let change = SecurityChange::AddToken(token.clone());
            match self.all.token(token.id) {
                None if self.bases.iter().any(|base| base.token(token.id).is_some()) => {
                    self.stay_deleted(&change)
                }
                Some(local) if local != token || self.copied.token(token.id).is_some() => {}
                _ => changes.push(change),
            }
        }
        changes
    }

    fn stay_deleted(&self, skipped: &SecurityChange) {
        let (kind, what) = describe(skipped);
        self.run.about(kind).differ(format_args!("{what} was deleted here, and stays deleted: delete it at the source too, or create it again here"));
    }

    /// A quota that was set in this cluster stays.
    fn quota_changes(&self, source: &SecurityTables) -> Vec<SecurityChange> {
        let [source, all, copied] = [source, self.all, self.copied].map(|tables| {
            BTreeMap::from_items(tables.quotas().map(|(key, user, value)| ((key, user), value)))
        });
        for (at @ (key, user), value) in &source {
            if ![Some(value), copied.get(at)].contains(&all.get(at)) {
                self.run.about(Kind::Quotas).note(format_args!(
                    "the quota {} of user {user:?} keeps the value that was set here",
                    key.name()
                ));
            }
        }
        let keys = BTreeSet::from_items(source.keys().chain(copied.keys())).into_iter();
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

/// The changes that turn the `old` versions of a user into `new`.
fn replacement(name: &str, old: [Option<&User>; 2], new: &User) -> Vec<SecurityChange> {
    let dropped = old
        .into_iter()
        .flatten()
        .flat_map(User::verifiers)
        .filter(|old| new.verifier(old.mechanism).is_none());
    let mut changes = vec![SecurityChange::AddUser(name.to_owned())];
    changes
        .extend(dropped.map(|old| SecurityChange::DeleteVerifier(name.to_owned(), old.mechanism)));
    changes.extend(
        new.verifiers().map(|new| SecurityChange::SetVerifier(name.to_owned(), (**new).clone())),
    );
    changes
}

//! The ACL table, and the decision of Kafka's `StandardAuthorizer`: a matching denial wins, and
//! nothing is allowed without a matching ACL.
//!
//! The table is indexed by principal, resource type and name, so a decision looks only at the ACLs
//! whose name could match.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use tidelog_types::acl::{ANY_USER, Acl, AclOperation, Permission, ResourceType, WILDCARD};

/// One principal's ACLs for one resource type, by name.
type ByName = BTreeMap<String, BTreeSet<Acl>>;

/// A set of ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclTable {
    /// No inner map or set is empty, so equal sets of ACLs have equal tables.
    by_principal: BTreeMap<Arc<str>, Arc<BTreeMap<ResourceType, ByName>>>,
    len: usize,
}

/// The caller that a decision is about.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    principal: &'a str,
    groups: &'a [String],
    host: Option<IpAddr>,
}

impl<'a> Requester<'a> {
    /// A caller with its principal, the principals of its groups, and its address if it is known.
    #[must_use]
    pub const fn new(principal: &'a str, groups: &'a [String], host: Option<IpAddr>) -> Self {
        Self { principal, groups, host }
    }

    fn connects_from(self, host: &str) -> bool {
        let is_same = |ours: IpAddr| {
            host.parse::<IpAddr>().is_ok_and(|host| host.to_canonical() == ours.to_canonical())
        };
        host == WILDCARD || self.host.is_some_and(is_same)
    }
}

impl AclTable {
    /// The number of ACLs.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no ACLs.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All ACLs, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let by_name = self.by_principal.values().flat_map(|by_type| by_type.values());
        by_name.flat_map(BTreeMap::values).flatten()
    }

    /// The ACL that decides a request: a matching denial if there is one, or else a matching
    /// allowance. `None` means that the request is denied by default.
    #[must_use]
    pub fn decide(
        &self,
        requester: Requester<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> Option<&Acl> {
        let mut allowing = None;
        let candidates = self.indexes(requester, resource_type).flat_map(|it| candidates(it, name));
        for acl in candidates.filter(|acl| acl.covers(name) && requester.connects_from(&acl.host)) {
            if acl.permission == Permission::Allow {
                allowing = allowing.or(acl.operation.implies(operation).then_some(acl));
            } else if acl.operation == operation || acl.operation == AclOperation::All {
                return Some(acl);
            }
        }
        allowing
    }

    /// An ACL that allows `operation` on at least one resource of this type, if there is one.
    #[must_use]
    pub fn allows_any(
        &self,
        requester: Requester<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> Option<&Acl> {
        let decide = |name: &str| self.decide(requester, operation, resource_type, name);
        let is_allowing = |acl: &&Acl| acl.permission == Permission::Allow;
        // If any resource is allowed, one of these is: a name in an ACL, or that name followed by NUL.
        // The second stands for the other names under a prefix, because no literal ACL can deny it.
        self.indexes(requester, resource_type).flat_map(BTreeMap::keys).find_map(|name| {
            decide(name)
                .filter(is_allowing)
                .or_else(|| decide(&format!("{name}\0")).filter(is_allowing))
        })
    }

    fn indexes(
        &self,
        requester: Requester<'_>,
        resource_type: ResourceType,
    ) -> impl Iterator<Item = &ByName> {
        let groups = requester.groups.iter().map(String::as_str);
        let principals = [requester.principal, ANY_USER].into_iter().chain(groups);
        principals.filter_map(move |it| self.by_principal.get(it)?.get(&resource_type))
    }

    pub(super) fn insert(&mut self, acl: Acl) {
        let by_type = self.by_principal.entry(acl.principal.as_str().into()).or_default();
        let by_name = Arc::make_mut(by_type).entry(acl.resource_type).or_default();
        self.len += usize::from(by_name.entry(acl.name.clone()).or_default().insert(acl));
    }

    pub(super) fn remove(&mut self, acl: &Acl) {
        let Some(by_type) = self.by_principal.get_mut(acl.principal.as_str()) else { return };
        let by_type = Arc::make_mut(by_type);
        let Some(by_name) = by_type.get_mut(&acl.resource_type) else { return };
        let Some(acls) = by_name.get_mut(&acl.name) else { return };
        self.len -= usize::from(acls.remove(acl));
        if acls.is_empty() {
            by_name.remove(&acl.name);
        }
        by_type.retain(|_, by_name| !by_name.is_empty());
        if by_type.is_empty() {
            self.by_principal.remove(acl.principal.as_str());
        }
    }

    pub(super) fn remove_principal(&mut self, principal: &str) {
        let Some(by_type) = self.by_principal.remove(principal) else { return };
        self.len -= by_type.values().flat_map(BTreeMap::values).map(BTreeSet::len).sum::<usize>();
    }
}

/// The ACLs whose name is the wildcard or a prefix of `name`.
fn candidates<'a>(by_name: &'a ByName, name: &str) -> impl Iterator<Item = &'a Acl> {
    // Walk down the index from `name`. A key that is not a prefix of `name` shows that no longer
    // prefix exists than the part they have in common, so the walk skips to that part.
    let mut rest = Some(name);
    let prefixes = std::iter::from_fn(move || {
        loop {
            let upto = rest?;
            let below = (Bound::Unbounded, Bound::Included(upto));
            let (key, acls) = by_name.range::<str, _>(below).next_back()?;
            if upto.starts_with(key) {
                rest = key.char_indices().next_back().map(|(last, _)| &upto[..last]);
                return Some(acls);
            }
            let mut pairs = upto.char_indices().zip(key.chars());
            rest = pairs.find(|((_, ours), theirs)| ours != theirs).map(|((at, _), _)| &upto[..at]);
        }
    });
    prefixes.chain(by_name.get(WILDCARD)).flatten()
}

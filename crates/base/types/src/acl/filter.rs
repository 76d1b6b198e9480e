//! Selects ACLs to list or delete.

use super::{Acl, AclOperation, PatternType, Permission, ResourceType};

/// Selects ACLs. A field that is `None` matches all, so the default filter selects every ACL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclFilter {
    /// The principal, compared as text.
    pub principal: Option<String>,
    /// The resource type.
    pub resource_type: Option<ResourceType>,
    /// The resource name, compared as `pattern` says.
    pub name: Option<String>,
    /// How `name` is compared.
    pub pattern: PatternFilter,
    /// The host, compared as text.
    pub host: Option<String>,
    /// The operation. [`AclOperation::All`] selects only the ACLs that say `All`.
    pub operation: Option<AclOperation>,
    /// Whether to select the ACLs that allow or those that deny.
    pub permission: Option<Permission>,
}

/// How an [`AclFilter`] compares resource names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PatternFilter {
    /// Selects the ACLs with the same name, of any pattern type.
    #[default]
    Any,
    /// Selects the ACLs that apply to the named resource, including wildcards and prefixes.
    Match,
    /// Selects the ACLs with the same name and this pattern type.
    Only(PatternType),
}

impl PatternFilter {
    /// The number in Kafka's protocol and in gRPC.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Any => 1,
            Self::Match => 2,
            Self::Only(pattern_type) => pattern_type.code(),
        }
    }

    /// The value with this number, if there is one.
    #[must_use]
    pub fn from_code(code: impl Into<i32>) -> Option<Self> {
        match code.into() {
            1 => Some(Self::Any),
            2 => Some(Self::Match),
            code => PatternType::from_code(code).map(Self::Only),
        }
    }
}

impl AclFilter {
    /// Whether the filter selects `acl`.
    #[must_use]
    pub fn selects(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: &Option<T>, actual: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == actual)
        }
        let has_name = match self.pattern {
            PatternFilter::Any => is(&self.name, &acl.name),
            PatternFilter::Match => self.name.as_ref().is_none_or(|name| acl.covers(name)),
            PatternFilter::Only(only) => only == acl.pattern_type && is(&self.name, &acl.name),
        };
        has_name
            && is(&self.principal, &acl.principal)
            && is(&self.resource_type, &acl.resource_type)
            && is(&self.host, &acl.host)
            && is(&self.operation, &acl.operation)
            && is(&self.permission, &acl.permission)
    }
}

impl From<Acl> for AclFilter {
    /// The filter that selects exactly this ACL.
    fn from(acl: Acl) -> Self {
        Self {
            principal: Some(acl.principal),
            resource_type: Some(acl.resource_type),
            name: Some(acl.name),
            pattern: PatternFilter::Only(acl.pattern_type),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_match_looks_through_wildcards_and_prefixes() {
        let acl = |name| Acl::allow("User:a", AclOperation::Read, ResourceType::Topic, name);
        let prefixed = |name| acl(name).with_pattern_type(PatternType::Prefixed);
        let acls = [acl("orders"), prefixed("orders"), prefixed("or"), acl("*"), acl("or")];
        let selected = |pattern| {
            let filter = AclFilter { name: Some("orders".into()), pattern, ..AclFilter::default() };
            acls.each_ref().map(|acl| u8::from(filter.selects(acl)))
        };
        assert_eq!(selected(PatternFilter::Only(PatternType::Literal)), [1, 0, 0, 0, 0]);
        assert_eq!(selected(PatternFilter::Any), [1, 1, 0, 0, 0]);
        assert_eq!(selected(PatternFilter::Match), [1, 1, 1, 1, 0]);
    }
}

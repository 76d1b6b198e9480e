//! Access control lists, as in Kafka (KIP-11, with the prefixes of KIP-290).
//!
//! An [`Acl`] allows or denies one operation on some resources to one principal. A principal is
//! `User:NAME` or `Group:NAME`, and `User:*` stands for everyone.

mod filter;
mod terms;

use std::fmt;
use std::net::IpAddr;

use crate::names::is_topic_character;
pub use filter::{AclFilter, PatternFilter};
pub use terms::{AclOperation, PatternType, Permission, ResourceType, UnknownTerm};

/// The resource name or host that matches all.
pub const WILDCARD: &str = "*";

/// The principal that matches all callers.
pub const ANY_USER: &str = "User:*";

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The longest principal, in bytes.
pub const PRINCIPAL_BYTES_MAX: usize = 512;

/// The longest resource name, in bytes.
pub const RESOURCE_NAME_BYTES_MAX: usize = 255;

/// One rule of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Acl {
    /// The principal that the rule applies to, such as `User:alice`.
    pub principal: String,
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// The resource's name, the start of the names, or [`WILDCARD`].
    pub name: String,
    /// How `name` is compared.
    pub pattern_type: PatternType,
    /// The client's IP address, or [`WILDCARD`].
    pub host: String,
    /// The operation.
    pub operation: AclOperation,
    /// Whether the rule allows or denies the operation.
    pub permission: Permission,
}

impl Acl {
    /// A rule that allows `operation` on the resource `name`, from any host.
    #[must_use]
    pub fn allow(
        principal: impl Into<String>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: impl Into<String>,
    ) -> Self {
        Self {
            principal: principal.into(),
            resource_type,
            name: name.into(),
            pattern_type: PatternType::Literal,
            host: WILDCARD.to_owned(),
            operation,
            permission: Permission::Allow,
        }
    }

    /// Sets whether the rule allows or denies.
    #[must_use]
    pub fn with_permission(self, permission: Permission) -> Self {
        Self { permission, ..self }
    }

    /// Sets how the name is compared.
    #[must_use]
    pub fn with_pattern_type(self, pattern_type: PatternType) -> Self {
        Self { pattern_type, ..self }
    }

    /// Restricts the rule to clients with this IP address.
    #[must_use]
    pub fn with_host(self, host: impl Into<String>) -> Self {
        Self { host: host.into(), ..self }
    }

    /// Checks that the rule could match a request.
    ///
    /// # Errors
    /// Says which field is invalid.
    pub fn validate(&self) -> Result<(), InvalidAcl> {
        let Self { principal, name, host, .. } = self;
        validate_principal(principal)?;
        if !is_text(name, RESOURCE_NAME_BYTES_MAX) {
            return Err(InvalidAcl(format!(
                "a resource name must have 1 to {RESOURCE_NAME_BYTES_MAX} bytes and no control \
                 characters"
            )));
        }
        if self.resource_type == ResourceType::Cluster && !self.covers(CLUSTER_NAME) {
            return Err(InvalidAcl(format!("the cluster's name is {CLUSTER_NAME}, not {name:?}")));
        }
        if host != WILDCARD && host.parse::<IpAddr>().is_err() {
            let host = format!("{host:.64}");
            return Err(InvalidAcl(format!("host {host:?} is neither an IP address nor *")));
        }
        Ok(())
    }

    /// Checks a new rule for a mistyped or badly pasted name, with which a denial would protect
    /// nothing. Stored rules are exempt, so that they can still be listed and deleted.
    ///
    /// # Errors
    /// Says what is wrong with the principal's or the resource's name.
    pub fn validate_new(&self) -> Result<(), InvalidAcl> {
        self.validate()?;
        let Self { principal, name, .. } = self;
        let is_padded = |text: &str| text.trim() != text;
        let is_literal = self.pattern_type == PatternType::Literal;
        // A subject counts as a topic, and that of a Protobuf import is a path.
        let is_foreign = |c: &char| !is_topic_character(*c) && *c != '/';
        let problem = if principal.split_once(':').is_some_and(|(_, user)| is_padded(user)) {
            format!(
                "the name in the principal {principal:?} starts or ends with a space: remove it"
            )
        } else if is_literal && name == WILDCARD {
            return Ok(());
        } else if name.ends_with('*') {
            format!("{name:?} is not a pattern: use a prefixed ACL, or a literal * to match all")
        } else if is_literal && is_padded(name) {
            format!("the resource name {name:?} starts or ends with a space: remove it")
        } else if self.resource_type == ResourceType::Topic
            && let Some(character) = name.chars().find(is_foreign)
        {
            format!(
                "no topic can match {name:?}, because it contains {character:?}: use only \
                 letters, digits, '.', '_' and '-'"
            )
        } else {
            return Ok(());
        };
        Err(InvalidAcl(problem))
    }

    /// Whether the rule applies to the resource `name`, given that the resource type matches.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

impl fmt::Display for Acl {
    /// Writes the rule as in `Allow User:alice Read on Topic "orders"`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { permission, principal, operation, resource_type, name, .. } = self;
        write!(f, "{permission} {principal} {operation} on {resource_type}")?;
        match (resource_type, self.pattern_type) {
            (ResourceType::Cluster, _) => {}
            (_, PatternType::Literal) => write!(f, " {name:?}")?,
            (_, PatternType::Prefixed) => write!(f, " prefix {name:?}")?,
        }
        if self.host == WILDCARD { Ok(()) } else { write!(f, " from {}", self.host) }
    }
}

/// Checks that `principal` is `User:NAME` or `Group:NAME`.
///
/// # Errors
/// Says what is wrong with it.
pub fn validate_principal(principal: &str) -> Result<(), InvalidAcl> {
    if !is_text(principal, PRINCIPAL_BYTES_MAX) {
        return Err(InvalidAcl(format!(
            "a principal must have 1 to {PRINCIPAL_BYTES_MAX} bytes and no control characters"
        )));
    }
    match principal.split_once(':') {
        Some(("User" | "Group", name)) if !name.is_empty() => Ok(()),
        _ => Err(InvalidAcl(format!("principal {principal:?} must be User:NAME or Group:NAME"))),
    }
}

fn is_text(text: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&text.len()) && !text.contains(char::is_control)
}

/// Why an ACL or a principal is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidAcl(String);

#[cfg(test)]
mod tests {
    use super::*;

    fn read(principal: &str, name: &str) -> Acl {
        Acl::allow(principal, AclOperation::Read, ResourceType::Topic, name)
    }

    #[test]
    fn an_invalid_field_is_named() {
        let cluster = Acl::allow("User:a", AclOperation::Alter, ResourceType::Cluster, "prod");
        for (acl, expected) in [
            (read("alice", "t"), "must be User:NAME or Group:NAME"),
            (read("user:alice", "t"), "must be User:NAME or Group:NAME"),
            (read("User:", "t"), "must be User:NAME or Group:NAME"),
            (read("User:a\n", "t"), "no control characters"),
            (read("User:a", ""), "a resource name must have"),
            (read("User:a", "t").with_host("example.com"), "neither an IP address nor *"),
            (cluster, "the cluster's name is kafka-cluster"),
        ] {
            let message = acl.validate().unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
        assert_eq!(read("User:CN=a,O=b", "*").with_host("::1").validate(), Ok(()));
    }

    #[test]
    fn a_new_rule_needs_a_name_that_can_match() {
        let prefix = |name| read("User:a", name).with_pattern_type(PatternType::Prefixed);
        let group = |name| Acl::allow("User:a", AclOperation::Read, ResourceType::Group, name);
        let topics = ["orders ", " orders", "orders\u{a0}", "\u{feff}orders", "a,b", "orders*"];
        let others = [prefix("*"), prefix("shop "), group("billing "), read("User:a ", "t")];
        for acl in topics.map(|name| read("User:a", name)).into_iter().chain(others) {
            assert!(acl.validate().is_ok() && acl.validate_new().is_err(), "{acl}");
        }
        let topics = ["*", "shop.orders-1_a", "shop/money.proto"].map(|name| read("User:*", name));
        for acl in topics.into_iter().chain([prefix("."), group("team a"), group("*")]) {
            assert_eq!(acl.validate_new(), Ok(()));
        }
    }

    #[test]
    fn a_rule_reads_as_one_line() {
        let acl = read("User:a", "o").with_pattern_type(PatternType::Prefixed).with_host("::1");
        assert_eq!(acl.to_string(), r#"Allow User:a Read on Topic prefix "o" from ::1"#);
    }
}

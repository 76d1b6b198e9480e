//! The enums in an ACL, with Kafka's names and numbers.

use std::fmt;
use std::str::FromStr;

/// The error for a word that is not the name of an operation, resource type or other ACL term.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {0}")]
pub struct UnknownTerm(String);

macro_rules! terms {
    ($($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $code:literal,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$about])* $variant,)*
        }

        impl $name {
            /// All values.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The number in Kafka's protocol, in gRPC and on disk.
            #[must_use]
            pub const fn code(self) -> u8 {
                match self { $(Self::$variant => $code,)* }
            }

            /// The value with this number, if there is one.
            #[must_use]
            pub fn from_code(code: impl Into<i32>) -> Option<Self> {
                match code.into() { $($code => Some(Self::$variant),)* _ => None }
            }

            /// The name, as Kafka writes it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => stringify!($variant),)* }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }

        impl FromStr for $name {
            type Err = UnknownTerm;

            /// Parses the name, ignoring case, hyphens and underscores.
            fn from_str(text: &str) -> Result<Self, UnknownTerm> {
                let word = text.replace(['-', '_'], "");
                let found = Self::ALL.iter().find(|it| it.name().eq_ignore_ascii_case(&word));
                found.copied().ok_or_else(|| UnknownTerm([$(stringify!($variant)),*].join(", ")))
            }
        }
    )*};
}

terms! {
    /// The type of the resources that an ACL applies to.
    ResourceType {
        /// Topics.
        Topic = 2,
        /// Consumer groups.
        Group = 3,
        /// The cluster.
        Cluster = 4,
        /// Transactional ids.
        TransactionalId = 5,
    }

    /// How an ACL's resource name is compared.
    PatternType {
        /// The name is the whole name, or `*` for all resources.
        Literal = 3,
        /// The name is the start of the names.
        Prefixed = 4,
    }

    /// The operation that an ACL allows or denies.
    AclOperation {
        /// Every operation.
        All = 2,
        /// Read records, or take part in a consumer group.
        Read = 3,
        /// Append records.
        Write = 4,
        /// Create topics.
        Create = 5,
        /// Delete a resource, or records or offsets in it.
        Delete = 6,
        /// Change a resource.
        Alter = 7,
        /// List a resource or read its metadata.
        Describe = 8,
        /// Kafka's permission for its own brokers. It has no effect in Tidelog.
        ClusterAction = 9,
        /// Read configs.
        DescribeConfigs = 10,
        /// Change configs.
        AlterConfigs = 11,
        /// Get a producer id. `Write` on any topic also allows that.
        IdempotentWrite = 12,
    }

    /// Whether an ACL allows or denies.
    Permission {
        /// Denies the operation, whatever other ACLs allow.
        Deny = 2,
        /// Allows the operation, unless another ACL denies it.
        Allow = 3,
    }
}

impl AclOperation {
    /// Whether allowing this operation also allows `other`. Denials imply nothing.
    #[must_use]
    pub fn implies(self, other: Self) -> bool {
        match (self, other) {
            (Self::All, _)
            | (Self::Read | Self::Write | Self::Delete | Self::Alter, Self::Describe)
            | (Self::AlterConfigs, Self::DescribeConfigs) => true,
            _ => self == other,
        }
    }
}

//! Conversions for ACLs, and `Debug` output without secrets for the messages that carry one.

use std::fmt;

use tidelog_types::ErrorCode;
use tidelog_types::acl::{
    Acl, AclFilter, AclOperation, PatternFilter, PatternType, Permission, ResourceType,
};

use crate::v1::{self, Error};

impl From<Acl> for v1::Acl {
    fn from(acl: Acl) -> Self {
        AclFilter::from(acl).into()
    }
}

impl From<AclFilter> for v1::Acl {
    fn from(filter: AclFilter) -> Self {
        let pattern = Some(filter.pattern).filter(|pattern| *pattern != PatternFilter::Any);
        Self {
            principal: filter.principal.unwrap_or_default(),
            resource_type: filter.resource_type.map_or(0, ResourceType::code).into(),
            name: filter.name.unwrap_or_default(),
            pattern_type: pattern.map_or(0, PatternFilter::code).into(),
            host: filter.host.unwrap_or_default(),
            operation: filter.operation.map_or(0, AclOperation::code).into(),
            permission: filter.permission.map_or(0, Permission::code).into(),
        }
    }
}

impl TryFrom<v1::Acl> for Acl {
    type Error = Error;

    /// Converts and validates an ACL.
    fn try_from(wire: v1::Acl) -> Result<Self, Error> {
        let operation = required(wire.operation, "operation", AclOperation::from_code)?;
        let resource_type = required(wire.resource_type, "resource type", ResourceType::from_code)?;
        let pattern_type = optional(wire.pattern_type, "pattern type", PatternType::from_code)?;
        let mut acl = Self::allow(wire.principal, operation, resource_type, wire.name)
            .with_pattern_type(pattern_type.unwrap_or(PatternType::Literal))
            .with_permission(required(wire.permission, "permission", Permission::from_code)?);
        if !wire.host.is_empty() {
            acl.host = wire.host;
        }
        acl.validate().map_err(|err| Error::new(ErrorCode::InvalidRequest, err.to_string()))?;
        Ok(acl)
    }
}

impl TryFrom<v1::Acl> for AclFilter {
    type Error = Error;

    fn try_from(wire: v1::Acl) -> Result<Self, Error> {
        let text = |text: String| Some(text).filter(|text| !text.is_empty());
        let mut filter = Self::default();
        filter.resource_type =
            optional(wire.resource_type, "resource type", ResourceType::from_code)?;
        filter.pattern = optional(wire.pattern_type, "pattern type", PatternFilter::from_code)?
            .unwrap_or_default();
        filter.operation = optional(wire.operation, "operation", AclOperation::from_code)?;
        filter.permission = optional(wire.permission, "permission", Permission::from_code)?;
        (filter.principal, filter.name, filter.host) =
            (text(wire.principal), text(wire.name), text(wire.host));
        Ok(filter)
    }
}

fn required<T>(code: i32, field: &str, parse: fn(i32) -> Option<T>) -> Result<T, Error> {
    parse(code).ok_or_else(|| {
        let problem =
            if code == 0 { "missing".to_owned() } else { format!("not supported: {code}") };
        Error::new(ErrorCode::InvalidRequest, format!("the ACL's {field} is {problem}"))
    })
}

fn optional<T>(code: i32, field: &str, parse: fn(i32) -> Option<T>) -> Result<Option<T>, Error> {
    (code != 0).then(|| required(code, field, parse)).transpose()
}

macro_rules! debug_without_secrets {
    ($($message:ident { $($field:ident),* })*) => {$(
        impl fmt::Debug for v1::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($field), &self.$field))*
                    .finish_non_exhaustive()
            }
        }
    )*};
}

debug_without_secrets! {
    CreateUserRequest { name }
    SetPasswordRequest { name }
    CreateTokenResponse { token, unconfirmed_broker_ids }
}

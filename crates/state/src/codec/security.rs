//! The encodings of credentials and ACLs. Mechanisms and ACL terms have Kafka's numbers.

use tidelog_types::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use tidelog_types::user::{QuotaKey, ScramMechanism, ScramVerifier};

stored! {
    struct ScramVerifier { mechanism, iterations, salt, stored_key, server_key }
        = Self::new(mechanism, iterations, salt, [stored_key, server_key]);
    struct Acl { principal, resource_type, name, pattern_type, host, operation, permission }
        = Self::allow(String::as_str(&principal), operation, resource_type, String::as_str(&name))
            .with_pattern_type(pattern_type)
            .with_host(String::as_str(&host))
            .with_permission(permission);
    type QuotaKey as String = |key| key.name().to_owned(), |name| Self::from_name(&name);
    type ScramMechanism as u8 = |mechanism| mechanism.code(), Self::from_code;
    type ResourceType as u8 = |kind| kind.code(), Self::from_code;
    type PatternType as u8 = |kind| kind.code(), Self::from_code;
    type AclOperation as u8 = |operation| operation.code(), Self::from_code;
    type Permission as u8 = |permission| permission.code(), Self::from_code;
}

//! The queue attributes that protect a queue on Amazon SQS: its policies and its encryption.
//!
//! Tidelog enforces no policy and encrypts no data. It accepts a value only if the queue already
//! behaves as that value says, so that a set-up script never believes in a missing protection.

use serde_json::Value;
use tidelog_core::config::AuthorizationMode;

use super::failure::Failure;

/// The attributes that are absent unless they are set. An empty value removes one.
pub(super) const OPTIONAL: [&str; 4] =
    ["Policy", "RedriveAllowPolicy", "KmsMasterKeyId", "KmsDataKeyReusePeriodSeconds"];

/// Bounds the memory of a parsed policy.
const POLICY_BYTES_MAX: usize = 20 << 10;

/// Returns a `Policy` in compact form, if it only grants access that every client has anyway.
pub(super) fn policy(text: &str, authorization: AuthorizationMode) -> Result<String, Failure> {
    let policy = parse("Policy", text)?;
    let statements = match &policy["Statement"] {
        Value::Array(statements) => statements.as_slice(),
        statement => std::slice::from_ref(statement),
    };
    for statement in statements {
        let refused = match statement["Effect"].as_str() {
            Some("Allow") if authorization == AuthorizationMode::Off => continue,
            Some("Allow") => {
                "a Policy while security.authorization is on, because it would grant nothing: \
                 create ACLs instead"
            }
            Some("Deny") => {
                "a Policy with the Effect Deny, because it would not be enforced: use ACLs instead"
            }
            _ => return Err(malformed("Policy", "a Statement whose Effect is Allow or Deny")),
        };
        return Err(Failure::unsupported(refused));
    }
    Ok(policy.to_string())
}

/// Returns a `RedriveAllowPolicy` in compact form, if it restricts nothing.
pub(super) fn redrive_allow_policy(text: &str) -> Result<String, Failure> {
    let policy = parse("RedriveAllowPolicy", text)?;
    if policy["redrivePermission"] == "allowAll" {
        return Ok(policy.to_string());
    }
    Err(Failure::unsupported(
        "a RedriveAllowPolicy other than allowAll, because it would not be enforced: \
         limit Write on the dead-letter queue's topic with ACLs instead",
    ))
}

/// The error for an attribute that turns encryption on.
pub(super) fn refuse_encryption(name: &str) -> Failure {
    Failure::unsupported(&format!(
        "server-side encryption ({name}), because brokers store messages unencrypted: \
         encrypt their disks instead"
    ))
}

fn parse(name: &str, text: &str) -> Result<Value, Failure> {
    let parsed = (text.len() <= POLICY_BYTES_MAX).then(|| serde_json::from_str(text).ok());
    parsed.flatten().filter(Value::is_object).ok_or_else(|| malformed(name, "at most 20 KiB"))
}

fn malformed(name: &str, needs: &str) -> Failure {
    Failure::new("InvalidAttributeValue", format!("{name} must be a JSON object with {needs}"))
}

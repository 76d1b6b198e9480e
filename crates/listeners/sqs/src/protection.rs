//! The queue attributes that protect a queue on Amazon SQS: its policies and its encryption.
//!
//! Tidelog enforces no access policy and encrypts no data. It accepts a value only if the queue
//! behaves as that value says, so that a set-up script never believes in a missing protection.

use serde_json::Value;
use tidelog_listener::config::AuthorizationMode;
use tidelog_queues::RedriveSources;

use crate::failure::Failure;
use crate::name_in_arn;

/// The attributes that are absent unless they are set. An empty value removes one.
pub(crate) const OPTIONAL: [&str; 4] =
    ["Policy", "RedriveAllowPolicy", "KmsMasterKeyId", "KmsDataKeyReusePeriodSeconds"];

/// The most queues that a `RedriveAllowPolicy` names, as in SQS.
const SOURCES_MAX: usize = 10;

/// Bounds the memory of a parsed policy.
const POLICY_BYTES_MAX: usize = 20 << 10;

/// Returns a `Policy` in compact form, if it only grants access that every client has anyway.
pub(crate) fn policy(text: &str, authorization: AuthorizationMode) -> Result<String, Failure> {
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

/// Returns a `RedriveAllowPolicy` in compact form.
pub(crate) fn redrive_allow_policy(text: &str) -> Result<String, Failure> {
    let policy = parse("RedriveAllowPolicy", text)?.to_string();
    let sources = RedriveSources::parse(&policy).filter(|it| it.arns().len() <= SOURCES_MAX);
    let sources = sources.ok_or_else(|| {
        let needs =
            "the redrivePermission allowAll or denyAll, or byQueue and 1 to 10 sourceQueueArns";
        malformed("RedriveAllowPolicy", needs)
    })?;
    sources.arns().iter().try_for_each(|arn| name_in_arn(arn).map(drop))?;
    Ok(policy)
}

/// The error for `SqsManagedSseEnabled`, while nothing is known to be encrypted.
pub(crate) fn refuse_encryption() -> Failure {
    Failure::unsupported(
        "SqsManagedSseEnabled on this broker, which stores messages unencrypted: encrypt the \
         brokers' disks, and then set storage.encrypted_disks",
    )
}

/// The error for `KmsMasterKeyId`.
pub(crate) fn refuse_key() -> Failure {
    Failure::unsupported(
        "KmsMasterKeyId, because brokers use no such key: encrypt their disks, and use \
         SqsManagedSseEnabled",
    )
}

fn parse(name: &str, text: &str) -> Result<Value, Failure> {
    if text.len() > POLICY_BYTES_MAX {
        return Err(malformed(name, "at most 20 KiB"));
    }
    let parsed = serde_json::from_str(text).ok().filter(Value::is_object);
    parsed.ok_or_else(|| {
        Failure::new("InvalidAttributeValue", format!("{name} is not a JSON object"))
    })
}

fn malformed(name: &str, needs: &str) -> Failure {
    Failure::new("InvalidAttributeValue", format!("{name} must be a JSON object with {needs}"))
}

//! Which queues may name a queue as their dead-letter queue.
//!
//! SQS clients set this as a `RedriveAllowPolicy`, and it binds the clients of every protocol. As in
//! SQS, it is checked when a queue gets its dead-letter queue, so earlier sources stay.

use serde::Deserialize;
use tidelog_core::Error;
use tidelog_metadata::Machine;
use tidelog_types::ErrorCode;

use crate::{DeadLetterTarget, QualifiedName};

/// The queue attribute with the policy.
const ATTRIBUTE: &str = "sqs.RedriveAllowPolicy";

/// A parsed `RedriveAllowPolicy`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RedriveSources {
    redrive_permission: Permission,
    source_queue_arns: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
enum Permission {
    AllowAll,
    DenyAll,
    ByQueue,
}

impl RedriveSources {
    /// Returns `None` unless `policy` is valid.
    #[must_use]
    pub fn parse(policy: &str) -> Option<Self> {
        let parsed: Self = serde_json::from_str(policy).ok()?;
        let is_by_queue = parsed.redrive_permission == Permission::ByQueue;
        (is_by_queue != parsed.arns().is_empty()).then_some(parsed)
    }

    /// The queues that `byQueue` allows.
    #[must_use]
    pub fn arns(&self) -> &[String] {
        self.source_queue_arns.as_deref().unwrap_or_default()
    }

    fn allows(&self, queue: &str) -> bool {
        self.redrive_permission == Permission::AllowAll
            || self.arns().iter().any(|arn| arn.rsplit(':').next() == Some(queue))
    }
}

/// Checks that `source` may send its dead letters to `target`.
pub(crate) fn check(
    machine: &Machine,
    source: &QualifiedName,
    target: &DeadLetterTarget,
) -> Result<(), Error> {
    let DeadLetterTarget::Queue(target) = target else { return Ok(()) };
    let queue = machine.queues().named(&QualifiedName::new(&source.namespace, target));
    let policy = queue.and_then(|queue| queue.settings.attributes.get(ATTRIBUTE));
    if policy
        .and_then(|policy| RedriveSources::parse(policy))
        .is_none_or(|it| it.allows(&source.name))
    {
        return Ok(());
    }
    let message = format!(
        "queue {target} cannot be the dead-letter queue of {source}: add {source} to its \
         RedriveAllowPolicy first"
    );
    Err(Error::new(ErrorCode::InvalidConfig, message))
}

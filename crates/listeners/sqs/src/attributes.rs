//! Converts between the attributes of an SQS queue and the settings of a Tidelog queue.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tidelog_listener::Core;
use tidelog_queues::{DeadLetterTarget, QueueSettings};
use tidelog_types::CollectTree;

use crate::failure::Failure;
use crate::{arn, name_in_arn, protection};

pub(crate) type Attributes = BTreeMap<String, String>;

pub(crate) const MESSAGE_BYTES_MAX: u64 = 1 << 20;
pub(crate) const VISIBILITY_SECONDS_MAX: u64 = 12 * 60 * 60;
pub(crate) const DELAY_SECONDS_MAX: u64 = 900;
pub(crate) const WAIT_SECONDS_MAX: u64 = 20;

const ENCRYPTION: &str = "SqsManagedSseEnabled";

/// The stored ARN of the dead-letter queue, if it has another region or account than the broker's.
/// Terraform compares it with the one that it has set.
const TARGET_ARN: &str = "sqs.deadLetterTargetArn";

const RETENTION_MS_DEFAULT: u64 = 4 * 24 * 60 * 60 * 1_000;
const RETENTION_SECONDS_MAX: u64 = 14 * 24 * 60 * 60;
const DEDUP_WINDOW_MS: u64 = 5 * 60 * 1_000;

/// The attributes that only this front end acts on, with their defaults. The last three belong to
/// FIFO queues.
const STORED: [(&str, &str); 6] = [
    ("DelaySeconds", "0"),
    ("MaximumMessageSize", "1048576"),
    ("ReceiveMessageWaitTimeSeconds", "0"),
    ("ContentBasedDeduplication", "false"),
    ("DeduplicationScope", "queue"),
    ("FifoThroughputLimit", "perQueue"),
];

pub(crate) fn defaults(is_fifo: bool) -> QueueSettings {
    let mut settings = QueueSettings::default();
    (settings.ttl_ms, settings.discards_expired) = (Some(RETENTION_MS_DEFAULT), true);
    (settings.ordered, settings.dedup_window_ms) = (is_fifo, is_fifo.then_some(DEDUP_WINDOW_MS));
    settings
}

/// The value of an attribute that only this front end knows. It is empty if the attribute is not
/// set and has no default in [`STORED`].
pub(crate) fn stored<'a>(settings: &'a QueueSettings, name: &str) -> &'a str {
    let default = || STORED.iter().find(|(it, _)| *it == name).map_or("", |(_, default)| default);
    settings.attributes.get(&format!("sqs.{name}")).map_or_else(default, String::as_str)
}

pub(crate) fn stored_number(settings: &QueueSettings, name: &str) -> u64 {
    stored(settings, name).parse().unwrap_or_default()
}

pub(crate) fn apply(
    settings: &mut QueueSettings,
    attributes: &Attributes,
    core: &Core,
) -> Result<(), Failure> {
    for (name, value) in attributes {
        let wrong = |allowed: String| {
            Failure::new(
                "InvalidAttributeValue",
                format!("{name} is {:?}, but must be {allowed}", format!("{value:.100}")),
            )
        };
        let number = |min: u64, max: u64| {
            let number = value.parse().ok().filter(|number| (min..=max).contains(number));
            number.ok_or_else(|| wrong(format!("a number from {min} to {max}")))
        };
        let one_of = |words: [&str; 2]| {
            let word = words.into_iter().find(|word| word.eq_ignore_ascii_case(value));
            word.map(str::to_owned).ok_or_else(|| wrong(words.join(" or ")))
        };
        let to_store = match name.as_str() {
            "DelaySeconds" => Some(number(0, DELAY_SECONDS_MAX)?.to_string()),
            "MaximumMessageSize" => Some(number(1_024, MESSAGE_BYTES_MAX)?.to_string()),
            "ReceiveMessageWaitTimeSeconds" => Some(number(0, WAIT_SECONDS_MAX)?.to_string()),
            "ContentBasedDeduplication" if settings.ordered => Some(one_of(["true", "false"])?),
            "DeduplicationScope" if settings.ordered => Some(one_of(["queue", "messageGroup"])?),
            "FifoThroughputLimit" if settings.ordered => {
                Some(one_of(["perQueue", "perMessageGroupId"])?)
            }
            "VisibilityTimeout" => {
                settings.lease_ms = number(0, VISIBILITY_SECONDS_MAX)? * 1_000;
                None
            }
            "MessageRetentionPeriod" => {
                settings.ttl_ms = Some(number(60, RETENTION_SECONDS_MAX)? * 1_000);
                None
            }
            "RedrivePolicy" => {
                set_redrive_policy(settings, value)?;
                None
            }
            "FifoQueue" if value.eq_ignore_ascii_case(&settings.ordered.to_string()) => None,
            "FifoQueue" if settings.ordered => {
                return Err(wrong("true: a queue's type cannot change".to_owned()));
            }
            "FifoQueue"
            | "ContentBasedDeduplication"
            | "DeduplicationScope"
            | "FifoThroughputLimit" => {
                let message = format!("only a FIFO queue has the attribute {name}");
                return Err(Failure::new("InvalidAttributeName", message));
            }
            name if protection::OPTIONAL.contains(&name) && value.is_empty() => {
                settings.attributes.remove(&format!("sqs.{name}"));
                None
            }
            "Policy" => Some(protection::policy(value, core.authorization())?),
            "RedriveAllowPolicy" => Some(protection::redrive_allow_policy(value)?),
            // Without a key, this has no effect on SQS either.
            "KmsDataKeyReusePeriodSeconds" => Some(number(60, 86_400)?.to_string()),
            ENCRYPTION if value.is_empty() || one_of(["true", "false"])? == "false" => {
                settings.attributes.remove(&format!("sqs.{name}"));
                None
            }
            ENCRYPTION if core.has_encrypted_disks() => Some(true.to_string()),
            ENCRYPTION => return Err(protection::refuse_encryption()),
            "KmsMasterKeyId" => return Err(protection::refuse_key()),
            _ => return Err(unknown(name)),
        };
        settings.attributes.extend(to_store.map(|value| (format!("sqs.{name}"), value)));
    }
    let changes_throughput = attributes.contains_key("FifoThroughputLimit")
        || attributes.contains_key("DeduplicationScope");
    if changes_throughput
        && stored(settings, "FifoThroughputLimit") == "perMessageGroupId"
        && stored(settings, "DeduplicationScope") != "messageGroup"
    {
        let message = "FifoThroughputLimit perMessageGroupId needs DeduplicationScope messageGroup";
        return Err(Failure::new("InvalidAttributeValue", message));
    }
    Ok(())
}

/// The attributes that [`apply`] can set.
pub(crate) fn describe(settings: &QueueSettings, core: &Core) -> Attributes {
    let own = &STORED[..if settings.ordered { STORED.len() } else { 3 }];
    let mut attributes: Attributes =
        own.iter().map(|(name, _)| ((*name).into(), stored(settings, name).into())).collect_tree();
    let mut add = |name: &str, value: String| attributes.insert(name.to_owned(), value);
    for name in protection::OPTIONAL.into_iter().filter(|name| !stored(settings, name).is_empty()) {
        add(name, stored(settings, name).to_owned());
    }
    // The queue may have come here from another cluster.
    add(
        ENCRYPTION,
        (core.has_encrypted_disks() && stored(settings, ENCRYPTION) == "true").to_string(),
    );
    add("VisibilityTimeout", (settings.lease_ms / 1_000).to_string());
    add(
        "MessageRetentionPeriod",
        settings.ttl_ms.map_or(RETENTION_SECONDS_MAX, |ms| ms / 1_000).to_string(),
    );
    if settings.ordered {
        add("FifoQueue", true.to_string());
    }
    if let (DeadLetterTarget::Queue(target), Some(limit)) =
        (&settings.dead_letter, settings.delivery_limit)
    {
        let given = settings.attributes.get(TARGET_ARN);
        let given = given.filter(|given| name_in_arn(given).is_ok_and(|name| name == target));
        let arn = given.cloned().unwrap_or_else(|| arn(target));
        add(
            "RedrivePolicy",
            json!({"deadLetterTargetArn": arn, "maxReceiveCount": limit}).to_string(),
        );
    }
    attributes
}

pub(crate) fn unknown(name: &str) -> Failure {
    Failure::new("InvalidAttributeName", format!("unknown attribute {:?}", format!("{name:.100}")))
}

fn set_redrive_policy(settings: &mut QueueSettings, text: &str) -> Result<(), Failure> {
    settings.attributes.remove(TARGET_ARN);
    if text.is_empty() {
        (settings.dead_letter, settings.delivery_limit) = (DeadLetterTarget::Discard, None);
        return Ok(());
    }
    let policy: Value = serde_json::from_str(text).unwrap_or_default();
    let count = &policy["maxReceiveCount"];
    let count = count
        .as_u64()
        .or_else(|| count.as_str()?.parse().ok())
        .filter(|it| (1..=1_000).contains(it));
    let (Some(given), Some(_)) = (policy["deadLetterTargetArn"].as_str(), count) else {
        return Err(Failure::invalid(
            "RedrivePolicy must be JSON with deadLetterTargetArn, \
             and maxReceiveCount from 1 to 1000",
        ));
    };
    let name = name_in_arn(given)?;
    (settings.dead_letter, settings.delivery_limit) =
        (DeadLetterTarget::Queue(name.to_owned()), count);
    settings
        .attributes
        .extend((given != arn(name)).then(|| (TARGET_ARN.to_owned(), given.to_owned())));
    Ok(())
}

/// Like [`describe`], but equal for two ARNs of the same dead-letter queue.
pub(crate) fn comparable(settings: &QueueSettings, core: &Core) -> Attributes {
    let mut settings = settings.clone();
    settings.attributes.remove(TARGET_ARN);
    describe(&settings, core)
}

//! The `share.*` configs of a share group, and the queue settings that they stand for.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use jiff::{Span, SpanRelativeTo};
use tidelog_core::Error;
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::security::audit::changes::Change;
use tidelog_metadata::QueueChange;
use tidelog_types::{ErrorCode, FeatureLevel, Timestamp, Tree};

use super::ShareGroup;
use crate::calls::Response;
use crate::calls::configure::Attempts;
use crate::calls::maker::Maker;
use crate::{QueueSettings, Start};

const RESET: &str = "share.auto.offset.reset";
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
const ISOLATION: &str = "share.isolation.level";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";

/// The configs that a share group can have, with Kafka's defaults.
pub const CONFIG_DEFAULTS: [(&str, &str); 4] = [
    (RESET, "latest"),
    (DELIVERY_LIMIT, "5"),
    (ISOLATION, "read_uncommitted"),
    (LOCK_DURATION, "30000"),
];

type Configs = BTreeMap<String, String>;

impl ShareGroup {
    /// The configs that are set.
    ///
    /// # Errors
    /// If the caller may not read them.
    pub fn configs(&self) -> Result<Configs, Error> {
        self.queues
            .session
            .authorize(Operation::DescribeConfigs, Resource::Group(self.name.as_str()))?;
        Ok(self.stored_configs())
    }

    /// Sets configs, or removes those whose value is `None`. They also apply to the existing queues.
    #[inline(never)]
    pub fn change_configs(
        &self,
        changes: Vec<(String, Option<String>)>,
        validate_only: bool,
    ) -> Response<'_, ()> {
        Box::pin(async move {
            let session = &self.queues.session;
            session.authorize(Operation::AlterConfigs, Resource::Group(self.name.as_str()))?;
            self.cluster.refresh().await?;
            let changes = BTreeMap::from_items(changes);
            let mut configs = self.stored_configs();
            for (name, value) in changes.clone() {
                match value {
                    Some(value) => configs.insert(name, value),
                    None => configs.remove(&name),
                };
            }
            interpret(&configs, session.core.now())?;
            if validate_only {
                return Ok(());
            }
            let detail = format!("{configs:?}");
            let audit = || Change::new("AlterConfigs", "Group", &self.name, &detail);
            let change = if self.cluster.machine().feature_level() >= FeatureLevel::SAFE_DEFAULTS {
                QueueChange::AmendShareGroup(self.name.clone(), changes)
            } else {
                QueueChange::ConfigureShareGroup(self.name.clone(), configs)
            };
            self.queues.change(change, audit()).await?;
            // A concurrent call can change the configs again, so look at the latest ones each time.
            let attempts = Attempts::start();
            while let Some(change) = self.next_queue_change()? {
                match self.queues.change(change, audit()).await {
                    Err(error) if attempts.may_follow(&error) => self.cluster.refresh().await?,
                    changed => changed?,
                }
            }
            Ok(())
        })
    }

    /// The change to the first of the group's queues whose settings differ from the group's configs.
    fn next_queue_change(&self) -> Result<Option<QueueChange>, Error> {
        let (first, machine) = (self.queue_name(""), self.cluster.machine());
        let configs = machine.queues().share_group_configs(self.name.as_str()).cloned();
        let (settings, _) =
            interpret(&configs.unwrap_or_default(), self.queues.session.core.now())?;
        let outdated = machine
            .queues()
            .from_name(&first)
            .take_while(|queue| queue.name.namespace == first.namespace)
            .find(|queue| queue.settings != settings)
            .cloned();
        outdated.map(|queue| self.queues.amendment(&queue, settings, &Maker::Caller)).transpose()
    }

    /// How long the group's members may keep a record, in milliseconds.
    #[must_use]
    pub fn lock_duration_ms(&self) -> u64 {
        let configured = self.stored_configs().get(LOCK_DURATION).and_then(|ms| ms.parse().ok());
        configured.unwrap_or_else(|| QueueSettings::default().lease_ms)
    }

    pub(super) fn stored_configs(&self) -> Configs {
        self.cluster
            .machine()
            .queues()
            .share_group_configs(self.name.as_str())
            .cloned()
            .unwrap_or_default()
    }
}

pub(crate) fn interpret(
    configs: &Configs,
    now: Timestamp,
) -> Result<(QueueSettings, Start), Error> {
    let refuse = |message: String| Error::new(ErrorCode::InvalidConfig, message);
    let mut values = BTreeMap::from(CONFIG_DEFAULTS);
    for (name, value) in configs {
        let supported = || CONFIG_DEFAULTS.map(|(name, _)| name).join(", ");
        let unknown = || {
            refuse(format!("group config {name:.100} is not supported: use one of {}", supported()))
        };
        *values.get_mut(name.as_str()).ok_or_else(unknown)? = value;
    }
    let wrong = |name: &str, allowed: &str| {
        refuse(format!("{name} is {:.100?}, but must be {allowed}", values[name]))
    };
    let number = |name: &str, range: RangeInclusive<u64>| {
        let value = values[name].parse().ok().filter(|value| range.contains(value));
        value.ok_or_else(|| {
            wrong(name, &format!("a number from {} to {}", range.start(), range.end()))
        })
    };
    let settings = QueueSettings {
        lease_ms: number(LOCK_DURATION, 1_000..=3_600_000)?,
        delivery_limit: Some(number(DELIVERY_LIMIT, 1..=i16::MAX as u64)?),
        read_committed: match values[ISOLATION] {
            "read_committed" => true,
            "read_uncommitted" => false,
            _ => return Err(wrong(ISOLATION, "read_committed or read_uncommitted")),
        },
        ..QueueSettings::default()
    };
    let start = start(values[RESET], now)
        .ok_or_else(|| wrong(RESET, "earliest, latest or by_duration:PnDTnHnMnS"))?;
    Ok((settings, start))
}

fn start(value: &str, now: Timestamp) -> Option<Start> {
    match value {
        "earliest" => Some(Start::Earliest),
        "latest" => Some(Start::Latest),
        _ => {
            let span: Span =
                value.strip_prefix("by_duration:").filter(|it| it.len() < 64)?.parse().ok()?;
            let ago = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis();
            Some(Start::Time(Timestamp(now.0.checked_sub_unsigned(ago.try_into().ok()?)?)))
        }
    }
}

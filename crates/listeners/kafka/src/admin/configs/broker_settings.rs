//! The read-only broker configs that Kafka's tools and frameworks look up.

use tidelog_listener::kafka_admin::{BrokerInfo, ConfigType};

use super::{DEFAULT_CONFIG, STATIC_BROKER_CONFIG};
use crate::versions::COMPATIBLE_RELEASE;

/// A Kafka broker config, with the value that describes this broker.
pub(super) struct Setting {
    pub(super) name: &'static str,
    pub(super) value_type: ConfigType,
    pub(super) value: Option<String>,
    pub(super) source: i8,
}

pub(super) fn settings(broker: &BrokerInfo) -> Vec<Setting> {
    use ConfigType::{Boolean, Int, List, String};
    let optional =
        |name, value_type, value| Setting { name, value_type, value, source: STATIC_BROKER_CONFIG };
    let set = |name, value_type, value: &dyn ToString| {
        optional(name, value_type, Some(value.to_string()))
    };
    let fixed = |name, value_type, value: &dyn ToString| Setting {
        source: DEFAULT_CONFIG,
        ..set(name, value_type, value)
    };
    let listener = broker.address.as_ref().map(|address| format!("PLAINTEXT://{address}"));
    let rebalance_delay = broker.group_initial_rebalance_delay.as_millis();
    // Kafka has no value for "forever", so report the highest one: about 4,000 years.
    let offsets_retention = match broker.offsets_retention {
        Some(time) => set("offsets.retention.minutes", Int, &time.as_millis().div_ceil(60_000)),
        None => fixed("offsets.retention.minutes", Int, &i32::MAX),
    };
    vec![
        optional("advertised.listeners", List, listener),
        set("auto.create.topics.enable", Boolean, &broker.auto_create_topics),
        fixed("auto.leader.rebalance.enable", Boolean, &true),
        set("broker.id", Int, &broker.id),
        optional("broker.rack", String, broker.rack.clone()),
        set("default.replication.factor", Int, &broker.default_replication_factor),
        fixed("delete.topic.enable", Boolean, &true),
        set("group.consumer.session.timeout.ms", Int, &broker.group_session_timeout.as_millis()),
        set("group.initial.rebalance.delay.ms", Int, &rebalance_delay),
        fixed("inter.broker.protocol.version", String, &COMPATIBLE_RELEASE),
        fixed("log.cleaner.enable", Boolean, &true),
        set("log.dirs", List, &broker.data_dir.display()),
        // `log.retention.hours` and `log.roll.hours` always report the built-in default of 7 days.
        // As in Kafka, `log.retention.ms` and `log.roll.ms` take precedence over them.
        fixed("log.retention.hours", Int, &168),
        fixed("log.roll.hours", Int, &168),
        set("max.connections", Int, &broker.connections_max),
        set("node.id", Int, &broker.id),
        set("num.partitions", Int, &broker.default_partitions),
        offsets_retention,
        fixed("process.roles", List, &"broker,controller"),
        fixed("tidelog.version", String, &env!("CARGO_PKG_VERSION")),
    ]
}

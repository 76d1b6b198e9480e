//! `DescribeConfigs`, `AlterConfigs`, `IncrementalAlterConfigs` and `ListConfigResources`.
//!
//! | Kafka resource | In Tidelog |
//! |---|---|
//! | topic | the topic's configs |
//! | broker `""` (the default for all brokers) | the cluster-wide topic defaults |
//! | one broker | those defaults and the broker's settings, which are read-only |
//! | group | the configs of a share group |
//!
//! Kafka gives most topic configs another name at the broker level: see `broker_names`.

mod alter;
mod broker_names;
mod broker_settings;
mod describe;
mod groups;
mod list;

use tidelog_listener::kafka_admin::ConfigSource;
use tidelog_types::BrokerId;

pub(crate) use self::alter::{alter_configs, incremental_alter_configs};
pub(crate) use self::describe::describe_configs;
pub(crate) use self::list::list_config_resources;
use super::failure::Failure;

/// Kafka's ids of resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Kafka's `ConfigSource` ids, which tell a client where a config's value was set.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;
const STATIC_BROKER_CONFIG: i8 = 4;
const DEFAULT_CONFIG: i8 = 5;

/// The subject of a config request: a topic, the cluster-wide defaults or one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resource<'a> {
    Topic(&'a str),
    DefaultBroker,
    Broker(BrokerId),
}

impl<'a> Resource<'a> {
    fn parse(resource_type: i8, name: &'a str) -> Result<Self, Failure> {
        match (resource_type, name) {
            (TOPIC, _) => Ok(Self::Topic(name)),
            (BROKER, "") => Ok(Self::DefaultBroker),
            // Accept only the canonical spelling of a broker id ("1", not "01"), so that a request
            // cannot name the same broker twice without being detected.
            (BROKER, _) => match name.parse::<u32>() {
                Ok(id) if id.to_string() == name => Ok(Self::Broker(BrokerId(id))),
                _ => Err(Failure::invalid_request(format!("{name:?} is not a broker id"))),
            },
            _ => Err(Failure::invalid_request(format!(
                "resource type {resource_type} is not supported: only topics, brokers and share groups have configs"
            ))),
        }
    }

    fn topic(self) -> Option<&'a str> {
        match self {
            Self::Topic(name) => Some(name),
            Self::DefaultBroker | Self::Broker(_) => None,
        }
    }
}

pub(super) const fn source_id(source: ConfigSource) -> i8 {
    match source {
        ConfigSource::Topic => DYNAMIC_TOPIC_CONFIG,
        ConfigSource::Cluster => DYNAMIC_DEFAULT_BROKER_CONFIG,
        ConfigSource::Default => DEFAULT_CONFIG,
    }
}

//! Conditional appends and reads by key, against real processes.

mod commands;
mod kills;
mod scale;

use tidelog_client::Client;
use tidelog_client::admin::NewTopic;
use tidelog_client::keys::Keys;

async fn create(client: &Client, name: &str, partitions: u32, configs: &[(&str, &str)]) -> Keys {
    let topic = NewTopic::new(name.parse().unwrap()).partitions(partitions);
    let topic = configs.iter().fold(topic, |topic, (key, value)| topic.config(*key, *value));
    client.admin().create_topics([topic]).await.unwrap().remove(0).1.unwrap();
    client.admin().wait_for_leaders(&name.parse().unwrap(), crate::stage::WAIT_MAX).await.unwrap();
    client.keys(name)
}

const VERSIONED: &[(&str, &str)] = &[("key.versions", "true")];

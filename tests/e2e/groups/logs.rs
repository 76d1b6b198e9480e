//! Brokers log membership changes and administrative actions on groups.

use std::fs;

use tidelog_client::{Client, StartPolicy};

use super::{GROUP, Shell};
use crate::stage::{TOPIC, within};

#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_and_administrative_actions_are_logged() {
    let mut shell = Shell::open().await;
    shell.produce(1);
    let client = Client::builder(shell.stage.cluster.bootstrap()).connect().await.unwrap();
    let consumer = client.consumer(GROUP).topics([TOPIC]).topic_pattern("x\nforged\x1b");
    let mut consumer = consumer.start(StartPolicy::Earliest).build().await.unwrap();
    within("a record arrives", consumer.recv()).await.unwrap();
    consumer.close().await.unwrap();
    shell.run(&format!("group seek {GROUP} --to end --topic {TOPIC} -y")).succeeded();
    shell.run(&format!("group delete-offsets {GROUP} --topic {TOPIC}/2 -y")).succeeded();
    shell.run(&format!("group rm {GROUP} -y")).succeeded();

    let brokers = shell.stage.cluster.brokers().iter();
    let logs: String = brokers.map(|broker| fs::read_to_string(broker.log()).unwrap()).collect();
    for (message, detail) in [
        ("member joined the group", r"x\nforged"),
        ("member left the group", "tidelog-client"),
        ("group offsets reset", TOPIC),
        ("group offsets deleted", TOPIC),
        ("group deleted", GROUP),
    ] {
        let words = ["INFO", message, GROUP, detail];
        let is_logged = logs.lines().any(|line| words.iter().all(|word| line.contains(word)));
        assert!(is_logged, "{words:?} is missing in:\n{logs}");
    }
    assert!(!logs.contains('\x1b'), "{logs}");
}

//! Checks at compile time that programs can spawn the client's calls.
//!
//! An `async fn` stops being `Send` through a change to its body, and only a caller notices that.

use tidelog_client::admin::{NewTopic, OffsetAt, PartitionMove};
use tidelog_client::{Admin, BrokerId, Client, Offset, Position, TopicName, TopicPartition};

fn any<T>() -> T {
    unreachable!("the calls are only compiled")
}

macro_rules! assert_send {
    ($($call:expr),* $(,)?) => {{
        fn is_send(_: impl Future + Send) {}
        $(is_send($call);)*
    }};
}

#[expect(dead_code, reason = "the compiler runs this check")]
fn admin_calls_are_send(admin: &Admin, topic: &TopicName) {
    let (partitions, configs) = (any::<Vec<TopicPartition>>, any::<Vec<(String, Option<String>)>>);
    assert_send!(
        admin.cluster(),
        admin.health(),
        admin.can_stop(any()),
        admin.configuration_at(any()),
        admin.set_log_level(any(), any()),
        admin.finalize_upgrade(any()),
        admin.drain_broker(any()),
        admin.cancel_drain(any()),
        admin.remove_broker(any()),
        admin.replace_broker(any()),
        admin.stop_waiting(any()),
        admin.rebalance(),
        admin.move_partitions(any::<Vec<PartitionMove>>()),
        admin.transfer_leaders(any::<Vec<(TopicPartition, Option<BrokerId>)>>()),
        admin.trim_partitions(any::<Vec<(TopicPartition, Option<Offset>)>>()),
        admin.list_offsets(any::<Vec<(TopicPartition, OffsetAt)>>()),
        admin.describe_rafts(partitions()),
        admin.describe_rafts_at(any(), partitions()),
        admin.scrub_at(any(), any(), any(), any()),
        admin.out_of_service(any()),
        admin.unsafe_recover_at(any(), any(), any(), any(), any()),
        admin.create_topics(any::<Vec<NewTopic>>()),
        admin.create_partitions(topic, any()),
        admin.alter_configs(topic, configs()),
        admin.delete_topics(any::<Vec<TopicName>>()),
        admin.describe_topic(topic),
        admin.list_topics(),
        admin.wait_for_leaders(topic, any()),
        admin.set_replication_factor(topic, any()),
        admin.alter_topic_defaults(configs()),
        admin.list_groups(),
        admin.describe_group(any()),
        admin.seek_group(any(), any::<Vec<(TopicPartition, Position)>>(), any()),
        admin.commit_group_offsets(any(), any::<Vec<(TopicPartition, Offset)>>()),
        admin.delete_group(any()),
        admin.delete_group_offsets(any(), partitions()),
        admin.list_transactions(),
        admin.abort_transaction(any()),
    );
}

#[expect(dead_code, reason = "the compiler runs this check")]
fn other_calls_are_send(client: &Client) {
    assert_send!(
        client.security().who_am_i(),
        client.security().describe_at(any()),
        client.security().create_user(any(), any()),
        client.security().create_token(any(), any(), any()),
        client.schemas().register(any(), any()),
        client.queue("jobs").describe(),
        client.keys("seats").append(any()),
        client.keys("seats").get("a"),
        client.wait_for_group(any(), any()),
    );
}

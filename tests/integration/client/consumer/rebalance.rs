//! Tests how partitions are assigned, revoked and lost.

use tidelog_client::{CommitError, Offset, Position};

use super::{
    GROUP, RecordingListener, TIMEOUT, TOPIC, builder, cluster, committed, group_is, grow, key,
    next, take, wait_until_owns,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_is_released_before_its_next_owner_resumes_it() {
    let cluster = cluster(3, 2, 6);
    let listener = RecordingListener::default();
    let first = builder(&cluster).await.on_rebalance(listener.clone());
    let mut first = first.build().await.unwrap();
    let records = take(&mut first, 12).await;
    let marked = records.iter().filter(|record| record.offset < Offset(4));
    marked.for_each(|record| first.mark(record));
    drop(records);
    let mut second = builder(&cluster).await.build().await.unwrap();
    // The second member gets partition 1, and starts after the first member's marked records.
    let records = take(&mut second, 2).await;
    assert!(records.iter().all(|record| record.partition.0 == 1));
    assert_eq!(records[0].offset, Offset(4));
    assert_eq!(listener.told(), ["assigned 0 1", "revoked 1"]);
    let journal = cluster.world.state().group(GROUP).journal.clone();
    let at = |entry: &str| journal.iter().position(|line| line == entry).unwrap();
    let order = ["revoking=true orders/1", "commit orders/1 4", "free 1", "grant orders/1 to 1"];
    assert!(order.map(at).is_sorted(), "{journal:?}");
    // The other partition was not revoked, so its records are not redelivered.
    grow(&cluster.world, 0, 6..9);
    grow(&cluster.world, 1, 6..9);
    let records = take(&mut first, 3).await;
    assert!(records.iter().all(|record| record.partition.0 == 0));
    assert_eq!(records[0].offset, Offset(6));
    assert_eq!(take(&mut second, 3).await[0].partition.0, 1);
    // Partition 1 returns when the second member leaves.
    second.close().await.unwrap();
    wait_until_owns(&cluster, &first, 2).await;
    assert_eq!(next(&mut first).await.offset, Offset(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_partition_delivers_no_records() {
    let cluster = cluster(1, 2, 300);
    let mut first = builder(&cluster).await.build().await.unwrap();
    let kept = take(&mut first, 1).await;
    kept[0].mark();
    let second = builder(&cluster).await.build().await.unwrap();
    wait_until_owns(&cluster, &second, 1).await;
    // Many records of partition 1 were buffered, but none of them is delivered.
    assert_eq!(first.assignment(), [key(0)]);
    let mut left = 300 - kept.iter().filter(|record| record.partition.0 == 0).count();
    while left > 0 {
        assert_eq!(next(&mut first).await.partition.0, 0);
        left -= 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_expired_loses_everything_and_joins_again() {
    let cluster = cluster(2, 1, 6);
    let listener = RecordingListener::default();
    let consumer = builder(&cluster).await.on_rebalance(listener.clone());
    let mut consumer = consumer.build().await.unwrap();
    let old = take(&mut consumer, 6).await;
    old[..2].iter().for_each(|record| record.mark());
    consumer.commit().await.unwrap();
    let member = cluster.world.state().group(GROUP).members.keys().next().unwrap().clone();
    cluster.world.change(|state| state.expire(GROUP, &member));
    old.iter().for_each(|record| record.mark());
    // The consumer is no longer a member, so its commit fails even if it has not noticed yet.
    match consumer.commit().await {
        Ok(()) => {}
        Err(error) => assert!(matches!(error, CommitError::NotHeld { .. }), "{error}"),
    }
    let again = take(&mut consumer, 4).await;
    assert_eq!(again[0].offset, Offset(2));
    assert_eq!(listener.told(), ["assigned 0", "lost 0", "assigned 0"]);
    assert!(!old[5].is_owned() && again[0].is_owned());
    // Marks on records from lost partitions have no effect.
    old.iter().for_each(|record| record.mark());
    consumer.commit().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(2));
    let mut state = cluster.world.state();
    assert!(!state.group(GROUP).members.contains_key(&member));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_group_resumes_under_a_new_assignment_epoch() {
    let cluster = cluster(1, 1, 9);
    let listener = RecordingListener::default();
    let consumer = builder(&cluster).await.on_rebalance(listener.clone());
    let mut consumer = consumer.build().await.unwrap();
    let old = take(&mut consumer, 9).await;
    old.iter().for_each(|record| record.mark());
    consumer.commit().await.unwrap();
    let admin = super::client(&cluster).await.admin();
    let sought = admin.seek_group(GROUP, [(key(0), Position::Offset(Offset(4)))], false).await;
    let (_, sought) = sought.unwrap().remove(0);
    let sought = sought.unwrap();
    assert_eq!((sought.before, sought.offset), (Some(Offset(9)), Offset(4)));
    let again = take(&mut consumer, 5).await;
    assert_eq!(again[0].offset, Offset(4));
    assert_eq!(listener.told(), ["assigned 0", "lost 0", "assigned 0"]);
    old.iter().for_each(|record| record.mark());
    again[..1].iter().for_each(|record| record.mark());
    consumer.commit().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn unmarked_records_are_redelivered_after_any_broker_fails() {
    let mut cluster = cluster(3, 3, 30);
    let mut first = builder(&cluster).await.build().await.unwrap();
    take(&mut first, 10).await.iter().for_each(|record| record.mark());
    (0..3).for_each(|partition| cluster.world.move_leader(TOPIC, partition, 2));
    cluster.kill(1);
    cluster.world.freeze(3);
    let mut second = builder(&cluster).await.build().await.unwrap();
    wait_until_owns(&cluster, &second, 1).await;
    let record = next(&mut second).await;
    let from = committed(&cluster, record.partition.0).unwrap();
    assert_eq!(record.offset, Offset(from as u64));
    tokio::time::timeout(TIMEOUT, second.close()).await.unwrap().unwrap();
    group_is(&cluster, |group| group.members.len() == 1).await;
    wait_until_owns(&cluster, &first, 3).await;
}

//! Tests which offsets are committed, and when.

use std::sync::Arc;
use std::time::Duration;

use tidelog_client::{
    AssignmentListener, BoxError, CommitError, ConsumerHandle, ErrorCode, Offset, OffsetCommit,
    StartPolicy, TopicPartition,
};
use tokio::sync::Notify;

use super::{GROUP, TOPIC, builder, cluster, committed, group_is, key, take};
use crate::fake::fill;

#[tokio::test(flavor = "multi_thread")]
async fn only_what_is_marked_is_committed_and_no_record_is_skipped() {
    let cluster = cluster(1, 1, 12);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    let records = take(&mut consumer, 9).await;
    // The initial position is committed before any record is delivered.
    assert_eq!(committed(&cluster, 0), Some(0));
    for (marked, expected) in [(2, 0), (8, 0), (0, 1), (1, 3), (4, 3), (3, 5)] {
        consumer.mark(&records[marked]);
        consumer.commit().await.unwrap();
        assert_eq!(committed(&cluster, 0), Some(expected), "after {marked}");
    }
    records[5..8].iter().for_each(|record| record.mark());
    consumer.close().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(9));
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_commit_commits_marked_records_periodically() {
    let cluster = cluster(1, 2, 6);
    let consumer = builder(&cluster).await.auto_commit(Duration::from_millis(20));
    let mut consumer = consumer.build().await.unwrap();
    let records = take(&mut consumer, 12).await;
    for record in records.iter().filter(|record| record.offset < Offset(4)) {
        consumer.mark(record);
    }
    group_is(&cluster, |group| (0..2).all(|p| group.committed(TOPIC, p) == Some(4))).await;
    let journal = cluster.world.state().group(GROUP).journal.clone();
    assert!(
        !journal.iter().any(|line| line.ends_with(" 5") || line.ends_with(" 6")),
        "{journal:?}"
    );
    records.iter().for_each(|record| record.mark());
    group_is(&cluster, |group| (0..2).all(|p| group.committed(TOPIC, p) == Some(6))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_commits_and_leaves_and_a_drop_does_too() {
    for close in [true, false] {
        let cluster = cluster(2, 1, 6);
        let mut consumer = builder(&cluster).await.build().await.unwrap();
        let records = take(&mut consumer, 6).await;
        records[..4].iter().for_each(|record| consumer.mark(record));
        if close {
            consumer.close().await.unwrap();
            assert!(cluster.world.state().group(GROUP).members.is_empty());
        } else {
            drop(consumer);
        }
        group_is(&cluster, |group| group.members.is_empty()).await;
        let mut state = cluster.world.state();
        let group = state.group(GROUP);
        let commit = group.position("commit orders/0 4").unwrap();
        assert!(commit < group.position("leave 0").unwrap(), "{:?}", group.journal);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_member_stays_and_its_successor_takes_over() {
    let cluster = cluster(1, 2, 3);
    let mut consumer = builder(&cluster).await.instance_id("shelf-1").build().await.unwrap();
    take(&mut consumer, 6).await.iter().for_each(|record| record.mark());
    consumer.close().await.unwrap();
    assert_eq!(cluster.world.state().group(GROUP).members.len(), 1);
    let mut next = builder(&cluster).await.instance_id("shelf-1").build().await.unwrap();
    super::grow(&cluster.world, 0, 3..6);
    assert_eq!(take(&mut next, 3).await[0].offset, Offset(3));
    let journal = cluster.world.state().group(GROUP).journal.clone();
    assert!(!journal.iter().any(|line| line.starts_with("leave")), "{journal:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_waits_for_the_new_member_epoch() {
    let cluster = cluster(1, 1, 3);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    take(&mut consumer, 3).await.iter().for_each(|record| record.mark());
    cluster.world.change(|state| {
        state.group(GROUP).rejections.push_back(ErrorCode::StaleMemberEpoch);
    });
    let commit = tokio::spawn(async move {
        consumer.commit().await.unwrap();
        consumer
    });
    group_is(&cluster, |group| group.position("refused orders/0 3").is_some()).await;
    cluster.world.change(|state| {
        let group = state.group(GROUP);
        group.epoch += 1;
        let epoch = group.epoch;
        let member = group.members.values_mut().next().unwrap();
        (member.epoch, member.revision) = (epoch, member.revision + 1);
    });
    let consumer = commit.await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(3));
    drop(consumer);
}

#[tokio::test(flavor = "multi_thread")]
async fn retriable_commit_errors_are_retried_and_others_reported() {
    let cluster = cluster(2, 1, 3);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    take(&mut consumer, 3).await.iter().for_each(|record| record.mark());
    let reject = |code| cluster.world.change(|state| state.group(GROUP).rejections.push_back(code));
    reject(ErrorCode::CoordinatorNotAvailable);
    reject(ErrorCode::CoordinatorLoadInProgress);
    consumer.commit().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(3));
    let error = consumer.commit_offsets([(key(0), Offset(4))]).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
    assert!(matches!(error, CommitError::Refused { .. }) && !error.is_retriable());
    let error = consumer.commit_offsets([(key(7), Offset(1))]).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot commit orders/7: this consumer no longer owns it");
    assert!(!error.maybe_written());
}

/// The first attempt succeeds but its response is lost, so a rejected retry does not prove that the
/// commit failed.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejection_after_a_lost_response_is_maybe_written() {
    for (code, held) in [(ErrorCode::OffsetOutOfRange, true), (ErrorCode::FencedMemberEpoch, false)]
    {
        let cluster = cluster(1, 1, 3);
        let mut consumer = builder(&cluster).await.manual_commit().build().await.unwrap();
        take(&mut consumer, 3).await.iter().for_each(|record| record.mark());
        cluster.world.change(|state| state.group(GROUP).lost_responses.push_back(code));
        let error = consumer.commit().await.unwrap_err();
        assert_eq!(matches!(error, CommitError::Refused { .. }), held, "{error}");
        assert!(error.maybe_written(), "{error}");
        assert_eq!(committed(&cluster, 0), Some(3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_round_trip_with_their_metadata() {
    let cluster = cluster(1, 2, 3);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    take(&mut consumer, 6).await;
    let offset = OffsetCommit::new(Offset(2)).metadata("half way").leader_epoch(1);
    consumer.commit_offsets([(key(0), offset)]).await.unwrap();
    // Committing a lower offset has no effect.
    consumer.commit_offsets([(key(0), Offset(1))]).await.unwrap();
    let offsets = consumer.committed([key(0), key(1), key(5)]).await.unwrap();
    let first = offsets[&key(0)].as_ref().unwrap();
    assert_eq!((first.offset, first.leader_epoch), (Offset(2), Some(1)));
    assert_eq!(first.metadata, "half way");
    assert_eq!(offsets[&key(1)].as_ref().unwrap().offset, Offset(0));
    assert_eq!(offsets[&key(5)], None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_initial_position_is_committed_first() {
    for (start, expected) in [(StartPolicy::Earliest, 0), (StartPolicy::Latest, 3)] {
        let cluster = cluster(2, 1, 3);
        // The first offset lookups fail, and so does the first commit.
        cluster.world.change(|state| {
            state.lookups_rejected = 2;
            state.group(GROUP).rejections.push_back(ErrorCode::CoordinatorNotAvailable);
        });
        let consumer = builder(&cluster).await.start(start).build().await.unwrap();
        group_is(&cluster, |group| group.committed(TOPIC, 0) == Some(expected)).await;
        drop(consumer);
        // These records are written between two owners, neither of which has committed a record.
        fill(&cluster.world, TOPIC, 0, &[("3", 100)]);
        group_is(&cluster, |group| group.members.is_empty()).await;
        let mut consumer = builder(&cluster).await.start(start).build().await.unwrap();
        assert_eq!(super::next(&mut consumer).await.offset, Offset(expected as u64));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_commits_a_first_position_that_was_still_being_looked_up() {
    let cluster = cluster(1, 1, 3);
    // The listener keeps the consumer from starting until it is being closed.
    let gate = Arc::new(Notify::new());
    let consumer = builder(&cluster).await.start(StartPolicy::Latest);
    let consumer = consumer.on_rebalance(Gated(Arc::clone(&gate))).build().await.unwrap();
    super::wait_until_owns(&cluster, &consumer, 1).await;
    let (closed, ()) = tokio::join!(biased; consumer.close(), async { gate.notify_one() });
    closed.unwrap();
    assert_eq!(committed(&cluster, 0), Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_commits_the_first_position_that_was_found_and_not_a_later_one() {
    let cluster = cluster(1, 1, 3);
    let partition = (TOPIC.to_owned(), 0);
    let code = ErrorCode::CoordinatorNotAvailable;
    cluster.world.change(|state| state.group(GROUP).rejected.insert(partition, code));
    let consumer = builder(&cluster).await.start(StartPolicy::Latest).build().await.unwrap();
    group_is(&cluster, |group| group.journal.iter().any(|line| line == "refused orders/0 3")).await;
    fill(&cluster.world, TOPIC, 0, &[("3", 100)]);
    cluster.world.change(|state| state.group(GROUP).rejected.clear());
    consumer.close().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(3));
}

/// A listener whose `assigned` returns once it is notified.
struct Gated(Arc<Notify>);

impl AssignmentListener for Gated {
    async fn assigned(&self, _: &ConsumerHandle, _: &[TopicPartition]) -> Result<(), BoxError> {
        self.0.notified().await;
        Ok(())
    }
}

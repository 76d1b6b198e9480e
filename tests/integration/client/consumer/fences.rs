//! Tests fencing. A consumer must not undo an offset reset with a commit, follow a deposed
//! coordinator, rejoin after it was replaced, or report a clean close with uncommitted marks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tidelog_client::{CommitError, Consumer, ConsumerRecord, ErrorCode, Offset, StartPolicy};
use tidelog_proto::v1;
use tokio::time::timeout;

use super::{
    Busy, GROUP, RecordingListener, TIMEOUT, TOPIC, builder, cluster, committed, group_is, key,
    next, take, wait_until_owns,
};
use crate::fake::Cluster;

/// A fixture with two partitions of nine records. The first member is blocked while revoking
/// partition 1.
struct Fixture {
    cluster: Cluster,
    listener: RecordingListener,
    busy: Arc<Busy>,
    first: Consumer,
    second: Consumer,
    records: Vec<ConsumerRecord>,
}

impl Fixture {
    /// Commits six records of partition 0, and delivers all records.
    async fn set(auto_commit: Option<Duration>) -> Self {
        let cluster = cluster(1, 2, 9);
        let (listener, busy) = RecordingListener::busy();
        // The fixture keeps unmarked records, for which a release would wait.
        let first = builder(&cluster).await.drain_timeout(Duration::ZERO);
        let mut first = first.on_rebalance(listener.clone());
        if let Some(interval) = auto_commit {
            first = first.auto_commit(interval);
        }
        let mut first = first.build().await.unwrap();
        let records = take(&mut first, 18).await;
        let marked = records.iter().filter(|record| record.offset < Offset(6));
        marked.for_each(|record| first.mark(record));
        first.commit().await.unwrap();
        assert_eq!(committed(&cluster, 0), Some(6));
        let second = builder(&cluster).await.build().await.unwrap();
        timeout(TIMEOUT, busy.entered.notified()).await.unwrap();
        Self { cluster, listener, busy, first, second, records }
    }

    /// Marks all records of partition 0, and all but the last of partition 1.
    fn mark(&self) {
        let (of_first, of_second) =
            self.records.iter().partition::<Vec<_>, _>(|record| record.partition.0 == 0);
        of_first.iter().for_each(|record| record.mark());
        let of_second = of_second.iter().filter(|record| record.offset < Offset(8));
        of_second.for_each(|record| record.mark());
    }

    /// Releases the listener. Checks that the group resumes at the reset offset, and the second
    /// member at `second`.
    async fn play_on(mut self, second: u64) {
        assert_eq!(committed(&self.cluster, 0), Some(2));
        self.busy.let_go.notify_one();
        let again = take(&mut self.first, 7).await;
        assert_eq!((again[0].partition.0, again[0].offset), (0, Offset(2)));
        let told = self.listener.told();
        assert_eq!(told, ["assigned 0 1", "revoked 1", "lost 0", "assigned 0"]);
        wait_until_owns(&self.cluster, &self.second, 1).await;
        assert_eq!(next(&mut self.second).await.offset, Offset(second));
        // From here on, the member's marks take effect again.
        again[..3].iter().for_each(|record| record.mark());
        self.first.commit().await.unwrap();
        let journal = self.cluster.world.state().group(GROUP).journal.clone();
        let sought = journal.iter().position(|line| line == "seek orders/0 2").unwrap();
        let after = journal[sought..].iter();
        let mut after = after.filter_map(|line| line.strip_prefix("commit orders/0 "));
        assert!(after.all(|offset| offset.parse::<u64>().unwrap() <= 5), "{journal:?}");
        assert_eq!(committed(&self.cluster, 0), Some(5));
    }
}

/// Resets partition 0 to offset 2, and waits until the first member has learned of it.
async fn seek(cluster: &Cluster) {
    cluster.world.change(|state| {
        let group = state.group(GROUP);
        group.rejected.clear();
        group.seek(&(TOPIC.to_owned(), 0), 2);
    });
    group_is(cluster, |group| group.knows(0)).await;
}

/// Rejects all further commits for a partition.
fn reject(cluster: &Cluster, partition: u32, code: ErrorCode) {
    let key = (TOPIC.to_owned(), partition);
    cluster.world.change(|state| state.group(GROUP).rejected.insert(key, code));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_marks_do_not_undo_a_reset_while_the_listener_is_busy() {
    let fixture = Fixture::set(None).await;
    fixture.mark();
    seek(&fixture.cluster).await;
    assert!(fixture.records.iter().all(|record| record.is_owned() == (record.partition.0 == 1)));
    // The partition that is being revoked is still committed, under the new member epoch.
    fixture.first.commit_offsets([(key(1), Offset(6))]).await.unwrap();
    let error = fixture.first.commit_offsets([(key(0), Offset(9))]).await.unwrap_err();
    assert!(matches!(error, CommitError::NotHeld { .. }), "{error}");
    assert_eq!(committed(&fixture.cluster, 0), Some(2));
    fixture.first.commit().await.unwrap();
    assert_eq!(committed(&fixture.cluster, 1), Some(8));
    fixture.play_on(8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_waits_for_its_epoch_does_not_undo_a_seek() {
    let fixture = Fixture::set(None).await;
    reject(&fixture.cluster, 0, ErrorCode::StaleMemberEpoch);
    fixture.mark();
    let sought = async {
        let rejected = "refused orders/0 9";
        group_is(&fixture.cluster, |group| group.position(rejected).is_some()).await;
        seek(&fixture.cluster).await;
    };
    let (outcome, ()) = tokio::join!(fixture.first.commit(), sought);
    assert!(matches!(outcome, Err(CommitError::NotHeld { .. })), "{outcome:?}");
    fixture.play_on(8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_commit_does_not_undo_a_seek() {
    let fixture = Fixture::set(Some(Duration::from_millis(10))).await;
    seek(&fixture.cluster).await;
    fixture.mark();
    // One request commits all marked records, so partition 0 would have been included.
    group_is(&fixture.cluster, |group| group.committed(TOPIC, 1) == Some(8)).await;
    fixture.play_on(8).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_position_does_not_undo_a_seek() {
    let cluster = cluster(1, 2, 9);
    reject(&cluster, 0, ErrorCode::StaleMemberEpoch);
    let (listener, busy) = RecordingListener::busy();
    let first = builder(&cluster).await.start(StartPolicy::Latest).on_rebalance(listener.clone());
    let mut first = first.build().await.unwrap();
    let rejected = "refused orders/0 9";
    group_is(&cluster, |group| group.position(rejected).is_some()).await;
    let _second = builder(&cluster).await.build().await.unwrap();
    timeout(TIMEOUT, busy.entered.notified()).await.unwrap();
    seek(&cluster).await;
    assert_eq!(committed(&cluster, 0), Some(2));
    busy.let_go.notify_one();
    assert_eq!(take(&mut first, 7).await[0].offset, Offset(2));
    assert_eq!(committed(&cluster, 0), Some(2));
    assert_eq!(listener.told(), ["assigned 0 1", "revoked 1", "lost 0", "assigned 0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_and_reassigned_partition_is_released_immediately() {
    let mut fixture = Fixture::set(None).await;
    fixture.mark();
    seek(&fixture.cluster).await;
    fixture.cluster.world.change(|state| {
        state.group(GROUP).pins.insert((TOPIC.to_owned(), 0), 1);
        state.settle(GROUP);
    });
    group_is(&fixture.cluster, |group| group.knows(0)).await;
    fixture.busy.let_go.notify_one();
    let began = Instant::now();
    wait_until_owns(&fixture.cluster, &fixture.second, 2).await;
    // The consumer must not wait for a later heartbeat, which would take three seconds.
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    assert_eq!(fixture.listener.told(), ["assigned 0 1", "revoked 1", "lost 0"]);
    let again = take(&mut fixture.second, 8).await;
    let of_first = again.iter().find(|record| record.partition.0 == 0);
    assert_eq!(of_first.unwrap().offset, Offset(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_coordinator_is_ignored() {
    let cluster = cluster(1, 2, 9);
    let listener = RecordingListener::default();
    let first = builder(&cluster).await.on_rebalance(listener.clone()).build().await.unwrap();
    wait_until_owns(&cluster, &first, 2).await;
    // This response predates the first assignment.
    let outdated = {
        let mut state = cluster.world.state();
        let member = state.group(GROUP).members.keys().next().unwrap().clone();
        let response = state.group(GROUP).respond(&member, |_| String::new());
        v1::HeartbeatResponse { revision: 1, member_epoch: 0, assignment: Vec::new(), ..response }
    };
    let second = builder(&cluster).await.build().await.unwrap();
    wait_until_owns(&cluster, &second, 1).await;
    // The second member would receive the scripted response too, but does not know this revision.
    second.close().await.unwrap();
    wait_until_owns(&cluster, &first, 2).await;
    group_is(&cluster, |group| group.knows(0)).await;
    let heartbeats = cluster.world.change(|state| {
        let group = state.group(GROUP);
        group.outdated.push_back(outdated);
        group.heartbeats
    });
    group_is(&cluster, |group| group.heartbeats > heartbeats && group.knows(0)).await;
    first.commit_offsets([(key(0), Offset(1)), (key(1), Offset(1))]).await.unwrap();
    assert_eq!(listener.told(), ["assigned 0 1", "revoked 1", "assigned 1"]);
    assert_eq!(first.assignment(), [key(0), key(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_member_recreated_by_a_delayed_join_rejoins() {
    // The member may get its partitions immediately, as it did the first time.
    for back in [0, 1] {
        let cluster = cluster(1, 1, 3);
        let listener = RecordingListener::default();
        let first = builder(&cluster).await.on_rebalance(listener.clone()).build().await.unwrap();
        wait_until_owns(&cluster, &first, 1).await;
        cluster.world.change(|state| {
            let group = state.group(GROUP);
            let member = group.members.keys().next().unwrap().clone();
            let response = group.respond(&member, |_| String::new());
            group.outdated.push_back(v1::HeartbeatResponse {
                revision: response.revision - back,
                member_epoch: group.epoch + 1,
                ..response
            });
        });
        group_is(&cluster, |group| group.position("join 1").is_some()).await;
        assert_eq!(listener.told(), ["assigned 0", "lost 0"], "{back}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_member_that_was_replaced_does_not_come_back() {
    let cluster = cluster(2, 1, 9);
    let listener = RecordingListener::default();
    let first = builder(&cluster).await.instance_id("shelf-1").on_rebalance(listener.clone());
    let mut first = first.build().await.unwrap();
    let old = take(&mut first, 9).await;
    let mut second = builder(&cluster).await.instance_id("shelf-1").build().await.unwrap();
    let error = timeout(TIMEOUT, first.recv()).await.unwrap().unwrap_err();
    assert!(error.is_fatal() && !error.is_retriable(), "{error}");
    assert_eq!(error.code(), Some(ErrorCode::FencedInstanceId));
    assert!(timeout(TIMEOUT, first.recv()).await.unwrap().unwrap().is_none());
    assert_eq!(listener.told(), ["assigned 0", "lost 0"]);
    assert!(!old[0].is_owned() && first.assignment().is_empty());
    old.iter().for_each(|record| record.mark());
    first.commit().await.unwrap();
    first.close().await.unwrap();
    // All records are redelivered, and the second member is unaffected.
    assert_eq!(take(&mut second, 9).await[0].offset, Offset(0));
    let journal = cluster.world.state().group(GROUP).journal.clone();
    assert_eq!(journal.iter().filter(|line| line.starts_with("join")).count(), 2, "{journal:?}");
    assert_eq!(committed(&cluster, 0), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn close_fails_if_the_membership_ends_with_uncommitted_marks() {
    for (replaced, marked) in [(false, true), (true, true), (false, false)] {
        let cluster = cluster(1, 1, 3);
        let (listener, busy) = RecordingListener::busy();
        let first = builder(&cluster).await.instance_id("shelf-1").on_rebalance(listener.clone());
        let mut first = first.build().await.unwrap();
        let records = take(&mut first, 3).await;
        records.iter().filter(|_| marked).for_each(|record| record.mark());
        let close = tokio::spawn(first.close());
        timeout(TIMEOUT, busy.entered.notified()).await.unwrap();
        let _second = if replaced {
            Some(builder(&cluster).await.instance_id("shelf-1").build().await.unwrap())
        } else {
            let member = cluster.world.state().group(GROUP).members.keys().next().unwrap().clone();
            cluster.world.change(|state| state.group(GROUP).remove(&member));
            None
        };
        let outcome = timeout(TIMEOUT, close).await.unwrap().unwrap();
        match (replaced, marked) {
            (_, false) => outcome.unwrap(),
            (false, true) => assert!(matches!(outcome, Err(CommitError::NotHeld { .. }))),
            (true, true) => {
                let error = outcome.unwrap_err();
                assert!(error.is_fatal(), "{error}");
                assert_eq!(error.code(), Some(ErrorCode::FencedInstanceId));
            }
        }
        assert_eq!(committed(&cluster, 0), Some(0));
        assert_eq!(listener.told(), ["assigned 0", "revoked 0", "lost 0"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_times_out_with_its_cause() {
    let cluster = cluster(1, 1, 3);
    let within = Duration::from_millis(300);
    let client = cluster.client().request_timeout(within).connect().await.unwrap();
    let consumer = client.consumer(GROUP).topics([TOPIC]).start(StartPolicy::Earliest);
    let mut consumer = consumer.manual_commit().build().await.unwrap();
    take(&mut consumer, 3).await.iter().for_each(|record| record.mark());
    // The new member epoch never arrives.
    reject(&cluster, 0, ErrorCode::StaleMemberEpoch);
    let began = Instant::now();
    let error = consumer.commit().await.unwrap_err();
    let elapsed = began.elapsed();
    assert!((within..within * 5).contains(&elapsed), "{elapsed:?}");
    assert!(error.maybe_written() && error.is_retriable(), "{error}");
    assert_eq!(error.code(), Some(ErrorCode::StaleMemberEpoch));
    cluster.world.change(|state| state.group(GROUP).rejected.clear());
    consumer.commit().await.unwrap();
}

/// The member learns of the offset reset in the same response as a later revocation.
#[tokio::test(flavor = "multi_thread")]
async fn old_marks_do_not_undo_a_reset_on_revocation() {
    let cluster = cluster(1, 1, 9);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    let records = take(&mut consumer, 9).await;
    records[..6].iter().for_each(|record| record.mark());
    consumer.commit().await.unwrap();
    records.iter().for_each(|record| record.mark());
    cluster.world.change(|state| {
        let (group, key) = (state.group(GROUP), (TOPIC.to_owned(), 0));
        group.seek(&key, 2);
        group.revoke(&key);
    });
    let again = take(&mut consumer, 7).await;
    assert_eq!((again[0].offset, committed(&cluster, 0)), (Offset(2), Some(2)));
}

//! Tests of the quiescence state machine, under a paused clock.

use tidelog_types::LogIndex;
use tokio::time::advance;

use super::leader::{IdleLeader, OFFER_TIMEOUT};
use super::*;

struct Replica {
    quiescence: Quiescence,
    heartbeats: Arc<HeartbeatTracker>,
}

impl Replica {
    fn new() -> Self {
        let heartbeats = Arc::<HeartbeatTracker>::default();
        Self { quiescence: Quiescence::new(Arc::clone(&heartbeats)), heartbeats }
    }

    fn is_awake(&self) -> bool {
        self.quiescence.is_awake()
    }

    fn agree(&self, brokers: &[u32]) {
        for broker in brokers {
            self.heartbeats.record_response(node(*broker), Instant::now());
            self.quiescence.record_agreement(TERM, node(*broker), Instant::now());
        }
    }
}

const TERM: Term = Term(3);
const MOMENT: Duration = Duration::from_millis(100);

fn node(broker: u32) -> NodeId {
    NodeId::new(broker, 1)
}

/// A leader with two other voters and a learner.
fn state() -> IdleLeader {
    let nodes = |brokers: &[u32]| brokers.iter().map(|broker| node(*broker)).collect();
    IdleLeader { term: TERM, last: LogIndex(9), others: nodes(&[2, 3, 4]), voters: nodes(&[2, 3]) }
}

fn quiesced() -> Replica {
    let replica = Replica::new();
    replica.quiescence.offer(state());
    replica.agree(&[2, 3, 4]);
    assert!(!replica.is_awake());
    replica
}

#[tokio::test(start_paused = true)]
async fn quiescing_needs_the_agreement_of_every_member() {
    let replica = Replica::new();
    replica.quiescence.offer(state());
    replica.agree(&[2, 3]);
    assert_eq!(replica.quiescence.poll(), Some(state()));
    advance(OFFER_TIMEOUT + MOMENT).await;
    assert_eq!(replica.quiescence.poll(), None);
    assert!(replica.is_awake());
    // A leader that woke must renew its lease before it can offer again.
    replica.quiescence.offer(state());
    assert!(replica.is_awake());
    replica.quiescence.mark_lease_renewed();
    replica.quiescence.offer(state());
    assert!(!replica.is_awake());
}

#[tokio::test(start_paused = true)]
async fn agreement_with_an_earlier_offer_is_ignored() {
    let (replica, before) = (Replica::new(), Instant::now());
    advance(MOMENT).await;
    replica.quiescence.offer(state());
    for broker in 2..=4 {
        replica.quiescence.record_agreement(Term(2), node(broker), Instant::now());
        replica.quiescence.record_agreement(TERM, node(broker), before);
    }
    advance(OFFER_TIMEOUT + MOMENT).await;
    assert_eq!(replica.quiescence.poll(), None);
    assert!(replica.is_awake());
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_quiesced_while_a_quorum_responds() {
    let replica = quiesced();
    for _ in 0..5 {
        advance(CONFIRMED_MAX - MOMENT).await;
        replica.heartbeats.record_response(node(3), Instant::now());
        assert_eq!(replica.quiescence.poll(), Some(state()));
        assert_eq!(replica.quiescence.confirmed(), Some(Instant::now()));
    }
    // A learner's response doesn't count towards the quorum.
    advance(CONFIRMED_MAX + MOMENT).await;
    replica.heartbeats.record_response(node(4), Instant::now());
    let confirmed = replica.quiescence.confirmed().unwrap();
    assert_eq!(replica.quiescence.poll(), None);
    assert!(replica.is_awake());
    assert!(!replica.quiescence.is_active());
    assert_eq!(replica.quiescence.confirmed(), Some(confirmed), "unchanged by waking");
}

#[tokio::test(start_paused = true)]
async fn a_follower_quiesces_under_one_leader_and_wakes_when_it_is_silent() {
    let replica = Replica::new();
    assert!(!replica.quiescence.follow(node(2), TERM, 1, || false), "the follower lacks entries");
    assert!(replica.quiescence.follow(node(2), TERM, 1, || true));
    assert!(!replica.is_awake() && replica.quiescence.has_leader());
    assert!(!replica.quiescence.follow(node(3), TERM, 1, || true), "a different leader");
    assert!(!replica.quiescence.follow(node(2), Term(4), 1, || true), "in another term");
    advance(SILENCE_MAX).await;
    assert_eq!(replica.quiescence.poll(), None);
    assert!(!replica.is_awake() && !replica.quiescence.has_leader());
    assert!(replica.quiescence.follow(node(2), TERM, 2, || unreachable!("already quiesced")));
    advance(SILENCE_MAX + MOMENT).await;
    assert_eq!(replica.quiescence.poll(), None);
    assert!(replica.is_awake());
}

#[tokio::test(start_paused = true)]
async fn a_follower_stays_quiesced_while_its_list_is_repeated() {
    let replica = Replica::new();
    let (heartbeats, leader) = (Arc::clone(&replica.heartbeats), node(2));
    assert!(replica.quiescence.follow(leader, TERM, 1, || true));
    heartbeats.record_list(leader, 1, true, heartbeats.change_count());
    for _ in 0..5 {
        advance(SILENCE_MAX).await;
        assert!(heartbeats.repeat_list(leader, 1));
        assert_eq!(replica.quiescence.poll(), None);
        assert!(!replica.is_awake() && replica.quiescence.has_leader());
    }
    // The next list omits this Raft group.
    heartbeats.record_list(leader, 2, true, heartbeats.change_count());
    advance(SILENCE_MAX + MOMENT).await;
    assert!(heartbeats.repeat_list(leader, 2));
    assert_eq!(replica.quiescence.poll(), None);
    assert!(replica.is_awake() && !heartbeats.repeat_list(leader, 2));
}

#[tokio::test(start_paused = true)]
async fn a_sole_member_quiesces_immediately() {
    let replica = Replica::new();
    let none: Arc<[NodeId]> = Arc::from([]);
    let state = IdleLeader { others: Arc::clone(&none), voters: none, ..state() };
    replica.quiescence.offer(state.clone());
    advance(SILENCE_MAX).await;
    assert_eq!(replica.quiescence.poll(), Some(state));
    assert!(!replica.is_awake());
    assert!(replica.quiescence.wake());
    assert!(replica.is_awake() && !replica.quiescence.wake());
}

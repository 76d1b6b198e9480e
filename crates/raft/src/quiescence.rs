//! Quiescence: an idle Raft group stops its heartbeats and timers.
//!
//! Heartbeats cost CPU even without writes, which adds up over thousands of partitions. When a
//! leader has been idle for a while and every member has its whole log, it stops its timers and
//! offers to quiesce. If all members agree, the Raft group is quiesced.
//!
//! From then on, one coalesced heartbeat per pair of nodes replaces the heartbeats of all their
//! quiesced Raft groups. The leader counts as confirmed while a quorum responds. A follower that
//! stops receiving them wakes and holds an election as usual.
//!
//! Any activity wakes a replica: a proposal, a message from another member, or a peer failure. An
//! awake follower says so in its heartbeat response, which wakes the leader.
//!
//! Separately, an awake follower *pauses* its timers while it hears from its leader. They only
//! serve to start elections, and would otherwise tick ten times a second.
//!
//! Quiescence doesn't affect safety: openraft alone decides votes, appends and commits.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tidelog_types::{LogIndex, NodeId, Term};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::pulse::Pulse;

/// A quiesced leader wakes if its quorum has not responded for this long. It is shorter than the
/// silence after which a leader stops serving.
const CONFIRMED_MAX: Duration = Duration::from_millis(1_500);

/// A quiesced follower wakes if its leader has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// How long the members may take to agree to quiesce. It is shorter than the interval between
/// coalesced heartbeats, because no regular heartbeats are sent meanwhile.
const OFFER_PATIENCE: Duration = Duration::from_millis(400);

/// The state of an idle leader's Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Led {
    /// The leader's term.
    pub(crate) term: Term,
    /// The last index, which all members have.
    pub(crate) last: LogIndex,
    /// All other members.
    pub(crate) others: Arc<[NodeId]>,
    /// The other members that are voters.
    pub(crate) voters: Arc<[NodeId]>,
}

impl Led {
    /// Returns the latest time at which a quorum followed this leader, or `None` if too few voters
    /// have responded.
    fn confirmed(&self, pulse: &Pulse, now: Instant) -> Option<Instant> {
        // The leader's own vote completes the majority.
        let needed = self.voters.len().div_ceil(2);
        let mut times: Vec<_> =
            self.voters.iter().filter_map(|voter| pulse.last_answer(*voter)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        if needed == 0 { Some(now) } else { times.get(needed - 1).copied() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// The replica is awake. Its timers run unless they are paused.
    Awake {
        /// Whether the timers are paused because the leader was heard recently.
        dozes: bool,
        /// Whether a leader has renewed its lease since it woke.
        settled: bool,
        /// For a leader that woke: when a quorum last confirmed it.
        confirmed: Option<Instant>,
        /// For a follower that woke: when it last heard its leader.
        followed: Option<Instant>,
    },
    /// The leader has offered to quiesce, and the members in `open` have not agreed yet.
    Offering { led: Led, since: Instant, open: BTreeSet<NodeId> },
    /// The leader is quiesced.
    Leading { led: Led },
    /// The follower is quiesced.
    Following {
        leader: NodeId,
        term: Term,
        /// The id of the last list that included this Raft group. `heard` is when it arrived.
        list: u64,
        heard: Instant,
    },
}

/// Turns openraft's timers on or off.
type Ticks = Box<dyn Fn(bool) + Send + Sync>;

/// The quiescence state of one replica.
pub(crate) struct Quiescence {
    phase: watch::Sender<Phase>,
    busy: std::sync::Mutex<Instant>,
    pulse: Arc<Pulse>,
    ticks: Ticks,
    /// Whether openraft is blocked on the disk.
    waits: AtomicBool,
    /// Whether a leader was heard since the last [`Quiescence::listen`].
    hears: AtomicBool,
    /// Whether this replica has ever offered to quiesce.
    offered: AtomicBool,
    /// Held by the task that renews the lease of a leader that woke.
    pub(crate) settling: Mutex<()>,
}

impl fmt::Debug for Quiescence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quiescence").field("phase", &*self.phase.borrow()).finish_non_exhaustive()
    }
}

impl Quiescence {
    /// Starts in the awake state. `ticks` turns the replica's timers on or off.
    pub(crate) fn new(pulse: Arc<Pulse>, ticks: Ticks) -> Self {
        Self {
            phase: watch::Sender::new(Phase::Awake {
                dozes: false,
                settled: true,
                confirmed: None,
                followed: None,
            }),
            busy: std::sync::Mutex::new(Instant::now()),
            pulse,
            ticks,
            waits: AtomicBool::new(false),
            hears: AtomicBool::new(false),
            offered: AtomicBool::new(false),
            settling: Mutex::new(()),
        }
    }

    /// Whether the replica is neither quiesced nor offering to quiesce.
    pub(crate) fn is_awake(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Awake { .. })
    }

    /// Whether the replica is awake and, if it is a leader, has renewed its lease.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Awake { settled: true, .. })
    }

    /// Subscribes to changes: quiescing, waking, and pausing or resuming the timers.
    pub(crate) fn changes(&self) -> Changes {
        Changes(self.phase.subscribe())
    }

    /// Records activity, which resets the idle time.
    pub(crate) fn touch(&self) {
        *self.busy.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// The time since the last activity.
    pub(crate) fn idle(&self) -> Duration {
        self.busy.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }

    /// Whether the replica has not offered to quiesce since it was opened.
    pub(crate) fn has_never_slept(&self) -> bool {
        !self.offered.load(Ordering::Relaxed)
    }

    /// Applies `change` to the phase, and returns whether it changed anything.
    fn change(&self, change: impl FnOnce(&mut Phase) -> bool) -> bool {
        let changed = self.phase.send_if_modified(change);
        if changed {
            self.pulse.stir();
        }
        changed
    }

    /// Wakes the replica. Returns `false` if it was already awake.
    pub(crate) fn wake(&self) -> bool {
        if self.is_awake() {
            return false;
        }
        self.touch();
        self.change(|phase| {
            let (confirmed, followed) = match phase {
                Phase::Awake { .. } => return false,
                Phase::Offering { .. } => (None, None),
                Phase::Leading { led } => (led.confirmed(&self.pulse, Instant::now()), None),
                Phase::Following { leader, list, heard, .. } => {
                    (None, Some(self.heard(*leader, *list, *heard)))
                }
            };
            *phase = Phase::Awake { dozes: false, settled: false, confirmed, followed };
            self.switch_timers(phase);
            true
        })
    }

    /// Turns the timers on or off to match `phase`. Call it under the phase's lock, so that the two
    /// stay consistent.
    fn switch_timers(&self, phase: &Phase) {
        let is_alert = matches!(phase, Phase::Awake { dozes: false, .. });
        (self.ticks)(is_alert && !self.waits.load(Ordering::Relaxed));
    }

    /// Records a message from the leader, which wakes the replica and pauses its timers.
    pub(crate) fn hear(&self) {
        self.wake();
        self.hears.store(true, Ordering::Relaxed);
        self.doze(true);
    }

    /// Resumes the timers unless the leader was heard since the last call.
    pub(crate) fn listen(&self) {
        self.doze(self.hears.swap(false, Ordering::Relaxed));
    }

    /// Whether the replica is awake with its timers paused, because it hears its leader.
    pub(crate) fn dozes(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Awake { dozes: true, .. })
    }

    /// Pauses or resumes the timers of an awake replica.
    pub(crate) fn doze(&self, wanted: bool) {
        self.phase.send_if_modified(|phase| {
            let Phase::Awake { dozes, .. } = phase else { return false };
            let is_news = std::mem::replace(dozes, wanted) != wanted;
            if is_news {
                self.switch_timers(phase);
            }
            is_news
        });
    }

    /// Stops the timers while openraft `waits` for the disk. It queues every tick while it is
    /// blocked, and deadlocks once 65,536 are queued.
    pub(crate) fn wait_for_disk(&self, waits: bool) {
        self.phase.send_if_modified(|phase| {
            self.waits.store(waits, Ordering::Relaxed);
            self.switch_timers(phase);
            false
        });
    }

    /// Records that a leader that woke has renewed its lease.
    pub(crate) fn settle(&self) {
        self.phase.send_if_modified(|phase| {
            if let Phase::Awake { settled, .. } = phase {
                *settled = true;
            }
            false
        });
    }

    /// Stops an idle leader's timers and offers to quiesce in the next coalesced heartbeat.
    pub(crate) fn offer(&self, led: Led) {
        self.change(|phase| {
            if !matches!(phase, Phase::Awake { settled: true, .. }) {
                return false;
            }
            self.offered.store(true, Ordering::Relaxed);
            let open: BTreeSet<NodeId> = led.others.iter().copied().collect();
            *phase = match open.is_empty() {
                true => Phase::Leading { led },
                false => Phase::Offering { led, since: Instant::now(), open },
            };
            (self.ticks)(false);
            true
        });
    }

    /// Records that `node` agreed to quiesce in `term`, in response to the heartbeat sent at
    /// `sent`. Responses to an earlier offer are ignored.
    pub(crate) fn agreed(&self, term: Term, node: NodeId, sent: Instant) {
        self.change(|phase| {
            let Phase::Offering { led, since, open } = phase else { return false };
            if led.term != term || sent < *since {
                return false;
            }
            open.remove(&node);
            if !open.is_empty() {
                return false;
            }
            *phase = Phase::Leading { led: led.clone() };
            true
        });
    }

    /// Returns the state to list in the next coalesced heartbeat, if this is a leader that is
    /// quiesced or offering to be. Wakes a leader or follower whose wait has timed out.
    pub(crate) fn told(&self) -> Option<Led> {
        let now = Instant::now();
        let (led, in_vain) = match &*self.phase.borrow() {
            Phase::Awake { .. } => return None,
            Phase::Offering { led, since, .. } => {
                (Some(led.clone()), now.duration_since(*since) > OFFER_PATIENCE)
            }
            Phase::Leading { led } => {
                let confirmed = led.confirmed(&self.pulse, now);
                let is_recent = confirmed.is_some_and(|at| now.duration_since(at) <= CONFIRMED_MAX);
                (Some(led.clone()), !is_recent)
            }
            Phase::Following { leader, list, heard, .. } => {
                (None, now.duration_since(self.heard(*leader, *list, *heard)) > SILENCE_MAX)
            }
        };
        if in_vain {
            self.wake();
            return None;
        }
        led
    }

    /// Quiesces, or stays quiesced, under `leader`, whose `list` includes this Raft group. Returns
    /// `false` if the replica declines. `may` checks that an awake replica has the leader's whole
    /// log.
    pub(crate) fn follow(
        &self,
        leader: NodeId,
        term: Term,
        list: u64,
        may: impl FnOnce() -> bool,
    ) -> bool {
        let mut sleeps = false;
        self.change(|phase| match phase {
            Phase::Following { leader: known, term: since, list: last, heard } => {
                sleeps = *known == leader && *since == term;
                if sleeps {
                    (*last, *heard) = (list, Instant::now());
                }
                false
            }
            Phase::Awake { .. } if may() => {
                sleeps = true;
                *phase = Phase::Following { leader, term, list, heard: Instant::now() };
                (self.ticks)(false);
                true
            }
            Phase::Awake { .. } | Phase::Offering { .. } | Phase::Leading { .. } => false,
        });
        sleeps
    }

    /// Returns when a quiesced follower last heard its leader, counting heartbeats that only
    /// repeated the list id.
    fn heard(&self, leader: NodeId, list: u64, named: Instant) -> Instant {
        self.pulse.heard(leader, list).map_or(named, |at| at.max(named))
    }

    /// Returns when a follower that is or was quiesced last received a coalesced heartbeat.
    pub(crate) fn followed(&self) -> Option<Instant> {
        match &*self.phase.borrow() {
            Phase::Awake { followed, .. } => *followed,
            Phase::Following { leader, list, heard, .. } => {
                Some(self.heard(*leader, *list, *heard))
            }
            Phase::Offering { .. } | Phase::Leading { .. } => None,
        }
    }

    /// Returns when a quorum last confirmed this leader through coalesced heartbeats, if it did.
    pub(crate) fn confirmed(&self) -> Option<Instant> {
        match &*self.phase.borrow() {
            Phase::Awake { confirmed, .. } => *confirmed,
            Phase::Leading { led } => led.confirmed(&self.pulse, Instant::now()),
            Phase::Offering { .. } | Phase::Following { .. } => None,
        }
    }

    /// Returns the time since each member last responded to a quiesced leader. Returns `None` in
    /// other phases, where openraft's metrics apply.
    pub(crate) fn silent(&self) -> Option<BTreeMap<NodeId, Duration>> {
        let others = match &*self.phase.borrow() {
            Phase::Leading { led } => Arc::clone(&led.others),
            _ => return None,
        };
        let silent = |node: &NodeId| self.pulse.last_answer(*node).map(|at| (*node, at.elapsed()));
        Some(others.iter().filter_map(silent).collect())
    }

    /// Whether the replica is quiesced and either is the leader or has just heard from it. It must
    /// then reject pre-votes.
    pub(crate) fn is_led(&self) -> bool {
        match &*self.phase.borrow() {
            Phase::Awake { .. } => false,
            Phase::Offering { .. } | Phase::Leading { .. } => true,
            Phase::Following { leader, list, heard, .. } => {
                self.heard(*leader, *list, *heard).elapsed() < CONFIRMED_MAX
            }
        }
    }
}

/// A subscription to a replica's quiescence changes.
#[derive(Debug)]
pub(crate) struct Changes(watch::Receiver<Phase>);

impl Changes {
    /// Waits for the next change. Never completes once the replica is dropped. Cancel safe.
    pub(crate) async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::time::advance;

    use super::*;

    struct Replica {
        quiescence: Quiescence,
        pulse: Arc<Pulse>,
        ticks: Arc<AtomicBool>,
    }

    impl Replica {
        fn new() -> Self {
            let pulse = Arc::<Pulse>::default();
            let ticks = Arc::new(AtomicBool::new(true));
            let switch = Arc::clone(&ticks);
            let switch = Box::new(move |on| switch.store(on, Ordering::Relaxed));
            let quiescence = Quiescence::new(Arc::clone(&pulse), switch);
            Self { quiescence, pulse, ticks }
        }

        /// Also checks that the timers run exactly when the replica is awake.
        fn is_awake(&self) -> bool {
            let awake = self.quiescence.is_awake();
            assert_eq!(self.ticks.load(Ordering::Relaxed), awake);
            awake
        }

        fn agree(&self, brokers: &[u32]) {
            for broker in brokers {
                self.pulse.answered(node(*broker), Instant::now());
                self.quiescence.agreed(TERM, node(*broker), Instant::now());
            }
        }
    }

    const TERM: Term = Term(3);
    const MOMENT: Duration = Duration::from_millis(100);

    fn node(broker: u32) -> NodeId {
        NodeId::new(broker, 1)
    }

    /// A leader with two other voters and a learner.
    fn led() -> Led {
        let nodes = |brokers: &[u32]| brokers.iter().map(|broker| node(*broker)).collect();
        Led { term: TERM, last: LogIndex(9), others: nodes(&[2, 3, 4]), voters: nodes(&[2, 3]) }
    }

    fn asleep() -> Replica {
        let replica = Replica::new();
        replica.quiescence.offer(led());
        replica.agree(&[2, 3, 4]);
        assert!(!replica.is_awake());
        replica
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_sleeps_only_once_every_member_agrees() {
        let replica = Replica::new();
        replica.quiescence.offer(led());
        replica.agree(&[2, 3]);
        assert_eq!(replica.quiescence.told(), Some(led()));
        advance(OFFER_PATIENCE + MOMENT).await;
        assert_eq!(replica.quiescence.told(), None);
        assert!(replica.is_awake());
        // A leader that woke must renew its lease before it can offer again.
        replica.quiescence.offer(led());
        assert!(replica.is_awake());
        replica.quiescence.settle();
        replica.quiescence.offer(led());
        assert!(!replica.is_awake());
    }

    #[tokio::test(start_paused = true)]
    async fn agreement_with_an_earlier_offer_counts_for_nothing() {
        let (replica, before) = (Replica::new(), Instant::now());
        advance(MOMENT).await;
        replica.quiescence.offer(led());
        for broker in 2..=4 {
            replica.quiescence.agreed(Term(2), node(broker), Instant::now());
            replica.quiescence.agreed(TERM, node(broker), before);
        }
        advance(OFFER_PATIENCE + MOMENT).await;
        assert_eq!(replica.quiescence.told(), None);
        assert!(replica.is_awake());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_sleeps_on_while_a_quorum_answers() {
        let replica = asleep();
        for _ in 0..5 {
            advance(CONFIRMED_MAX - MOMENT).await;
            replica.pulse.answered(node(3), Instant::now());
            assert_eq!(replica.quiescence.told(), Some(led()));
            assert_eq!(replica.quiescence.confirmed(), Some(Instant::now()));
        }
        // A learner's response doesn't count towards the quorum.
        advance(CONFIRMED_MAX + MOMENT).await;
        replica.pulse.answered(node(4), Instant::now());
        let confirmed = replica.quiescence.confirmed().unwrap();
        assert_eq!(replica.quiescence.told(), None);
        assert!(replica.is_awake());
        assert!(!replica.quiescence.is_settled());
        assert_eq!(replica.quiescence.confirmed(), Some(confirmed), "unchanged by waking");
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_sleeps_under_one_leader_and_wakes_when_that_is_silent() {
        let replica = Replica::new();
        assert!(
            !replica.quiescence.follow(node(2), TERM, 1, || false),
            "the follower lacks entries"
        );
        assert!(replica.quiescence.follow(node(2), TERM, 1, || true));
        assert!(!replica.is_awake() && replica.quiescence.is_led());
        assert!(!replica.quiescence.follow(node(3), TERM, 1, || true), "a different leader");
        assert!(!replica.quiescence.follow(node(2), Term(4), 1, || true), "in another term");
        advance(SILENCE_MAX).await;
        assert_eq!(replica.quiescence.told(), None);
        assert!(!replica.is_awake() && !replica.quiescence.is_led());
        assert!(replica.quiescence.follow(node(2), TERM, 2, || unreachable!("already quiesced")));
        advance(SILENCE_MAX + MOMENT).await;
        assert_eq!(replica.quiescence.told(), None);
        assert!(replica.is_awake());
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_sleeps_on_while_the_list_that_named_it_last_is_repeated() {
        let replica = Replica::new();
        let (pulse, leader) = (Arc::clone(&replica.pulse), node(2));
        assert!(replica.quiescence.follow(leader, TERM, 1, || true));
        pulse.named(leader, 1, true, pulse.stirs());
        for _ in 0..5 {
            advance(SILENCE_MAX).await;
            assert!(pulse.repeated(leader, 1));
            assert_eq!(replica.quiescence.told(), None);
            assert!(!replica.is_awake() && replica.quiescence.is_led());
        }
        // The next list omits this Raft group.
        pulse.named(leader, 2, true, pulse.stirs());
        advance(SILENCE_MAX + MOMENT).await;
        assert!(pulse.repeated(leader, 2));
        assert_eq!(replica.quiescence.told(), None);
        assert!(replica.is_awake() && !pulse.repeated(leader, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_has_no_timers_while_it_hears_its_leader() {
        let Replica { quiescence, ticks, .. } = Replica::new();
        let timers_run = || ticks.load(Ordering::Relaxed);
        for _ in 0..3 {
            quiescence.hear();
            quiescence.listen();
            assert!(quiescence.is_awake() && quiescence.dozes() && !timers_run());
        }
        quiescence.wait_for_disk(true);
        quiescence.wait_for_disk(false);
        assert!(!timers_run());
        quiescence.listen();
        assert!(!quiescence.dozes() && timers_run(), "the leader has fallen silent");

        quiescence.hear();
        assert!(quiescence.follow(node(2), TERM, 1, || true));
        assert!(
            quiescence.wake() && timers_run(),
            "waking resumes timers that were paused before quiescing"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_of_one_needs_nobody() {
        let replica = Replica::new();
        let none: Arc<[NodeId]> = Arc::from([]);
        let led = Led { others: Arc::clone(&none), voters: none, ..led() };
        replica.quiescence.offer(led.clone());
        advance(SILENCE_MAX).await;
        assert_eq!(replica.quiescence.told(), Some(led));
        assert!(!replica.is_awake());
        assert!(replica.quiescence.wake());
        assert!(replica.is_awake() && !replica.quiescence.wake());
    }
}

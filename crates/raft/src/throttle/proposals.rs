//! Limits a node's small entries in flight while it is short of CPU time.
//!
//! A Raft entry costs about the same CPU time whether it holds one small batch or a hundred. A
//! leader normally proposes each batch as soon as it arrives. If the CPU cannot keep up with that,
//! the entries queue up in every task and socket along their way, and also delay heartbeats. This
//! limit moves the queue to the partitions' sequencers, where the waiting batches of a partition
//! merge into one entry. The more load there is, the less each record then costs.
//!
//! A partition acquires a [`Slot`] before it packs a small entry, and releases it when the entry
//! commits. Slots are granted in order of arrival.
//!
//! If the node waits for its network or disks instead, a limit would only add latency. So the limit
//! applies only while the node's timers fire late, which shows that tasks are waiting for a core.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::environment::hooks::Hooks;

/// An entry needs a slot if its first batch is smaller than this. Merging larger batches saves
/// little, because their cost is in their bytes.
const SMALL_BYTES: usize = 64 * 1024;

/// The lowest limit. With fewer entries in flight, too few share each message and fsync.
const SLOTS_MIN: usize = 32;

/// The node measures its timers only while this many slots are in use, so that an idle node sleeps.
const SLOTS_BUSY: usize = 4;

/// The limit grows by one for this many waiting partitions. A partition therefore waits for about
/// this many commits at most, and many entries share each message and fsync.
const WAITERS_PER_SLOT: usize = 4;

/// A slot stops counting after one to two such periods, so that partitions whose entries cannot
/// commit don't hold up the others.
const LEASE: Duration = Duration::from_millis(100);

/// The interval of the timer that measures how long tasks wait for a core.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// The node is short of CPU time if its timers fire later than this on average. On an idle machine,
/// Tokio's timers are about 1 ms late.
const LATENESS_MAX: Duration = Duration::from_millis(2);

/// The most that one sample counts for, so that a single pause does not turn the limit on.
const SAMPLE_MAX: Duration = Duration::from_millis(10);

/// How long the limit stays on after timers were late. The limit itself makes them less late.
const LIMITED_FOR: Duration = Duration::from_secs(1);

/// The slots of one node.
#[derive(Debug, Default)]
pub(crate) struct ProposalSlots(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of the current lease period.
    period: u64,
    /// The slots in use that were granted in the current period, and in the one before.
    in_use: [usize; 2],
    waiters: VecDeque<oneshot::Sender<Slot>>,
    /// The moving average of how late timers fire.
    lateness: Duration,
    /// Set while the limit applies.
    limited_until: Option<Instant>,
    /// Whether `SLOTS_BUSY` slots were in use at some time in the current period.
    was_busy: bool,
    /// Whether the [`monitor`] task is running. It always is while the limit applies.
    is_monitored: bool,
    hooks: Hooks,
}

/// The permission to propose one entry. Dropping it releases the slot.
#[derive(Debug, Default)]
pub(crate) struct Slot(Option<(Arc<ProposalSlots>, u64)>);

/// The result of asking for a slot.
#[derive(Debug)]
pub(crate) enum Admission {
    Granted(Slot),
    /// The slot arrives on this channel. Dropping the channel gives up the place in the queue.
    Queued(oneshot::Receiver<Slot>),
}

impl ProposalSlots {
    pub(crate) fn new(hooks: Hooks) -> Self {
        Self(Mutex::new(State { hooks, ..State::default() }))
    }

    /// Asks for a slot for an entry that starts with a batch of `bytes`.
    pub(crate) fn acquire(self: &Arc<Self>, bytes: usize) -> Admission {
        if bytes >= SMALL_BYTES {
            return Admission::Granted(Slot::default());
        }
        let mut state = self.0.locked();
        if state.waiters.is_empty() && state.has_free_slot() {
            return Admission::Granted(self.take(&mut state));
        }
        let (waiter, slot) = oneshot::channel();
        state.waiters.push_back(waiter);
        self.grant(&mut state);
        Admission::Queued(slot)
    }

    /// Whether the node is short of CPU time, so that the limit applies.
    pub(crate) fn is_limited(&self) -> bool {
        self.0.locked().is_limited()
    }

    fn take(self: &Arc<Self>, state: &mut State) -> Slot {
        state.in_use[0] += 1;
        state.was_busy |= state.slots_in_use() >= SLOTS_BUSY;
        if state.was_busy && !std::mem::replace(&mut state.is_monitored, true) {
            tokio::spawn(monitor(Arc::clone(self)));
        }
        Slot(Some((Arc::clone(self), state.period)))
    }

    /// Hands the free slots to the partitions that have waited longest.
    fn grant(self: &Arc<Self>, state: &mut State) {
        while state.has_free_slot()
            && let Some(waiter) = state.waiters.pop_front()
        {
            if let Err(mut unwanted) = waiter.send(self.take(state)) {
                // Release the slot here, because its destructor would lock the state again.
                unwanted.0 = None;
                state.in_use[0] -= 1;
            }
        }
    }

    /// Records that a timer fired `lateness` too late, and turns the limit on or off.
    fn record_lateness(self: &Arc<Self>, lateness: Duration) {
        let (mut state, now) = (self.0.locked(), Instant::now());
        state.lateness = (state.lateness * 15 + lateness.min(SAMPLE_MAX)) / 16;
        state.limited_until = if state.lateness > LATENESS_MAX {
            Some(now + LIMITED_FOR)
        } else {
            state.limited_until.filter(|until| *until > now)
        };
        self.grant(&mut state);
    }

    /// Starts the next lease period. Returns whether the monitor is still needed.
    fn expire_leases(self: &Arc<Self>) -> bool {
        let mut state = self.0.locked();
        state.period += 1;
        state.in_use = [0, state.in_use[0]];
        self.grant(&mut state);
        state.is_monitored = std::mem::take(&mut state.was_busy) || state.is_limited();
        state.is_monitored
    }
}

impl State {
    fn is_limited(&self) -> bool {
        self.limited_until.is_some() || self.is_shortage_simulated()
    }

    fn is_shortage_simulated(&self) -> bool {
        self.hooks.is_some_and(|hooks| hooks.is_short_of_cpu())
    }

    fn slots_in_use(&self) -> usize {
        self.in_use[0] + self.in_use[1]
    }

    fn has_free_slot(&self) -> bool {
        // A simulated cluster has too few partitions to fill `SLOTS_MIN` slots. Lower the limit, so
        // that the simulator still tests partitions that wait for a slot.
        let slots_min = if self.is_shortage_simulated() { SLOTS_BUSY } else { SLOTS_MIN };
        let limit = slots_min.max(self.waiters.len() / WAITERS_PER_SLOT);
        !self.is_limited() || self.slots_in_use() < limit
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some((slots, period)) = self.0.take() else { return };
        let mut state = slots.0.locked();
        let age = (state.period - period) as usize;
        if let Some(in_use) = state.in_use.get_mut(age) {
            *in_use -= 1;
            slots.grant(&mut state);
        }
    }
}

/// Measures how late timers fire and expires leases, until few slots are in use.
async fn monitor(slots: Arc<ProposalSlots>) {
    loop {
        let period_end = Instant::now() + LEASE;
        while Instant::now() < period_end {
            let due = Instant::now() + SAMPLE_INTERVAL;
            sleep_until(due).await;
            slots.record_lateness(due.elapsed());
        }
        if !slots.expire_leases() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    fn granted(slots: &Arc<ProposalSlots>, count: usize) -> Vec<Slot> {
        let acquire = |_| match slots.acquire(100) {
            Admission::Granted(slot) => slot,
            Admission::Queued(_) => panic!("a slot should be free"),
        };
        (0..count).map(acquire).collect()
    }

    fn queued(slots: &Arc<ProposalSlots>) -> oneshot::Receiver<Slot> {
        match slots.acquire(100) {
            Admission::Queued(slot) => slot,
            Admission::Granted(_) => panic!("no slot should be free"),
        }
    }

    impl ProposalSlots {
        /// Returns slots whose limit applies because timers fired late, and of which none is in use.
        pub(crate) async fn limited() -> Arc<Self> {
            let slots = Arc::default();
            let _busy = granted(&slots, SLOTS_MIN);
            for _ in 0..6 {
                tokio::task::yield_now().await;
                advance(SAMPLE_INTERVAL + SAMPLE_MAX).await;
            }
            slots
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_commits_are_not_limited_while_timers_are_on_time() {
        let slots = Arc::default();
        let mut held = Vec::new();
        for _ in 0..100 {
            held.extend(granted(&slots, 100));
            sleep(LEASE / 4).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_long_pause_does_not_turn_the_limit_on() {
        let slots = Arc::default();
        let _held = granted(&slots, SLOTS_MIN);
        tokio::task::yield_now().await;
        advance(Duration::from_secs(5)).await;
        tokio::task::yield_now().await;
        granted(&slots, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn late_timers_make_small_entries_take_turns() {
        let slots = ProposalSlots::limited().await;
        let mut held = granted(&slots, SLOTS_MIN);
        let (gone, mut first, mut second) = (queued(&slots), queued(&slots), queued(&slots));
        assert!(matches!(slots.acquire(SMALL_BYTES), Admission::Granted(_)));
        drop(gone);
        held.pop();
        let slot = first.try_recv().unwrap();
        assert!(second.try_recv().is_err());
        drop(slot);
        assert!(second.try_recv().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_grows_with_the_number_of_waiting_partitions() {
        let slots = ProposalSlots::limited().await;
        let _held = granted(&slots, SLOTS_MIN);
        let mut waiters: Vec<_> = (SLOTS_MIN..500).map(|_| queued(&slots)).collect();
        let more: Vec<_> = waiters.iter_mut().filter_map(|slot| slot.try_recv().ok()).collect();
        assert_eq!(SLOTS_MIN + more.len(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn entries_that_never_commit_lose_their_slots() {
        let slots = ProposalSlots::limited().await;
        let (stuck, begun) = (granted(&slots, SLOTS_MIN), Instant::now());
        let _slot = queued(&slots).await.unwrap();
        assert!((LEASE..=LEASE * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        drop(stuck);
        let _rest = granted(&slots, SLOTS_MIN - 1);
        queued(&slots);
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_and_its_monitor_end_when_timers_are_on_time_again() {
        let slots = ProposalSlots::limited().await;
        sleep(LIMITED_FOR * 2).await;
        assert_eq!(Arc::strong_count(&slots), 1);
        granted(&slots, 100);
    }
}

//! The sequencer task, which turns a partition's produce requests into Raft entries.
//!
//! The [`Sequencer`] state machine makes the decisions, including idempotent producer checks
//! (KIP-98). This task does its I/O: it receives requests, proposes entries and returns the
//! results. On a follower, it rejects every request.

mod in_flight;
pub(crate) mod mode_gate;
mod openraft_calls;
pub(crate) mod queue;
pub(crate) mod requests;
mod steady_clock;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_log as log;
use tidelog_state::partition::{
    BatchOutcome, BatchResult, Decision, ModeCommand, Outcome, Sequencer, Settlement, State,
};
use tidelog_types::batch::Info;
use tidelog_types::{ErrorCode, Term, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tracing::{debug, error};

use self::in_flight::{InFlight, Proposed};
use self::mode_gate::{ModeGate, Verdict};
use self::openraft_calls::{machine, propose};
use self::queue::AppendQueue;
use self::requests::{Append, AppendKind, Appended, ControlRequest, ProposeError, Reply};
use self::steady_clock::SteadyClock;
use crate::config::{Proposal, Records};
use crate::environment::clock::Clock;
use crate::link::peers::Peers;
use crate::replica::Replica;
use crate::replica::leadership::{Leadership, Role};
use crate::throttle::background::BackgroundThrottle;
use crate::throttle::proposals::Slot;

/// The maximum number of entries in flight per partition. With fewer, a slow disk is underused.
/// With more, small batches get an entry each instead of sharing one.
const ENTRIES_IN_FLIGHT_MAX: usize = 16;

/// The size at which the leader stops adding batches to an entry and proposes it. Smaller entries
/// cost more headers and fsyncs, and larger ones add latency.
const ENTRY_BYTES_TARGET: usize = 512 * 1024;

/// The maximum total size of the batches in an entry, since the log rejects larger entries. The
/// size of a single batch is checked before it is queued.
const ENTRY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The maximum number of batches in an entry, so that they fit in one vectored write.
const ENTRY_BATCHES_MAX: usize = 256;

/// The pause before the leader proposes entries again after openraft has rejected one, usually
/// because the quorum is not responding. The pause starts once all entries in flight have finished.
const RESTART_PAUSE: Duration = Duration::from_millis(20);

/// What the sequencers of a node share.
pub(crate) struct NodeLimits {
    pub(crate) background: Arc<BackgroundThrottle>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) producers_max: Arc<AtomicU32>,
}

/// The state of the sequencer task.
pub(crate) struct SequencerTask {
    replica: Replica,
    clock: Arc<dyn Clock>,
    limits: NodeLimits,
    appends: AppendQueue,
    controls: mpsc::Receiver<ControlRequest>,
    mode: ModeGate,
    leadership: watch::Receiver<Leadership>,
    sequencer: Option<Sequencer>,
    steady_clock: SteadyClock,
    /// The batches that were accepted and will be proposed together as the next Raft entry.
    open: Open,
    in_flight: InFlight,
    /// The callers that wait for the result of each accepted batch, by batch id. If a producer
    /// retries a batch, the retry waits under the original's id, with the `bool` set to `true`.
    waiting: BTreeMap<u64, SmallVec<(Reply, bool), 1>>,
}

#[derive(Debug, Default)]
struct Open {
    batches: SmallVec<Info, 1>,
    body: SmallVec<Bytes, 1>,
    bytes: usize,
    /// The total number of records in the batches, according to their headers. It must not exceed
    /// `u32::MAX`, because the log stores an entry's record count in 32 bits.
    offsets: u64,
}

impl Open {
    fn has_capacity(&self, batch: &Bytes, info: &Info) -> bool {
        let offsets = self.offsets + u64::from(info.count);
        self.bytes + batch.len() <= ENTRY_BYTES_MAX && offsets <= u64::from(u32::MAX)
    }
}

impl SequencerTask {
    pub(crate) fn new(
        replica: Replica,
        clock: Arc<dyn Clock>,
        limits: NodeLimits,
        appends: AppendQueue,
        controls: mpsc::Receiver<ControlRequest>,
        mode: ModeGate,
    ) -> Self {
        let leadership = replica.leadership.clone();
        Self {
            replica,
            clock,
            limits,
            appends,
            controls,
            mode,
            leadership,
            sequencer: None,
            steady_clock: SteadyClock::default(),
            open: Open::default(),
            in_flight: InFlight::default(),
            waiting: BTreeMap::new(),
        }
    }

    /// Runs until every handle to the partition is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            let state = self.sequencer.as_ref().map(Sequencer::state);
            let takes = match state {
                // This replica is not serving as the leader. Still take requests from the queue, so
                // that they are rejected right away.
                None | Some(State::Ended) => true,
                Some(State::Running) => self.in_flight.len() < ENTRIES_IN_FLIGHT_MAX,
                Some(State::Draining | State::Drained) => false,
            };
            let round_trip = || self.limits.peers.quorum_round_trip(&self.replica.voters());
            let takes_batches = takes
                && !self.limits.background.must_wait(
                    self.replica.group,
                    self.in_flight.bytes(),
                    round_trip,
                );
            let stalled = state.is_some() && !takes_batches && !self.leadership.borrow().ready;
            let proposes = !stalled && self.has_sequencer();
            tokio::select! {
                biased;
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        return self.reject_all().await;
                    }
                    self.follow().await;
                }
                (ordinal, settlement) = self.in_flight.next() => self.settle(ordinal, settlement),
                () = sleep(RESTART_PAUSE), if state == Some(State::Drained) => self.restart().await,
                Some(control) = self.controls.recv(), if takes || stalled => {
                    if stalled { control.reject(self.rejection()) } else { self.handle_control(control).await }
                }
                next = self.appends.next_entry(proposes), if takes_batches || stalled => {
                    let Some((append, slot)) = next else { return };
                    // If this leader has lost its quorum, reject the batch now, so that the
                    // producer looks for a new leader. Left in the queue, the batch would occupy
                    // memory until its deadline.
                    if stalled { append.reply.send(Err(self.rejection())) } else { self.take(append, slot).await }
                }
            }
        }
    }

    /// Rejects all requests after openraft has stopped, until the handles are dropped.
    async fn reject_all(mut self) {
        self.end();
        loop {
            tokio::select! {
                biased;
                Some(control) = self.controls.recv() => control.reject(self.rejection()),
                Some((append, _)) = self.appends.next_entry(false) => {
                    append.reply.send(Err(self.rejection()));
                }
                else => return,
            }
        }
    }

    /// Reacts to a leadership change: starts a sequencer when this replica becomes a leader that
    /// can serve clients, and ends the sequencer when the term or the role changes.
    async fn follow(&mut self) {
        let now = *self.leadership.borrow_and_update();
        let term = self.sequencer.as_ref().map(Sequencer::term);
        if term.is_some() && (now.role != Role::Leader || term != Some(now.term)) {
            self.end();
        }
        if now.ready && self.sequencer.is_none() {
            self.start(now.term).await;
        }
    }

    async fn start(&mut self, term: Term) {
        let Some(machine) = machine(self.replica.clone()).await else { return };
        match Sequencer::start(&machine, term) {
            Ok(sequencer) => {
                (self.sequencer, self.steady_clock) = (Some(sequencer), SteadyClock::default())
            }
            // The state machine has already applied an entry from a later term, so `term` is over.
            // Do nothing: this task will be notified of the new term shortly.
            Err(err) => {
                debug!(group = %self.replica.group, %err, "not accepting writes yet: a later term has already begun")
            }
        }
    }

    fn end(&mut self) {
        self.open = Open::default();
        if let Some(mut sequencer) = self.sequencer.take() {
            let answers = sequencer.end();
            self.answer(answers);
        }
        // This leader will no longer learn whether its entries in flight commit, so tell their
        // callers that the outcome is unknown.
        self.in_flight = InFlight::default();
        for (reply, _) in std::mem::take(&mut self.waiting).into_values().flatten() {
            reply.send(Err(ProposeError::Unknown));
        }
    }

    async fn restart(&mut self) {
        let Some(machine) = machine(self.replica.clone()).await else { return };
        let Some(sequencer) = &mut self.sequencer else { return };
        let term = sequencer.term();
        if let Err(err) = sequencer.restart(&machine) {
            // No entries are in flight, so it is safe to start over from the applied state in the
            // same term.
            error!(group = %self.replica.group, %err, "the leader's record of its proposed batches does not match the log: rebuilding it from the applied state");
            self.end();
            if self.replica.metrics().vote.leader_id.term == term.0 {
                self.start(term).await;
            }
        }
    }

    /// Returns the error for a request that cannot be accepted now.
    fn rejection(&self) -> ProposeError {
        let now = *self.leadership.borrow();
        if now.role == Role::Leader {
            return ProposeError::Retry;
        }
        // Don't redirect the client to ourselves: it would retry in a tight loop.
        ProposeError::NotLeader { hint: now.leader.filter(|leader| *leader != self.replica.me) }
    }

    fn has_sequencer(&self) -> bool {
        self.sequencer.as_ref().is_some_and(|sequencer| sequencer.state() != State::Ended)
    }

    /// Packs the batch `first`, and as many other queued batches as fit, into one Raft entry and
    /// proposes it.
    async fn take(&mut self, first: Append, slot: Slot) {
        let mut next = Some(first);
        while let Some(Append { batch, info, kind, reply }) = next {
            if self.has_sequencer() {
                if !self.open.has_capacity(&batch, &info) {
                    self.seal(Slot::default()).await;
                }
                self.offer(batch, info, kind, reply);
            } else {
                reply.send(Err(self.rejection()));
            }
            let full =
                self.open.bytes >= ENTRY_BYTES_TARGET || self.open.body.len() >= ENTRY_BATCHES_MAX;
            next = if full { None } else { self.appends.next_batch() };
        }
        self.seal(slot).await;
    }

    /// Handles a control request. No accepted batch is waiting to be proposed at this point,
    /// because [`SequencerTask::take`] proposes its batches before it returns.
    async fn handle_control(&mut self, control: ControlRequest) {
        debug_assert!(
            self.open.body.is_empty(),
            "a control request would overtake accepted batches"
        );
        if !self.has_sequencer() {
            return control.reject(self.rejection());
        }
        match control {
            ControlRequest::Command { command, reply } => self.command(command, reply).await,
            // Ignore a failure to send the reply: the caller may have stopped waiting.
            ControlRequest::Retain { earlier, reply } => {
                let _ = reply.send(self.time_to_clean(earlier));
            }
        }
    }

    fn time_to_clean(&mut self, earlier: Timestamp) -> Option<Timestamp> {
        let now = self.clock.now();
        match self.sequencer.as_mut()?.admit_retention(now, earlier) {
            Ok(()) => Some(now),
            Err(jump) => {
                debug!(group = %self.replica.group, %jump, "clock jumped: postponing time-based retention");
                None
            }
        }
    }

    fn offer(&mut self, batch: Bytes, info: Info, kind: AppendKind, reply: Reply) {
        let now = self.steady_clock.read(self.clock.now());
        let sequencer = self.sequencer.as_mut().expect("checked by the caller");
        sequencer.set_producers_max(self.limits.producers_max.load(Ordering::Relaxed));
        let decision = match self.mode.check(kind) {
            Verdict::Later => Decision::Hold,
            Verdict::Refused => sequencer.refuse(&info, ErrorCode::PolicyViolation),
            Verdict::Allowed => match kind {
                AppendKind::Plain(start) => sequencer.offer(&info, start, now),
                AppendKind::At(base_offset) | AppendKind::Mirrored { base_offset, .. } => {
                    sequencer.offer_at(&info, base_offset, now)
                }
                AppendKind::Transactional(number, start) => {
                    sequencer.offer_transactional(&info, number, start, now)
                }
                AppendKind::Marker(marker) => sequencer.offer_marker(&marker),
            },
        };
        let answer = match decision {
            Decision::Append { ticket } => {
                self.open.bytes += batch.len();
                self.open.offsets += u64::from(info.count);
                self.open.batches.push(info);
                self.open.body.push(batch);
                self.waiting.entry(ticket.0).or_default().push((reply, false));
                return;
            }
            Decision::InFlight { ticket } => {
                self.waiting.entry(ticket.0).or_default().push((reply, true));
                return;
            }
            Decision::Duplicate { base_offset, append_time } => {
                Ok(Appended { base_offset, append_time, duplicate: true })
            }
            Decision::Hold => Err(ProposeError::Retry),
            Decision::Reject(
                code @ (ErrorCode::ResourceExhausted
                | ErrorCode::InvalidTxnState
                | ErrorCode::ConditionFailed
                | ErrorCode::PolicyViolation),
            ) => Err(ProposeError::Rejected(code)),
            Decision::Reject(code) => Err(match sequencer.expected(info.producer_id) {
                // A marker has fenced the producer, so its sequence number no longer matters.
                Some((epoch, _))
                    if code == ErrorCode::InvalidProducerEpoch && epoch <= info.producer_epoch =>
                {
                    ProposeError::Rejected(code)
                }
                Some((epoch, next_sequence)) => {
                    ProposeError::Sequence { code, epoch, next_sequence }
                }
                None => ProposeError::Rejected(code),
            }),
        };
        reply.send(answer);
    }

    /// Proposes the batches accepted so far as one Raft entry, which holds `slot` until it has a
    /// result.
    async fn seal(&mut self, slot: Slot) {
        let now = self.clock.now();
        let Some(sequencer) = &mut self.sequencer else { return };
        let Some(sealed) = sequencer.seal(now) else { return };
        let open = std::mem::take(&mut self.open);
        assert_eq!(
            sealed.batches,
            open.body.len(),
            "the entry must hold exactly the accepted batches"
        );
        assert_eq!(open.batches.len(), open.body.len(), "each batch has one header");
        debug_assert!(open.offsets <= u64::from(u32::MAX), "the record count must fit an entry");
        let proposal = Proposal::Records(Records {
            append_time: sealed.append_time,
            ordinal: sealed.ordinal,
            batches: open.batches,
            body: log::Body::Memory(open.body),
            original: None,
        });
        let term = sequencer.term();
        let outcome = propose(&self.replica, proposal, term).await;
        self.in_flight.push(Proposed {
            ordinal: sealed.ordinal,
            bytes: open.bytes,
            outcome,
            _slot: slot,
        });
    }

    async fn command(&mut self, body: Bytes, reply: oneshot::Sender<Result<(), ProposeError>>) {
        let now = self.clock.now();
        let Some(sequencer) = &mut self.sequencer else { return };
        let mode_change = ModeCommand::is_encoded_in(&body).then(|| self.mode.begin_change());
        let append_time = sequencer.stamp(now);
        let term = sequencer.term();
        let outcome = propose(&self.replica, Proposal::Command { append_time, body }, term).await;
        tokio::spawn(async move {
            let answer = match outcome.await {
                Settlement::Applied(Outcome::Void) | Settlement::Refused => {
                    Err(ProposeError::Retry)
                }
                Settlement::Applied(_) => Ok(()),
                Settlement::Lost => Err(ProposeError::Unknown),
            };
            drop(mode_change);
            // Ignore a failure to send the reply: the caller may have stopped waiting.
            let _ = reply.send(answer);
        });
    }

    fn settle(&mut self, ordinal: u64, settlement: Settlement) {
        let Some(sequencer) = &mut self.sequencer else { return };
        let answers = sequencer.settled(ordinal, settlement);
        if sequencer.state() != State::Running {
            // Drop the batches that were accepted but not yet proposed. The sequencer tells their
            // producers to retry.
            self.open = Open::default();
        }
        let ended = sequencer.state() == State::Ended;
        self.answer(answers);
        if ended {
            self.end();
        }
    }

    fn answer(&mut self, answers: Vec<BatchResult>) {
        for BatchResult { ticket, answer } in answers {
            for (reply, duplicate) in self.waiting.remove(&ticket.0).into_iter().flatten() {
                let answer = match answer {
                    BatchOutcome::Appended { base_offset, append_time } => {
                        Ok(Appended { base_offset, append_time, duplicate })
                    }
                    BatchOutcome::Again => Err(ProposeError::Retry),
                    BatchOutcome::Unknown => Err(ProposeError::Unknown),
                };
                reply.send(answer);
            }
        }
    }
}

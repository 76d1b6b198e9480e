//! The task that feeds a partition's log on its leader.
//!
//! It owns the [`Sequencer`], which decides; the task only moves: requests in, entries to the
//! engine, outcomes back. On a replica that does not lead it answers so.

mod requests;
mod steady;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use smallvec::SmallVec;
use tidelog_log as log;
use tidelog_state::partition::{
    Answer, BatchAnswer, Command, Decision, Sequencer, Settlement, State,
};
use tidelog_types::batch::Info;
use tidelog_types::{ErrorCode, Term, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tracing::{debug, error};

pub(crate) use self::requests::{Append, Errand, Reply};
pub use self::requests::{Appended, ProposeError};
use self::steady::Steady;
use crate::bulk::Bulk;
use crate::clock::Clock;
use crate::config::{LeaderId, Outcome, Proposal, Records};
use crate::leadership::{Leadership, Role};
use crate::replica::Replica;

/// Entries of one partition that may be on their way. Fewer: a slow disk is not kept busy. More:
/// small batches travel one by one where they could share an entry.
const ENTRIES_IN_FLIGHT_MAX: usize = 16;

/// Bytes after which an entry is closed. Smaller: more envelopes and fsyncs. Larger: worse latency.
const ENTRY_BYTES_SOON: usize = 512 * 1024;

/// The most bytes of batches in an entry of several: the log takes none that is larger. A single batch is checked before
/// it comes here.
const ENTRY_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Batches after which an entry is closed: one vectored write must hold them.
const ENTRY_BATCHES_MAX: usize = 256;

/// Pause before a drained sequencer tries again: the engine refused a write, most likely because
/// its quorum is silent.
const RESTART_PAUSE: Duration = Duration::from_millis(20);

/// An entry's ordinal, the bytes of its batches, and what has become of it.
type Settled = BoxFuture<'static, (u64, usize, Settlement)>;

/// The task's state.
pub(crate) struct Sequencing {
    replica: Replica,
    clock: Arc<dyn Clock>,
    bulk: Arc<Bulk>,
    appends: mpsc::Receiver<Append>,
    errands: mpsc::Receiver<Errand>,
    leadership: watch::Receiver<Leadership>,
    sequencer: Option<Sequencer>,
    steady: Steady,
    /// Batches that were let in and not sealed.
    open: Open,
    in_flight: FuturesUnordered<Settled>,
    bytes_in_flight: usize,
    /// Who waits for which ticket; a resend joins the first send.
    waiting: BTreeMap<u64, SmallVec<[(Reply, bool); 1]>>,
}

#[derive(Debug, Default)]
struct Open {
    batches: SmallVec<[Info; 1]>,
    body: SmallVec<[Bytes; 1]>,
    bytes: usize,
    /// Offsets that the batches take. A batch says by itself how many, and the log counts those of an entry in 32 bits.
    offsets: u64,
}

impl Open {
    fn has_room(&self, batch: &Bytes, info: &Info) -> bool {
        let offsets = self.offsets + u64::from(info.count);
        self.bytes + batch.len() <= ENTRY_BYTES_MAX && offsets <= u64::from(u32::MAX)
    }
}

impl Sequencing {
    pub(crate) fn new(
        replica: Replica,
        clock: Arc<dyn Clock>,
        bulk: Arc<Bulk>,
        appends: mpsc::Receiver<Append>,
        errands: mpsc::Receiver<Errand>,
    ) -> Self {
        let leadership = replica.leadership.clone();
        Self {
            replica,
            clock,
            bulk,
            appends,
            errands,
            leadership,
            sequencer: None,
            steady: Steady::default(),
            open: Open::default(),
            in_flight: FuturesUnordered::new(),
            bytes_in_flight: 0,
            waiting: BTreeMap::new(),
        }
    }

    /// Runs until every handle of the partition is gone.
    pub(crate) async fn run(mut self) {
        loop {
            let state = self.sequencer.as_ref().map(Sequencer::state);
            let takes = match state {
                // Nobody to ask: requests are answered at once.
                None | Some(State::Ended) => true,
                Some(State::Running) => self.in_flight.len() < ENTRIES_IN_FLIGHT_MAX,
                Some(State::Draining | State::Drained) => false,
            };
            let takes_batches =
                takes && !self.bulk.holds_back(self.replica.group, self.bytes_in_flight);
            let stalled = state.is_some() && !takes_batches && !self.leadership.borrow().ready;
            tokio::select! {
                biased;
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        return self.refuse_all().await;
                    }
                    self.follow().await;
                }
                Some((ordinal, bytes, settlement)) = self.in_flight.next() => {
                    self.bytes_in_flight -= bytes;
                    self.settle(ordinal, settlement);
                }
                () = sleep(RESTART_PAUSE), if state == Some(State::Drained) => self.restart().await,
                Some(errand) = self.errands.recv(), if takes || stalled => {
                    if stalled { errand.refuse(self.refusal()) } else { self.carry_out(errand).await }
                }
                append = self.appends.recv(), if takes_batches || stalled => {
                    let Some(append) = append else { return };
                    // What waits behind entries that no quorum writes would wait for its deadline,
                    // with room in the node's budget; its sender had better look elsewhere.
                    if stalled { append.reply.send(Err(self.refusal())) } else { self.take(append).await }
                }
            }
        }
    }

    /// The engine is gone: requests are answered until the handles are, too.
    async fn refuse_all(mut self) {
        self.end();
        loop {
            tokio::select! {
                biased;
                Some(errand) = self.errands.recv() => errand.refuse(self.refusal()),
                Some(append) = self.appends.recv() => append.reply.send(Err(self.refusal())),
                else => return,
            }
        }
    }

    /// Starts a sequencer with each term that this replica leads, and ends it with the term.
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
            Ok(sequencer) => (self.sequencer, self.steady) = (Some(sequencer), Steady::default()),
            // A later term has begun; its leadership is on the way here.
            Err(err) => debug!(group = %self.replica.group, %err, "sequencer waits"),
        }
    }

    fn end(&mut self) {
        self.open = Open::default();
        if let Some(mut sequencer) = self.sequencer.take() {
            let answers = sequencer.end();
            self.answer(answers);
        }
        // Late outcomes of an ended sequencer have no one to go to.
        (self.in_flight, self.bytes_in_flight) = (FuturesUnordered::new(), 0);
        for (reply, _) in std::mem::take(&mut self.waiting).into_values().flatten() {
            reply.send(Err(ProposeError::Unknown));
        }
    }

    async fn restart(&mut self) {
        let Some(machine) = machine(self.replica.clone()).await else { return };
        let Some(sequencer) = &mut self.sequencer else { return };
        let term = sequencer.term();
        if let Err(err) = sequencer.restart(&machine) {
            // Nothing is on its way, so a fresh start from applied state is sound in this term too.
            error!(group = %self.replica.group, %err, "sequencer lost its place");
            self.end();
            if self.replica.metrics().vote.leader_id.term == term.0 {
                self.start(term).await;
            }
        }
    }

    /// Why nothing is taken now.
    fn refusal(&self) -> ProposeError {
        let now = *self.leadership.borrow();
        if now.role == Role::Leader {
            return ProposeError::Retry;
        }
        // A leader that is not ready yet is not another one's hint.
        ProposeError::NotLeader { hint: now.leader.filter(|leader| *leader != self.replica.me) }
    }

    fn has_sequencer(&self) -> bool {
        self.sequencer.as_ref().is_some_and(|sequencer| sequencer.state() != State::Ended)
    }

    /// Takes a batch and those behind it that fit in the same entry, then proposes the entry.
    async fn take(&mut self, first: Append) {
        let mut next = Some(first);
        while let Some(Append { batch, info, reply }) = next {
            if self.has_sequencer() {
                if !self.open.has_room(&batch, &info) {
                    self.seal().await;
                }
                self.offer(batch, info, reply);
            } else {
                reply.send(Err(self.refusal()));
            }
            let full =
                self.open.bytes >= ENTRY_BYTES_SOON || self.open.body.len() >= ENTRY_BATCHES_MAX;
            next = if full { None } else { self.appends.try_recv().ok() };
        }
        self.seal().await;
    }

    /// No entry is open here: [`Sequencing::take`] has sealed its last.
    async fn carry_out(&mut self, errand: Errand) {
        if !self.has_sequencer() {
            return errand.refuse(self.refusal());
        }
        match errand {
            Errand::Command { command, reply } => self.command(command, reply).await,
            // The asker may have given up.
            Errand::Retain { earlier, reply } => drop(reply.send(self.time_to_clean(earlier))),
        }
    }

    fn time_to_clean(&mut self, earlier: Timestamp) -> Option<Timestamp> {
        let now = self.clock.now();
        match self.sequencer.as_mut()?.admit_retention(now, earlier) {
            Ok(()) => Some(now),
            Err(jump) => {
                debug!(group = %self.replica.group, %jump, "nothing is cleaned by time yet");
                None
            }
        }
    }

    fn offer(&mut self, batch: Bytes, info: Info, reply: Reply) {
        let now = self.clock.now();
        let sequencer = self.sequencer.as_mut().expect("checked by the caller");
        let answer = match sequencer.offer(&info, self.steady.look(now)) {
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
            Decision::Reject(code) => Err(match sequencer.expected(info.producer_id) {
                Some((epoch, next_sequence)) if code != ErrorCode::ResourceExhausted => {
                    ProposeError::Sequence { code, epoch, next_sequence }
                }
                _ => ProposeError::Rejected(code),
            }),
        };
        reply.send(answer);
    }

    /// Closes the open entry and hands it to the engine.
    async fn seal(&mut self) {
        let now = self.clock.now();
        let Some(sequencer) = &mut self.sequencer else { return };
        let Some(sealed) = sequencer.seal(now) else { return };
        let open = std::mem::take(&mut self.open);
        assert_eq!(sealed.batches, open.body.len(), "the entry holds what was let in");
        let proposal = Proposal::Records(Records {
            append_time: sealed.append_time,
            ordinal: sealed.ordinal,
            batches: open.batches,
            body: log::Body::Memory(open.body),
            original: None,
        });
        let term = sequencer.term();
        let outcome = propose(self.replica.clone(), proposal, term).await;
        let (ordinal, bytes) = (sealed.ordinal, open.bytes);
        self.bytes_in_flight += bytes;
        self.in_flight.push(Box::pin(async move { (ordinal, bytes, settlement(outcome.await)) }));
    }

    async fn command(
        &mut self,
        command: Command,
        reply: oneshot::Sender<Result<(), ProposeError>>,
    ) {
        let now = self.clock.now();
        let Some(sequencer) = &mut self.sequencer else { return };
        let append_time = sequencer.stamp(now);
        let term = sequencer.term();
        let body = command.encode().into();
        let outcome =
            propose(self.replica.clone(), Proposal::Command { append_time, body }, term).await;
        tokio::spawn(async move {
            let answer = match outcome.await {
                Proposed::Applied(_) => Ok(()),
                Proposed::Refused => Err(ProposeError::Retry),
                Proposed::Lost => Err(ProposeError::Unknown),
            };
            // The asker may have given up.
            let _ = reply.send(answer);
        });
    }

    fn settle(&mut self, ordinal: u64, settlement: Settlement) {
        let Some(sequencer) = &mut self.sequencer else { return };
        let answers = sequencer.settled(ordinal, settlement);
        if sequencer.state() != State::Running {
            // What was let in and not sealed is answered with the rest and offered again.
            self.open = Open::default();
        }
        let ended = sequencer.state() == State::Ended;
        self.answer(answers);
        if ended {
            self.end();
        }
    }

    fn answer(&mut self, answers: Vec<BatchAnswer>) {
        for BatchAnswer { ticket, answer } in answers {
            for (reply, duplicate) in self.waiting.remove(&ticket.0).into_iter().flatten() {
                let answer = match answer {
                    Answer::Appended { base_offset, append_time } => {
                        Ok(Appended { base_offset, append_time, duplicate })
                    }
                    Answer::Again => Err(ProposeError::Retry),
                    Answer::Unknown => Err(ProposeError::Unknown),
                };
                reply.send(answer);
            }
        }
    }
}

/// A copy of the applied machine; `None` when the engine has stopped.
async fn machine(replica: Replica) -> Option<tidelog_state::partition::Machine> {
    let copy = replica.raft.with_state_machine(|applier| {
        Box::pin(std::future::ready(applier.machine.partition().cloned()))
    });
    copy.await.ok()?
}

/// Proposes, fenced by the term: a leader of a later term, this node included, refuses it. Resolves
/// once the engine has taken the proposal; the inner future is its outcome.
async fn propose(replica: Replica, proposal: Proposal, term: Term) -> BoxFuture<'static, Proposed> {
    replica.rouse().await;
    let (responder, outcome) = ProgressResponder::complete_only();
    let write = replica.raft.write(proposal).with_leader(LeaderId::new(term.0));
    match write.responder(responder).await {
        Ok(()) => Box::pin(async move {
            match outcome.await {
                Ok(Ok(written)) => Proposed::Applied(written.data),
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Proposed::Refused,
                // Discarded by a later leader, or the engine died: nobody here can tell.
                Ok(Err(_)) | Err(_) => Proposed::Lost,
            }
        }),
        // The engine has stopped; whether it took the entry is unknown.
        Err(_) => Box::pin(std::future::ready(Proposed::Lost)),
    }
}

/// How a proposal ended.
enum Proposed {
    Applied(Outcome),
    Refused,
    Lost,
}

fn settlement(proposed: Proposed) -> Settlement {
    match proposed {
        Proposed::Applied(Outcome::Partition(outcome)) => Settlement::Applied(outcome),
        Proposed::Applied(other) => unreachable!("a partition answered {other}"),
        Proposed::Refused => Settlement::Refused,
        Proposed::Lost => Settlement::Lost,
    }
}

//! The task that runs one subscription. It follows changes to the assignment, sends as many records
//! as the client has asked for (its flow-control credit), and commits acknowledged offsets.
//!
//! The event loop never blocks on the client or on a leader. A slow client or a leaderless
//! partition must not delay the next heartbeat.

mod delivery;

use super::demand::Demand;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::subscribe_response::Response as ResponseBody;
use tidelog_proto::v1::{
    AssignedPartition, Error, HeartbeatResponse, SubscribeAssignment, SubscribeOpen,
    SubscribeOpened, SubscribeRequest, TopicPartition,
};
use tidelog_types::{CollectTree, ErrorCode};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::debug;

use super::membership::{Commit, CommitResults, DueOffset, Heartbeat, Membership, PartitionKey};
use super::owned::OwnedPartition;
use super::puller::{Chunk, Puller, Source};
use super::{Requests, Sent};
use crate::auth::{Operation, Resource};
use crate::security::call_limits::CallPermit;
use crate::security::revocation::AccessWatch;
use crate::{GaugeGuard, Session, limits};

/// The interval between commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The first delay before retrying an urgent commit. A commit is urgent if a newly assigned
/// partition cannot be read, or a revoked one cannot be released, until it succeeds. The delay
/// doubles up to `COMMIT_INTERVAL`.
const COMMIT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The timeout for the final commit of a revoked partition or a closing stream, and for leaving the
/// group.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a closing stream waits for start offsets that are still being looked up.
const FINAL_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The capacity of the channel from the partitions' reading tasks to the subscription's main task.
/// Each reading task queues at most one chunk of records.
const CHUNKS_MAX: usize = 16;

/// A revoked partition whose acknowledged offsets are being committed. Heartbeats still list it as
/// owned, so that the next owner does not start before the commit.
#[derive(Debug)]
struct Revoking {
    held: OwnedPartition,
    until: Instant,
}

/// The task of a subscription.
pub(super) struct Subscriber {
    session: Session,
    membership: Membership,
    start: Spec,
    isolation: tidelog_proto::v1::Isolation,
    rack: String,
    held: BTreeMap<PartitionKey, OwnedPartition>,
    leaving: BTreeMap<PartitionKey, Revoking>,
    /// The partition whose records were sent last. The partitions take turns, so that none is
    /// starved.
    turn: Option<PartitionKey>,
    credit: u32,
    outstanding: usize,
    /// Queued responses other than records: the member id first, then the latest assignment.
    queued: Vec<ResponseBody>,
    responses: mpsc::Sender<Sent>,
    chunks: mpsc::Receiver<Chunk>,
    chunk_sender: mpsc::Sender<Chunk>,
    /// Limits how many chunks are read but not sent.
    chunk_permits: Arc<Semaphore>,
    demand: Demand,
    commit: Option<Commit>,
    commit_due: Instant,
    commit_retry_delay: Duration,
    heartbeat: Heartbeat,
    stopping: watch::Receiver<bool>,
    access: AccessWatch,
}

/// An event that wakes the subscriber's loop.
enum Event {
    Heartbeat(Result<HeartbeatResponse, Error>),
    ClientRequest(Option<SubscribeRequest>),
    Chunk(Chunk),
    Committed(Result<CommitResults, Error>),
    CommitDue,
    /// The final commit of a revoked partition timed out.
    Overdue,
    Writable,
    Gone,
    Stopping,
    AccessChanged,
}

impl Subscriber {
    /// Creates a subscription that has not joined its group yet.
    pub(super) fn new(
        session: Session,
        open: SubscribeOpen,
        start: Spec,
        responses: mpsc::Sender<Sent>,
    ) -> Self {
        let member = session.core.env.random_uuid().to_string();
        let isolation = open.isolation();
        let subscription = open.subscription.unwrap_or_default();
        let opened = ResponseBody::Opened(SubscribeOpened { member_id: member.clone() });
        let membership = Membership::new(session.clone(), open.group_id, member, subscription);
        let (chunk_sender, chunks) = mpsc::channel(CHUNKS_MAX);
        Self {
            stopping: session.core.stopping.subscribe(),
            access: session.watch_access(),
            session,
            heartbeat: membership.heartbeat(None),
            membership,
            start,
            held: BTreeMap::new(),
            leaving: BTreeMap::new(),
            turn: None,
            isolation,
            rack: open.rack,
            credit: open.credit_records.min(limits::SUBSCRIBE_CREDIT_MAX),
            outstanding: 0,
            queued: vec![opened],
            responses,
            chunks,
            chunk_sender,
            chunk_permits: Arc::new(Semaphore::new(limits::SUBSCRIPTION_CHUNKS_MAX)),
            demand: Demand::new(),
            commit: None,
            commit_due: Instant::now() + COMMIT_INTERVAL,
            commit_retry_delay: COMMIT_RETRY_DELAY,
        }
    }

    /// Spawns a task that runs the subscription. The task holds `permits`, which count the
    /// subscription against the broker's concurrency limits.
    #[inline(never)]
    pub(super) fn spawn(
        self,
        requests: Requests,
        joined: oneshot::Sender<Result<(), Error>>,
        permits: (GaugeGuard, CallPermit),
    ) {
        let responses = self.responses.clone();
        tokio::spawn(async move {
            let _permits = permits;
            if let Err(error) = self.run(requests, joined).await {
                // Ignore a failed send, which means that the client has disconnected.
                let _ = responses.send((Err(error), None)).await;
            }
        });
    }

    /// Joins the group and reports the result to `joined`. Then runs until the client disconnects,
    /// the broker stops or an error occurs, and finally commits and leaves the group.
    async fn run(
        mut self,
        requests: Requests,
        joined: oneshot::Sender<Result<(), Error>>,
    ) -> Result<(), Error> {
        // If the caller has gone away, sending to `joined` fails. That is safe to ignore: the
        // response channel is then closed too, so `serve` returns at once.
        let ended = match (&mut self.heartbeat).await {
            Ok(first) => {
                self.apply_assignment(&first);
                let _ = joined.send(Ok(()));
                self.serve(requests).await
            }
            Err(error) => {
                let rejected = !error.retriable;
                let _ = joined.send(Err(error));
                if rejected {
                    return Ok(());
                }
                // The join may have succeeded despite the error, so go on to remove the member from
                // the group.
                Ok(())
            }
        };
        // Wait briefly for start offsets that are still being looked up, so that they are committed
        // below. A partition whose leader does not respond in time gets no committed offset.
        let _ = timeout(FINAL_LOOKUP_TIMEOUT, self.await_start_offsets()).await;
        let due = self.due();
        if !due.is_empty()
            && let Ok(done) = timeout(RELEASE_TIMEOUT, self.membership.commit(due)).await
        {
            self.record_commit(done);
        }
        // The request to leave the group has its own timeout. It is then sent even if the commit
        // timed out, so the rebalance is not delayed.
        match timeout(RELEASE_TIMEOUT, self.membership.leave()).await {
            Ok(Ok(())) => {}
            // The session timeout will remove the member instead.
            Ok(Err(err)) => {
                debug!(%err, member = self.membership.member, "subscription failed to leave its group")
            }
            Err(_) => {
                debug!(member = self.membership.member, "subscription timed out leaving its group")
            }
        }
        ended
    }

    /// Waits until the start offset of every partition has been looked up, so that it can be
    /// committed. Otherwise the next subscription would look up the start offset again. With a
    /// start position of "latest", it would skip the records that were written in between.
    async fn await_start_offsets(&mut self) {
        while self.held.values().any(OwnedPartition::is_starting) {
            let Some(chunk) = self.chunks.recv().await else { return };
            if self.receive(chunk).is_err() {
                return;
            }
        }
    }

    async fn serve(&mut self, mut requests: Requests) -> Result<(), Error> {
        loop {
            self.release();
            let full = self.send();
            self.read_ahead();
            match self.next(&mut requests, full).await {
                Event::Gone | Event::ClientRequest(None) => return Ok(()),
                Event::Stopping => {
                    let message = "the broker is stopping";
                    return Err(Error::new(ErrorCode::BrokerNotAvailable, message));
                }
                Event::AccessChanged => self.authorize()?,
                Event::Writable | Event::Overdue => {}
                Event::Heartbeat(response) => self.apply_assignment(&response?),
                Event::ClientRequest(Some(request)) => self.handle_request(request)?,
                Event::Chunk(chunk) => self.receive(chunk)?,
                Event::CommitDue => {
                    self.commit_due = Instant::now() + COMMIT_INTERVAL;
                    let due = self.due();
                    self.commit = (!due.is_empty()).then(|| self.membership.commit(due));
                }
                Event::Committed(done) => {
                    self.commit = None;
                    self.record_commit(done);
                }
            }
        }
    }

    async fn next(&mut self, requests: &mut Requests, full: bool) -> Event {
        let overdue = self.leaving.values().map(|leaving| leaving.until).min();
        let Self {
            session,
            access,
            responses,
            stopping,
            commit,
            commit_due,
            chunks,
            heartbeat,
            ..
        } = self;
        let committing = commit.is_some();
        let committed = async {
            match commit {
                Some(commit) => commit.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = responses.closed() => Event::Gone,
            // A closed channel also means that the broker is stopping.
            _ = stopping.wait_for(|stopping| *stopping) => Event::Stopping,
            () = access.changed(session) => Event::AccessChanged,
            response = heartbeat => Event::Heartbeat(response),
            asked = requests.next() => Event::ClientRequest(asked),
            done = committed => Event::Committed(done),
            () = sleep_until(*commit_due), if !committing => Event::CommitDue,
            () = sleep_until(overdue.unwrap_or_else(Instant::now)), if overdue.is_some() => {
                Event::Overdue
            }
            // Reserve a slot in the response channel only to learn that there is room, and drop the
            // slot at once. `send` reserves its own slot when it has chosen what to send.
            _ = responses.reserve(), if full => Event::Writable,
            Some(chunk) = chunks.recv(), if !full => Event::Chunk(chunk),
        }
    }

    /// Fails if the client may no longer read its group or one of its topics.
    fn authorize(&self) -> Result<(), Error> {
        let topics =
            self.held.keys().map(|(topic, _)| topic).chain(&self.membership.subscription.topics);
        let mut resources = [Resource::Group(&self.membership.group)]
            .into_iter()
            .chain(topics.map(|it| Resource::Topic(it)));
        resources.try_for_each(|resource| self.session.authorize(Operation::Read, resource))
    }

    /// Applies an assignment: revokes and starts partitions, then sends the next heartbeat.
    fn apply_assignment(&mut self, response: &HeartbeatResponse) {
        self.membership.update(response);
        let name = |assigned: &AssignedPartition| (assigned.topic.clone(), assigned.partition);
        let wanted: BTreeMap<PartitionKey, &AssignedPartition> =
            response.assignment.iter().map(|assigned| (name(assigned), assigned)).collect_tree();
        let revoking: BTreeMap<PartitionKey, u32> =
            response.revoking.iter().map(|held| (name(held), held.granted_epoch)).collect_tree();
        let before: Vec<PartitionKey> = self.held.keys().cloned().collect();
        let until = Instant::now() + RELEASE_TIMEOUT;
        let known = std::mem::take(&mut self.held);
        let known = known.into_iter().map(|(name, held)| (name, Revoking { held, until }));
        // Check the partitions that are being revoked (`leaving`) too, because the coordinator may
        // have assigned one of them to this member again.
        for (name, was) in known.chain(std::mem::take(&mut self.leaving)).collect::<Vec<_>>() {
            match wanted.get(&name) {
                Some(assigned) if was.held.is(assigned) => {
                    self.held.insert(name, was.held);
                }
                // The partition was assigned to this member again, in a later group epoch. Progress
                // made under the earlier assignment can no longer be committed, so drop it.
                Some(_) => {}
                // The committed offset was reset (a seek) before the partition was revoked.
                // Committing our older progress would undo the reset, so drop it.
                None if revoking.get(&name).is_some_and(|grant| *grant != was.held.granted) => {}
                None => {
                    self.leaving.insert(name, was);
                }
            }
        }
        for (name, assigned) in wanted {
            if !self.held.contains_key(&name) {
                self.start_partition(name, assigned);
            }
        }
        if !self.leaving.is_empty() {
            self.commit_due = Instant::now();
        }
        self.outstanding = self.held.values().map(OwnedPartition::outstanding).sum();
        if !before.iter().eq(self.held.keys()) {
            let named = self.held.keys().cloned();
            let partitions =
                named.map(|(topic, partition)| TopicPartition { topic, partition }).collect();
            self.queued.retain(|queued| !matches!(queued, ResponseBody::Assignment(_)));
            self.queued.push(ResponseBody::Assignment(SubscribeAssignment { partitions }));
        }
        self.send_heartbeat();
    }

    /// Sends a heartbeat, which lists partitions that are being revoked as still owned.
    fn send_heartbeat(&mut self) {
        let held: BTreeSet<PartitionKey> =
            self.held.keys().chain(self.leaving.keys()).cloned().collect_tree();
        self.heartbeat = self.membership.heartbeat(Some(&held));
    }

    /// Releases revoked partitions whose final commit has finished or timed out, and tells the
    /// coordinator at once. The next owner receives any uncommitted records again.
    fn release(&mut self) {
        let (before, now) = (self.leaving.len(), Instant::now());
        self.leaving.retain(|_, leaving| leaving.held.due().is_some() && now < leaving.until);
        if self.leaving.len() < before {
            self.send_heartbeat();
        }
    }

    fn start_partition(&mut self, name: PartitionKey, assigned: &AssignedPartition) {
        let committed = assigned.committed.as_ref().map(|committed| committed.offset);
        let source = Source {
            session: self.session.clone(),
            partition: name.clone(),
            topic_id: assigned.topic_id.clone(),
            start: committed.map_or(self.start, Spec::Offset),
            isolation: self.isolation,
            rack: self.rack.clone(),
            chunk_permits: Arc::clone(&self.chunk_permits),
            chunk_records: self.demand.chunk_records(),
        };
        let puller = Puller::start(source, self.chunk_sender.clone());
        self.held.insert(name, OwnedPartition::new(assigned, puller));
    }

    /// Finds a partition that is assigned or being revoked.
    fn find(&mut self, name: &PartitionKey) -> Option<&mut OwnedPartition> {
        let leaving = self.leaving.get_mut(name).map(|leaving| &mut leaving.held);
        self.held.get_mut(name).or(leaving)
    }

    fn due(&self) -> Vec<DueOffset> {
        let leaving = self.leaving.iter().map(|(name, leaving)| (name, &leaving.held));
        let due = |(name, held): (&PartitionKey, &OwnedPartition)| {
            Some(DueOffset {
                name: name.clone(),
                topic_id: held.topic_id.clone(),
                granted: held.granted,
                offset: held.due()?,
            })
        };
        self.held.iter().chain(leaving).filter_map(due).collect()
    }

    fn record_commit(&mut self, done: Result<CommitResults, Error>) {
        match done {
            Ok(kept) => {
                for (due, offset) in kept {
                    if let (Some(held), Some(offset)) = (self.find(&due.name), offset) {
                        held.commit(due.granted, offset);
                    }
                }
            }
            // The next periodic commit retries the offsets of this failed one.
            Err(err) => {
                debug!(%err, member = self.membership.member, "subscription failed to commit its offsets")
            }
        }
        let leaves = |leaving: &Revoking| leaving.held.due().is_some();
        if self.held.values().any(OwnedPartition::waits_for_commit)
            || self.leaving.values().any(leaves)
        {
            self.commit_due = self.commit_due.min(Instant::now() + self.commit_retry_delay);
            self.commit_retry_delay = (self.commit_retry_delay * 2).min(COMMIT_INTERVAL);
        } else {
            self.commit_retry_delay = COMMIT_RETRY_DELAY;
        }
    }
}

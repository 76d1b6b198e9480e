//! The gate: one task per partition that looks at the log, decides what to append, and appends it.
//!
//! Conditional appends and queues with a deduplication window both depend on what the log holds. The
//! gate runs their [`Request`]s one batch at a time, so no decision overtakes another. It keeps no
//! state about keys. It waits for each batch, and the index follows the log. So it learns of its own
//! writes, of other leaders' writes and of writes whose outcome was unknown in one way.
//!
//! # Invariants
//!
//! - A [`Turn`] sees every batch that any gate of the partition has written before.
//! - A turn's batch is proposed only in the term in which it was decided.

mod turn;
mod unstable_ids;

use std::any::Any;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_types::{ErrorCode, RaftGroupId, Term};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

pub use self::turn::Turn;
use self::unstable_ids::UnstableIds;
use crate::cluster::Cluster;
use crate::tasks::Mailboxes;
use crate::{Core, Error};

/// How long an unused gate keeps running.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause before deciding again, after the log has grown unexpectedly.
const REDO_PAUSE: Duration = Duration::from_millis(2);

/// The gates of a broker.
pub(crate) type Gates = Mailboxes<RaftGroupId, Box<dyn Job>>;

/// One result for each request of a batch.
pub type Decided<T> = Vec<Result<T, Error>>;

/// A feature's request to a gate.
pub trait Request: Debug + Send + Sync + Sized + 'static {
    /// The result of one request.
    type Response: Clone + Debug + Send;

    /// The waiting requests that share the next batch: the first, and any number that follow it.
    /// `bytes_max` is the topic's limit for a batch.
    fn select<'a>(waiting: impl Iterator<Item = &'a Self>, bytes_max: usize) -> Vec<&'a Self>;

    /// Decides the requests, and appends their batch. An error fails all of them, except that the
    /// gate decides again after `CONDITION_FAILED`.
    fn decide(
        turn: &mut Turn<'_>,
        requests: &[&Self],
    ) -> impl Future<Output = Result<Decided<Self::Response>, Error>> + Send;
}

/// Runs a request on a partition that this broker leads.
pub async fn submit<R: Request>(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    request: R,
) -> Result<R::Response, Error> {
    let mailbox = core.gates.mailbox(group, |jobs| {
        let gate = Gate {
            core: Arc::clone(core),
            cluster: Arc::clone(cluster),
            group,
            confirmed: None,
            unstable: UnstableIds::default(),
        };
        gate.run(jobs)
    });
    let (reply, response) = oneshot::channel();
    let stopping = || core.unavailable("stopping");
    mailbox.send(Box::new(Waiting { request, reply })).await.map_err(|_| stopping())?;
    response.await.map_err(|_| stopping().with_maybe_written(true))?
}

/// The state of one partition's gate.
pub(crate) struct Gate {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    group: RaftGroupId,
    /// The term in which the outcome of every batch is known.
    confirmed: Option<Term>,
    unstable: UnstableIds,
}

type Jobs = VecDeque<Box<dyn Job>>;

/// A waiting request of any type.
pub(crate) trait Job: Any + Debug + Send + Sync {
    fn is_abandoned(&self) -> bool;

    /// The function that serves this job while it is the first.
    fn server(&self) -> for<'a> fn(&'a mut Gate, &'a mut Jobs) -> BoxFuture<'a, ()>;
}

#[derive(Debug)]
struct Waiting<R: Request> {
    request: R,
    reply: oneshot::Sender<Result<R::Response, Error>>,
}

impl<R: Request> Job for Waiting<R> {
    fn is_abandoned(&self) -> bool {
        self.reply.is_closed()
    }

    fn server(&self) -> for<'a> fn(&'a mut Gate, &'a mut Jobs) -> BoxFuture<'a, ()> {
        |gate, waiting| Box::pin(gate.serve_batch::<R>(waiting))
    }
}

impl Gate {
    async fn run(mut self, mut jobs: mpsc::Receiver<Box<dyn Job>>) {
        tokio::select! {
            biased;
            () = self.core.stopped() => {}
            () = self.serve(&mut jobs) => {}
        }
    }

    async fn serve(&mut self, jobs: &mut mpsc::Receiver<Box<dyn Job>>) {
        let mut waiting = Jobs::new();
        loop {
            waiting.extend(std::iter::from_fn(|| jobs.try_recv().ok()));
            waiting.retain(|job| !job.is_abandoned());
            if let Some(serve_batch) = waiting.front().map(|first| first.server()) {
                serve_batch(self, &mut waiting).await;
                continue;
            }
            match timeout(IDLE_TIMEOUT, jobs.recv()).await {
                Ok(Some(job)) => waiting.push_back(job),
                Err(_) if !self.core.gates.retire(&self.group, jobs) => {}
                _ => return,
            }
        }
    }

    /// Serves some of the leading requests of type `R`, unless they must be decided again.
    async fn serve_batch<R: Request>(&mut self, waiting: &mut Jobs) {
        let rules = self.cluster.hosted.find(self.group).map(|replica| replica.batch_rules());
        let leading =
            waiting.iter().map_while(|job| (&**job as &dyn Any).downcast_ref::<Waiting<R>>());
        let bytes_max = rules.map_or(0, |rules| rules.batch_bytes_max);
        let requests = R::select(leading.map(|job| &job.request), bytes_max);
        assert!(!requests.is_empty(), "the first request always gets its turn");
        let results = match self.decide(&requests).await {
            Ok(results) => results,
            Err(error) if error.error_code() == Ok(ErrorCode::ConditionFailed) => {
                return sleep(REDO_PAUSE).await;
            }
            Err(error) => vec![Err(error); requests.len()],
        };
        assert_eq!(results.len(), requests.len(), "each request has a result");
        for (job, result) in waiting.drain(..results.len()).zip(results) {
            let job = (job as Box<dyn Any>).downcast::<Waiting<R>>().expect("a batch has one type");
            drop(job.reply.send(result));
        }
    }

    async fn decide<R: Request>(&mut self, requests: &[&R]) -> Result<Decided<R::Response>, Error> {
        let mut turn = Turn::begin(self).await?;
        let results = R::decide(&mut turn, requests).await?;
        turn.finish();
        Ok(results)
    }
}

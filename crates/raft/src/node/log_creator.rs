//! Batches log creation, so that logs created at the same time share their fsyncs.

use std::io;
use std::sync::{Arc, Mutex};

use tidelog_log::{Log, NewLog, OpenError};
use tidelog_types::sync::MutexExt;
use tokio::sync::oneshot;

use crate::environment::executor::{self, Executor};

/// The result of creating one log.
type Created = Result<Arc<Log>, OpenError>;

/// The logs that are built but not yet moved into place, each with the caller that waits for it.
#[derive(Debug, Default)]
pub(super) struct LogCreator(Mutex<Vec<(NewLog, oneshot::Sender<Created>)>>);

impl LogCreator {
    /// Creates a log: builds it in a temporary directory, and then renames it into place. One job
    /// renames all logs that have been built by the time it runs. That batches the renames without
    /// a timer, because the job waits in the executor's queue until the earlier build jobs have
    /// started.
    pub(super) async fn create(
        self: &Arc<Self>,
        executor: &dyn Executor,
        build: impl FnOnce() -> Result<NewLog, OpenError> + Send + 'static,
    ) -> io::Result<Created> {
        let new = match executor::run(executor, build).await? {
            Ok(new) => new,
            Err(err) => return Ok(Err(err)),
        };
        let (done, created) = oneshot::channel();
        self.0.locked().push((new, done));
        let log_creator = Arc::clone(self);
        executor.run(Box::new(move || log_creator.place_all()));
        created.await.map_err(|_| io::Error::other("log creation panicked"))
    }

    fn place_all(&self) {
        let built = std::mem::take(&mut *self.0.locked());
        let (logs, waiting): (Vec<_>, Vec<_>) = built.into_iter().unzip();
        for (created, done) in NewLog::place_all(logs).into_iter().zip(waiting) {
            // If the caller was cancelled, its next attempt finds the log on disk.
            drop(done.send(created));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::path::PathBuf;
    use std::pin::pin;
    use std::task::Poll;

    use futures_util::future::join_all;
    use futures_util::poll;
    use tidelog_log::disk::Disk;
    use tidelog_log::flusher::InlineFlusher;
    use tidelog_log::sim::SimDisk;
    use tidelog_log::{CacheBudget, Config, Env, VotesLog};
    use tidelog_types::{NodeId, PartitionId, RaftGroupId, TopicId};

    use super::*;
    use crate::environment::executor::Job;

    /// An executor whose jobs the test runs explicitly.
    #[derive(Default)]
    struct Queue(Mutex<VecDeque<Job>>);

    impl std::fmt::Debug for Queue {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("Queue")
        }
    }

    impl Executor for Queue {
        fn run(&self, job: Job) {
            self.0.lock().unwrap().push_back(job);
        }
    }

    fn env() -> Env {
        let (disk, data): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new()), PathBuf::from("data"));
        disk.create_dir(&data).unwrap();
        let (flusher, path) = (Arc::new(InlineFlusher::default()), data.join("votes.log"));
        let votes = VotesLog::open(Arc::clone(&disk), path, flusher.clone(), NodeId::new(1, 1));
        Env { disk, data, votes: votes.unwrap(), flusher, generations: Arc::new(|| 1) }
    }

    #[tokio::test]
    async fn each_gets_its_own_log_or_failure_and_the_votes_are_synced_once() {
        let (env, log_creator, queue) = (env(), Arc::<LogCreator>::default(), Queue::default());
        let config = Config::new(Arc::new(CacheBudget::new(1 << 20)));
        let groups =
            [0, 1, 2].map(|partition| RaftGroupId::new(TopicId(1), PartitionId(partition)));
        Log::create(env.clone(), groups[1], config.clone()).unwrap();
        let syncs = env.votes.stats().syncs();

        let mut all = pin!(join_all(groups.map(|group| {
            let (env, config) = (env.clone(), config.clone());
            log_creator.create(&queue, move || NewLog::build(env, group, config, None))
        })));
        let created = loop {
            match poll!(&mut all) {
                Poll::Ready(created) => break created,
                Poll::Pending => queue.0.lock().unwrap().drain(..).for_each(|job| job()),
            }
        };
        let created = created.into_iter().map(|log| log.unwrap().ok().map(|log| log.group()));
        assert_eq!(created.collect::<Vec<_>>(), [Some(groups[0]), None, Some(groups[2])]);
        assert_eq!(env.votes.stats().syncs() - syncs, 1);
    }
}

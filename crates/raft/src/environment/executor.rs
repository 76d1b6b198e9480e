//! Runs blocking work, such as disk reads, truncation and deletion, outside the async runtime.
//!
//! We don't use tokio's blocking pool, because it would stop simulated time under a paused clock.

use std::sync::{Arc, Mutex, mpsc};
use std::{fmt, io};

use tidelog_types::sync::MutexExt;
use tokio::sync::oneshot;

/// A piece of blocking work.
pub type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking work outside the async runtime.
pub trait Executor: Send + Sync + fmt::Debug + 'static {
    /// Runs `job` soon, in no particular order.
    fn run(&self, job: Job);

    /// Like [`Executor::run`], for a job that only computes, and so need not wait behind disk reads.
    fn compute(&self, job: Job) {
        self.run(job);
    }
}

/// Runs `work` on `executor` and waits for its result. Cancelling the wait does not cancel the
/// work.
///
/// # Errors
/// The work panicked, or the executor has stopped.
pub async fn run<T: Send + 'static>(
    executor: &dyn Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    // The work must run even if the caller has stopped waiting.
    submit(|job| executor.run(job), |done| drop(done.send(work()))).await
}

/// Like [`run`], for work that only computes.
///
/// # Errors
/// The work panicked, or the executor has stopped.
pub async fn compute<T: Send + 'static>(
    executor: &dyn Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    submit(|job| executor.compute(job), |done| drop(done.send(work()))).await
}

/// Like [`run`], but skips `work` if the caller has already stopped waiting, so `work` must have no
/// side effects. On a slow disk, readers time out and retry, and running their abandoned reads
/// would delay all other reads.
pub(crate) async fn read<T: Send + 'static>(
    executor: &dyn Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let job = |done: oneshot::Sender<T>| {
        if !done.is_closed() {
            // The caller may stop waiting while the work runs.
            drop(done.send(work()));
        }
    };
    submit(|job| executor.run(job), job).await
}

/// Passes `job` to `start`, and waits for the result that it sends.
async fn submit<T: Send + 'static>(
    start: impl FnOnce(Job),
    job: impl FnOnce(oneshot::Sender<T>) + Send + 'static,
) -> io::Result<T> {
    let (done, result) = oneshot::channel();
    start(Box::new(move || job(done)));
    result.await.map_err(|_| {
        io::Error::other("a background disk operation panicked, or its thread pool has stopped")
    })
}

/// A fixed number of threads that share one queue.
#[derive(Debug)]
pub struct ThreadExecutor {
    queue: mpsc::Sender<Job>,
    /// The queue of the threads that compute, which may be the same.
    compute_queue: mpsc::Sender<Job>,
}

impl ThreadExecutor {
    /// Starts `threads` threads; they end when the executor is dropped.
    ///
    /// # Errors
    /// The operating system cannot create a thread.
    pub fn new(threads: usize) -> io::Result<Self> {
        let queue = start_threads("cold", threads)?;
        Ok(Self { compute_queue: queue.clone(), queue })
    }

    /// Starts further threads, which take over the jobs that only compute.
    ///
    /// # Errors
    /// The operating system cannot create a thread.
    pub fn with_compute_threads(self, threads: usize) -> io::Result<Self> {
        Ok(Self { compute_queue: start_threads("compute", threads)?, ..self })
    }
}

fn start_threads(name: &str, threads: usize) -> io::Result<mpsc::Sender<Job>> {
    let (queue, jobs) = mpsc::channel::<Job>();
    let jobs = Arc::new(Mutex::new(jobs));
    for number in 0..threads {
        let jobs = Arc::clone(&jobs);
        std::thread::Builder::new().name(format!("{name}-{number}")).spawn(move || {
            loop {
                let job = jobs.locked().recv();
                let Ok(job) = job else { return };
                // Keep the thread alive after a panic. The job's caller gets an error.
                let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
            }
        })?;
    }
    Ok(queue)
}

// Sending cannot fail, because the worker threads keep the queue open while this executor exists.
// Even if it failed, the job would be dropped and its caller would get an error.
impl Executor for ThreadExecutor {
    fn run(&self, job: Job) {
        let _ = self.queue.send(job);
    }

    fn compute(&self, job: Job) {
        let _ = self.compute_queue.send(job);
    }
}

/// Runs each job immediately on the calling thread. For simulations, where disk I/O takes no real
/// time.
#[derive(Clone, Copy, Debug, Default)]
pub struct InlineExecutor;

impl Executor for InlineExecutor {
    fn run(&self, job: Job) {
        job();
    }
}

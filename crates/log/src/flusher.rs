//! Executors for flush jobs: a thread pool in production, and inline or manual ones for tests.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::thread::JoinHandle;

/// A log or votes file that has pending writes.
pub trait FlushJob: Send + Sync {
    /// Writes and syncs all pending data, then calls its completion callbacks. May block.
    fn flush(&self);
}

/// Runs flush jobs asynchronously, at least once per submission.
///
/// The queue is bounded in practice. A job submits itself at most once until it runs, plus once for
/// a retry after a full disk. So each log, and the votes file, is in the queue at most twice.
pub trait Flusher: Send + Sync + fmt::Debug {
    /// Queues a job without waiting for it.
    fn submit(&self, job: Arc<dyn FlushJob>);
}

/// The broker's flushes that were submitted and have not finished. If the same flush stays the
/// oldest for a long time, the disk is hung.
#[derive(Debug, Default)]
pub struct InFlightFlushes {
    last: AtomicU64,
    tickets: Mutex<BTreeSet<u64>>,
}

impl InFlightFlushes {
    /// The id of the oldest unfinished flush. Ids are never reused.
    #[must_use]
    pub fn oldest(&self) -> Option<u64> {
        self.tickets().first().copied()
    }

    fn enter(&self) -> u64 {
        let ticket = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        self.tickets().insert(ticket);
        ticket
    }

    fn leave(&self, ticket: u64) {
        self.tickets().remove(&ticket);
    }

    fn tickets(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.tickets.lock().expect("nothing panics under the lock of the tickets")
    }
}

/// Tracks the flushes of one log, or of the votes file. It holds two ids: that of the queued flush
/// and that of the running flush. An id of 0 means that there is no such flush.
#[derive(Debug, Default)]
pub(crate) struct Submitted {
    asked: AtomicU64,
    running: AtomicU64,
}

impl Submitted {
    /// Submits the job to the flusher, unless it is already queued.
    pub(crate) fn submit<J: FlushJob + 'static>(
        &self,
        job: &Weak<J>,
        flusher: &dyn Flusher,
        in_flight: &InFlightFlushes,
    ) {
        self.submit_to(job, in_flight, |job| flusher.submit(job));
    }

    /// Passes the job to `queue`, unless it is already queued.
    pub(crate) fn submit_to<J>(
        &self,
        job: &Weak<J>,
        in_flight: &InFlightFlushes,
        queue: impl FnOnce(Arc<J>),
    ) {
        if !self.enter(in_flight) {
            return;
        }
        match job.upgrade() {
            Some(job) => queue(job),
            // The log is being dropped, so there is nothing to flush. Take the flush off the list
            // of unfinished flushes, or the broker would eventually conclude that the disk is hung.
            None => drop(self.begin(in_flight)),
        }
    }

    /// Adds a newly queued flush to `in_flight`, the broker's list of unfinished flushes. Does
    /// nothing and returns `false` if this log or votes file already has a flush queued.
    fn enter(&self, in_flight: &InFlightFlushes) -> bool {
        if self.asked.load(Ordering::Acquire) != 0 {
            return false;
        }
        let ticket = in_flight.enter();
        let asked = self.asked.compare_exchange(0, ticket, Ordering::AcqRel, Ordering::Acquire);
        if asked.is_err() {
            in_flight.leave(ticket);
        }
        asked.is_ok()
    }

    /// Marks the queued flush as running, so that later writes queue a new flush. The flush counts
    /// as unfinished until the returned guard is dropped. Each log, and the votes file, may run
    /// only one flush at a time.
    pub(crate) fn begin<'a>(&'a self, in_flight: &'a InFlightFlushes) -> Running<'a> {
        self.running.store(self.asked.swap(0, Ordering::AcqRel), Ordering::Release);
        Running { submitted: self, in_flight }
    }

    /// Records that the running flush has made progress, by giving it a new id. The broker
    /// considers the disk hung if its oldest unfinished flush keeps the same id for too long. The
    /// new id keeps a slow flush from looking like a hung disk.
    pub(crate) fn note_progress(&self, in_flight: &InFlightFlushes) {
        if self.running.load(Ordering::Acquire) != 0 {
            in_flight.leave(self.running.swap(in_flight.enter(), Ordering::AcqRel));
        }
    }
}

/// A guard that counts a running flush among the broker's unfinished flushes until it is dropped.
pub(crate) struct Running<'a> {
    submitted: &'a Submitted,
    in_flight: &'a InFlightFlushes,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.in_flight.leave(self.submitted.running.swap(0, Ordering::AcqRel));
    }
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Arc<dyn FlushJob>>,
    stopped: bool,
    running: bool,
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().expect("the queue is never held across a job, so nothing panics under it")
}

/// Runs flush jobs on a thread pool. Its size limits the broker's concurrent fdatasyncs.
///
/// Dropping it runs the queued jobs and then stops the threads.
#[derive(derive_more::Debug)]
#[debug("ThreadFlusher {{ threads: {:?} }}", self.threads.len())]
pub struct ThreadFlusher {
    shared: Arc<(Mutex<Queue>, Condvar)>,
    threads: Vec<JoinHandle<()>>,
}

impl ThreadFlusher {
    /// Starts a pool of `threads` threads, or of one if that is 0. Between 8 and 16 threads keep
    /// one disk busy. With more, the extra fsyncs only wait in the kernel.
    pub fn new(threads: usize) -> io::Result<Self> {
        let shared = Arc::new((Mutex::new(Queue::default()), Condvar::new()));
        let threads = (0..threads.max(1))
            .map(|n| {
                let shared = Arc::clone(&shared);
                std::thread::Builder::new()
                    .name(format!("flush-{n}"))
                    .spawn(move || run_jobs(&shared))
            })
            .collect::<io::Result<_>>()?;
        Ok(Self { shared, threads })
    }
}

fn run_jobs((queue, wake): &(Mutex<Queue>, Condvar)) {
    loop {
        let mut guard = lock(queue);
        let job = loop {
            if let Some(job) = guard.jobs.pop_front() {
                break job;
            }
            if guard.stopped {
                return;
            }
            guard = wake.wait(guard).expect("nothing panics under the queue's lock");
        };
        drop(guard);
        let guard = AbortOnPanic;
        job.flush();
        drop(guard);
    }
}

/// Aborts the process if a flush panics. Such a panic means that memory and disk disagree, so
/// continuing is unsafe, and the waiting appends would hang forever. The panic message has already
/// been printed.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

impl Flusher for ThreadFlusher {
    fn submit(&self, job: Arc<dyn FlushJob>) {
        lock(&self.shared.0).jobs.push_back(job);
        self.shared.1.notify_one();
    }
}

impl Drop for ThreadFlusher {
    fn drop(&mut self) {
        lock(&self.shared.0).stopped = true;
        self.shared.1.notify_all();
        for thread in self.threads.drain(..) {
            // Skip the current thread, which cannot wait for itself. This code runs on a pool
            // thread if a job drops the last reference to the flusher. `join` cannot return an
            // error here, because a job that panics aborts the process.
            if thread.thread().id() != std::thread::current().id() {
                let _ = thread.join();
            }
        }
    }
}

/// Runs each job immediately, on the thread that submits it.
///
/// If a job is submitted while another runs, for example by a callback that appends, it runs right
/// afterwards.
#[derive(Default, derive_more::Debug)]
#[debug("InlineFlusher")]
pub struct InlineFlusher(Mutex<Queue>);

impl Flusher for InlineFlusher {
    fn submit(&self, job: Arc<dyn FlushJob>) {
        let mut queue = lock(&self.0);
        queue.jobs.push_back(job);
        if queue.running {
            return;
        }
        queue.running = true;
        while let Some(job) = queue.jobs.pop_front() {
            drop(queue);
            job.flush();
            queue = lock(&self.0);
        }
        queue.running = false;
    }
}

/// Runs jobs only on request, for simulations and for tests that inspect the state between steps.
#[derive(Default, derive_more::Debug)]
#[debug("StepFlusher {{ queued: {:?} }}", self.queued())]
pub struct StepFlusher(Mutex<Queue>);

impl StepFlusher {
    /// The number of queued jobs.
    #[must_use]
    pub fn queued(&self) -> usize {
        lock(&self.0).jobs.len()
    }

    /// Runs the `nth` job in the queue. Returns `false` if there is none.
    pub fn step(&self, nth: usize) -> bool {
        let job = lock(&self.0).jobs.remove(nth);
        let Some(job) = job else { return false };
        job.flush();
        true
    }

    /// Runs jobs, oldest first, until none is left.
    pub fn run(&self) {
        while self.step(0) {}
    }

    /// Discards all queued jobs, as a crash would.
    pub fn clear(&self) {
        lock(&self.0).jobs.clear();
    }
}

impl Flusher for StepFlusher {
    fn submit(&self, job: Arc<dyn FlushJob>) {
        lock(&self.0).jobs.push_back(job);
    }
}

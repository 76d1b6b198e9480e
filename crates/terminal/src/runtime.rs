//! The Tokio runtimes of commands and of the broker.

use std::future::Future;
use std::thread;

use futures_util::future::{FutureExt, LocalBoxFuture};
use tokio::runtime::{Builder, Runtime};

use crate::Failure;

/// With at most this many cores, a broker gets two worker threads, since several brokers often
/// share a small machine.
const SMALL_MACHINE_CORES: usize = 4;

/// Runs a client command on the calling thread, with one worker thread for background tasks.
///
/// The command is boxed because Tokio polls it from several generic functions. Each of them would
/// get its own copy of the command, and of every future that the command awaits. Inlining puts the
/// one copy in the caller's codegen unit, so that the commands are spread over the units.
#[inline]
pub fn block_on<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    run(command.boxed_local())
}

fn run<T>(command: LocalBoxFuture<'_, Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = build(1)?;
    let result = runtime.block_on(command);
    // Dropping the runtime would wait for blocking tasks, and a stdin read can block forever.
    runtime.shutdown_background();
    result
}

/// Builds a broker's runtime with `workers` threads. The default depends on the number of cores.
pub fn server(workers: Option<usize>) -> Result<Runtime, Failure> {
    build(workers.unwrap_or_else(|| workers_for(cores())))
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

const fn workers_for(cores: usize) -> usize {
    if cores <= SMALL_MACHINE_CORES { 2 } else { cores / 2 }
}

fn build(workers: usize) -> Result<Runtime, Failure> {
    Builder::new_multi_thread()
        .worker_threads(workers)
        .enable_all()
        .build()
        .map_err(|error| Failure::because("cannot start the async runtime", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_machines_get_two_workers() {
        assert_eq!([1, 2, 4, 6, 16].map(workers_for), [2, 2, 2, 3, 8]);
    }
}

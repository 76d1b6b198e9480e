//! Makes a local cluster's brokers exit when the process that started them exits or is killed.

use std::io::Read;
use std::thread;

use tracing::warn;

/// The exit code of a broker whose parent is gone.
const EXIT_ORPHANED: i32 = 3;

/// Exits this process as soon as its standard input closes.
///
/// This implements `server --exit-with-parent`. Standard input is a pipe from the parent process,
/// which never writes to it. The kernel closes the pipe when the parent exits, even on SIGKILL. If
/// the parent is only suspended, the pipe stays open and the broker keeps running.
///
/// The alternative, `PR_SET_PDEATHSIG`, works only on Linux. It also fires too early: when the
/// *thread* that started the child exits, rather than the whole parent process.
pub fn parent_watch() {
    let watch = || {
        let mut input = std::io::stdin().lock();
        let mut ignored = [0; 64];
        // Block until stdin, a pipe from the parent process, closes. Both end of file and a read
        // error mean that the parent has exited.
        while matches!(input.read(&mut ignored), Ok(1..)) {}
        warn!("parent process exited, shutting down");
        // Skip the graceful shutdown: no process is waiting for it, and acked records are already
        // durable.
        std::process::exit(EXIT_ORPHANED);
    };
    let name = "parent-watch".to_owned();
    thread::Builder::new().name(name).spawn(watch).expect("a process can start one more thread");
}

//! Injects disk faults into a running broker. This module is compiled only with `--cfg
//! tidelog_faults`, never into a release. See `docs/testing.md`.

mod disk;
mod target;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use disk::FaultyDisk;
use target::Target;
use tidelog_types::failpoint;

/// The environment variable that lists the faults to inject, such as `fdatasync-delay=500ms`.
pub const VARIABLE: &str = "TIDELOG_FAULTS";

/// The message that the broker logs when it injects an error.
pub const FAILING: &str = "failed on purpose";

/// The faults to inject. The sync delay can change while the disk is in use.
#[derive(Debug, Default)]
pub struct Faults {
    fdatasync_delay_ms: AtomicU64,
    errors: Vec<Failing>,
}

/// A disk operation that fails with `EIO` the nth time it runs.
#[derive(Debug)]
struct Failing {
    what: String,
    step: String,
    left: AtomicU64,
}

impl Faults {
    /// Reads the faults from the environment. There are none if the variable is unset.
    ///
    /// # Errors
    /// When the variable is malformed.
    pub fn from_environment() -> io::Result<Self> {
        match std::env::var(VARIABLE) {
            Ok(text) => Self::parse(&text).map_err(io::Error::other),
            Err(std::env::VarError::NotPresent) => Ok(Self::default()),
            Err(err) => Err(io::Error::other(format!("{VARIABLE}: {err}"))),
        }
    }

    /// Parses a comma-separated list such as `fdatasync-delay=500ms,eio=segment/sync:3`.
    ///
    /// # Errors
    /// A one-line message if the list is malformed.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut faults = Self::default();
        for fault in text.split(',').filter(|fault| !fault.is_empty()) {
            let unknown = || {
                format!(
                    "{VARIABLE}: invalid fault {fault:?}: expected fdatasync-delay=500ms or \
                     eio=segment/sync:3"
                )
            };
            match fault.split_once('=').ok_or_else(unknown)? {
                ("fdatasync-delay", delay) => {
                    let ms = delay.strip_suffix("ms").and_then(|ms| ms.parse().ok());
                    faults.delay_fdatasync(Duration::from_millis(ms.ok_or_else(unknown)?));
                }
                ("eio", step) => faults.errors.push(Failing::parse(step).ok_or_else(unknown)?),
                _ => return Err(unknown()),
            }
        }
        Ok(faults)
    }

    /// From now on every fdatasync and fsync of a file takes this much longer.
    pub fn delay_fdatasync(&self, delay: Duration) {
        let ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.fdatasync_delay_ms.store(ms, Ordering::Relaxed);
    }

    fn before_sync(&self) {
        let delay = Duration::from_millis(self.fdatasync_delay_ms.load(Ordering::Relaxed));
        if !delay.is_zero() {
            std::thread::sleep(delay);
        }
    }

    /// Counts one run of the operation, and fails if this is the run that should fail.
    fn check(&self, target: Target, step: &str) -> io::Result<()> {
        let named = |failing: &&Failing| (&*failing.what, &*failing.step) == (target.name(), step);
        for failing in self.errors.iter().filter(named) {
            if failing.left.fetch_sub(1, Ordering::Relaxed) == 1 {
                tracing::warn!(fault = %format_args!("{}/{step}", target.name()), "{FAILING}");
                return Err(io::Error::from_raw_os_error(EIO));
            }
        }
        Ok(())
    }
}

/// Linux's error number for an I/O error.
const EIO: i32 = 5;

impl Failing {
    fn parse(text: &str) -> Option<Self> {
        let (place, left) = text.rsplit_once(':')?;
        let (what, step) = place.split_once('/')?;
        let left = left.parse().ok().filter(|left: &u64| *left > 0)?;
        let known = Target::ALL.iter().any(|target| target.name() == what);
        let steps = failpoint::STEPS.iter().filter(|(kind, _)| known && *kind == what);
        let exists = steps.flat_map(|(_, steps)| *steps).any(|known| *known == step);
        exists.then(|| Self {
            what: what.to_owned(),
            step: step.to_owned(),
            left: AtomicU64::new(left),
        })
    }
}

//! Logs and counts the panics of all threads and tasks, including those of libraries.

use std::panic;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::error;

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Adds a panic hook to the process that logs each panic and counts it in `tidelog_panics_total`.
/// The previous hook still runs.
pub fn report_panics() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICS.fetch_add(1, Ordering::Relaxed);
            previous(info);
            error!(err = %info, "the broker hit a bug");
        }));
    });
}

/// The number of panics since [`report_panics`].
pub(crate) fn panics() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

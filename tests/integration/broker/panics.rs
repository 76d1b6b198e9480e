//! Fails the test run if a broker panics. Tokio would otherwise confine the panic to its task.

use std::io::{Write, stderr};
use std::sync::Once;
use std::{panic, process};

/// Makes the process exit at a panic in a broker's code. All tests share the process, so the panic
/// cannot be attributed to one of them.
pub(crate) fn exit_at_a_broker_panic() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let file = info.location().map_or("", panic::Location::file);
            let is_in_task = tokio::task::try_id().is_some();
            if file.starts_with("crates/") || is_in_task && !file.starts_with("tests/") {
                // The test harness would capture `eprintln!`, and lose it at the exit.
                writeln!(stderr().lock(), "a broker {info}").unwrap();
                process::exit(101);
            }
            previous(info);
        }));
    });
}

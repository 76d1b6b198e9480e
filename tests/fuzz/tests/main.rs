//! Fuzzes every target briefly, replays the corpus, and checks the list of decoders.

#![expect(clippy::print_stdout, reason = "tests say how much they tried")]

mod table;

use std::sync::{Mutex, MutexGuard, PoisonError};

use tidelog_fuzz::engine::hush_panics;
use tidelog_fuzz::targets;

/// Executions per target. `TIDELOG_FUZZ_EXECUTIONS` overrides it.
const EXECUTIONS: u64 = 5_000;

/// Serializes the tests, because allocations are counted for the whole process.
fn alone() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn no_input_panics_or_allocates_without_bound() {
    let _alone = alone();
    let number =
        |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let seed = number("TIDELOG_FUZZ_SEED", 1);
    let executions = number("TIDELOG_FUZZ_EXECUTIONS", EXECUTIONS);
    hush_panics();
    let mut findings = Vec::new();
    for target in targets::ALL {
        match target.fuzz(executions, seed) {
            Ok(report) => {
                println!("{}: {} verdicts", target.name, report.verdicts.len());
                println!("figure inputs: {}\nfigure fuzz targets: 1", report.executions);
                // A log is readable whatever its index contains, so that target has only one
                // verdict.
                if report.verdicts.len() < 2 && target.name != "recovery-index" {
                    findings.push(format!("{}: all inputs are the same to it", target.name));
                }
            }
            Err(finding) => {
                let input = finding.input.escape_ascii();
                findings.push(format!("{}: {} of b\"{input}\"", target.name, finding.what));
            }
        }
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

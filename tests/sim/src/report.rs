//! Runs all reliability checks and writes their counters to `docs/reliability.md`.

use std::env;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::thread;

use tidelog_types::canary::Canary;

use crate::canaries::{self, Caught};
use crate::figures::Figures;
use crate::page;
use crate::parts::Parts;
use crate::range::{self, Seeds};

/// A test command that prints counters.
struct Tests {
    what: &'static str,
    /// The arguments to `cargo faults`.
    arguments: &'static [&'static str],
    /// The variable that sets the length of the tests.
    variable: &'static str,
    /// Its value in a report of [`SEEDS_FULL`] seeds. It shrinks with the number of seeds.
    full: u64,
    /// Its lowest value, which is that of `.ci/full`.
    min: u64,
}

impl Tests {
    fn length(&self, seeds: Seeds) -> u64 {
        (self.full * seeds.count() / SEEDS_FULL).max(self.min)
    }
}

const SEEDS_FULL: u64 = 10_000;

/// Tests with real processes, which spend half of their time waiting for disks and elections.
const WAITING: [Tests; 2] = [
    Tests {
        what: "crashes at failpoints",
        arguments: &["--test=e2e", "failpoints::", "--", "--nocapture", "--ignored"],
        variable: "TIDELOG_E2E_ROUNDS",
        full: 2_100,
        min: 60,
    },
    Tests {
        what: "bit flips under load",
        arguments: &["--test=e2e", "rot::", "--", "--nocapture"],
        variable: "TIDELOG_E2E_ROUNDS",
        full: 90,
        min: 18,
    },
];

/// CPU-bound tests.
const BUSY: [Tests; 2] = [
    Tests {
        what: "crash states and flipped bits of a log",
        arguments: &[
            "--test=log",
            "--",
            "--nocapture",
            "crash_states::",
            "votes_crash::",
            "every_byte::",
        ],
        variable: "TIDELOG_SEEDS",
        full: 40,
        min: 4,
    },
    Tests {
        what: "fuzzing",
        arguments: &["--test=fuzz", "--", "--nocapture", "no_input_panics"],
        variable: "TIDELOG_FUZZ_EXECUTIONS",
        full: 1_000_000,
        min: 100_000,
    },
];

/// The sources that the simulation depends on, as git pathspecs.
const SIMULATED: &[&str] = &[
    "Cargo.*",
    "crates",
    "proto",
    "tests/sim",
    ":!crates/cli",
    ":!crates/admin",
    ":!crates/lab",
    ":!crates/terminal",
    ":!crates/workload",
    ":!*/tests/*",
    ":!*.md",
    // These files only produce the report.
    ":!tests/sim/reliability.md.in",
    ":!tests/sim/src/page.rs",
    ":!tests/sim/src/report.rs",
];

/// The sources that the other tests depend on.
const REAL: &[&str] =
    &["Cargo.*", "crates", "proto", "tests/checker", "tests/e2e", "tests/fuzz", ":!*.md"];

/// The minimum simulated duration of a seed in a report.
const SECONDS_MIN: u64 = 60;

/// The number of seeds per cached result.
const SEEDS_AT_ONCE: u64 = 250;

/// Runs every check that has not yet passed for this code, and writes the report if all pass.
pub(crate) fn run(seeds: Seeds, seconds: u64, jobs: usize) -> ExitCode {
    match report(seeds, seconds, jobs) {
        Ok(path) => {
            eprintln!("written: {}", path.display());
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn report(seeds: Seeds, seconds: u64, jobs: usize) -> Result<PathBuf, String> {
    let (simulated, real) = (Parts::of_commit(SIMULATED)?, Parts::of_commit(REAL)?);
    let figures = prove(&simulated, &real, seconds, seeds, jobs)?;
    let path = write(seeds, seconds, &figures)?;
    Parts::forget_others(&[&simulated, &real]).map_err(|err| err.to_string())?;
    Ok(path)
}

/// The counters of the checks that passed, and the names of those that failed.
#[derive(Debug, Default)]
struct Proven {
    figures: Figures,
    failed: Vec<String>,
}

impl Proven {
    /// Records a check's counters, or its failure if `None`. The remaining checks still run.
    fn note(&mut self, what: String, counted: Option<Figures>) {
        match counted {
            Some(counted) => self.figures.add(counted),
            None => self.failed.push(what),
        }
    }

    fn must_hold(&self) -> Result<(), String> {
        if self.failed.is_empty() {
            return Ok(());
        }
        Err(format!("no report is written, for these did not hold: {}", self.failed.join(", ")))
    }
}

/// Runs all checks in parallel, so that CPU-bound checks use the time that the others spend
/// waiting.
fn prove(
    simulated: &Parts,
    real: &Parts,
    seconds: u64,
    seeds: Seeds,
    jobs: usize,
) -> Result<Figures, String> {
    if seconds < SECONDS_MIN {
        return Err(format!("a report is about seeds of {SECONDS_MIN} simulated seconds and more"));
    }
    let all = thread::scope(|scope| {
        let proofs = [
            scope.spawn(|| plant(simulated, real, seconds, jobs)),
            scope.spawn(|| simulate(simulated, seconds, seeds, jobs)),
            scope.spawn(|| test_all(&WAITING, seeds, real)),
            scope.spawn(|| test_all(&BUSY, seeds, real)),
        ];
        proofs.map(|proof| proof.join().expect("it panics nowhere"))
    });
    let mut proven = Proven::default();
    for Proven { figures, failed } in all {
        proven.figures.add(figures);
        proven.failed.extend(failed);
    }
    proven.must_hold()?;
    let figures = proven.figures;
    let of = |name| figures.get(name).unwrap_or_default();
    if of("seeds") != seeds.count() || !range::proves(of("seeds void"), of("seeds")) {
        return Err("no report is written, for too few seeds count".to_owned());
    }
    Ok(figures)
}

/// Injects each bug and checks that it is caught.
fn plant(simulated: &Parts, real: &Parts, seconds: u64, jobs: usize) -> Proven {
    let mut proven = Proven::default();
    for canary in Canary::ALL {
        let name = format!("planted bug {canary:?}");
        let parts = if canaries::is_simulated(canary) { simulated } else { real };
        let counted = parts.take(&name, || {
            let Caught { by, seeds } = canaries::catch(canary, seconds, jobs)?;
            let mut figures = Figures::default();
            match seeds {
                Some(seeds) => figures.count(format!("bug {canary:?} caught by {by}"), seeds),
                None => figures.count(format!("bug {canary:?} fails test {by}"), 1),
            }
            Some(figures)
        });
        proven.note(name, counted);
    }
    proven
}

fn test_all(all: &[Tests], seeds: Seeds, real: &Parts) -> Proven {
    let mut proven = Proven::default();
    for tests in all {
        let length = tests.length(seeds);
        let name = format!("{} {length}", tests.what);
        let counted = real.take(&name, || test(tests, length, &real.unfinished(&name)));
        proven.note(name, counted);
    }
    proven
}

fn simulate(simulated: &Parts, seconds: u64, seeds: Seeds, jobs: usize) -> Proven {
    let mut proven = Proven::default();
    for seeds in seeds.in_parts(SEEDS_AT_ONCE) {
        let name = format!("seeds {seeds} of {seconds} s");
        let counted = simulated.take(&name, || {
            let range = range::run(seeds, seconds, None, jobs);
            range.tell();
            range.violates_nothing().then(|| range.figures())
        });
        proven.note(name, counted);
    }
    proven
}

/// Runs `tests` and returns their counters if they pass. Forwards their output to show progress.
fn test(tests: &Tests, length: u64, tally: &Path) -> Option<Figures> {
    let mut command = cargo_faults();
    command.args(tests.arguments).env(tests.variable, length.to_string());
    command.env("TIDELOG_E2E_TALLY", tally).stdout(Stdio::piped());
    match listen(&mut command) {
        Ok((status, said)) if status.success() => {
            let figures = Figures::read(&said);
            if figures == Figures::default() {
                eprintln!("{}: counted nothing, so that nothing was run", tests.what);
                return None;
            }
            eprintln!("{}: held", tests.what);
            // Only the failpoint test writes this file, so it may not exist.
            drop(fs::remove_file(tally));
            Some(figures)
        }
        Ok((status, _)) => {
            eprintln!("{}: failed, {status}", tests.what);
            None
        }
        Err(err) => {
            eprintln!("{}: could not be run: {err}", tests.what);
            None
        }
    }
}

/// Runs a command, forwarding and collecting its output.
fn listen(command: &mut Command) -> io::Result<(ExitStatus, String)> {
    let mut child = command.spawn()?;
    let mut said = String::new();
    for line in BufReader::new(child.stdout.take().expect("it is piped")).lines() {
        let line = line?;
        eprintln!("{line}");
        said.extend([&line, "\n"]);
    }
    Ok((child.wait()?, said))
}

/// The test command of this directory's cargo configuration, which enables fault injection.
pub(crate) fn cargo_faults() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(env!("CARGO_MANIFEST_DIR")).arg("faults");
    command
}

fn write(seeds: Seeds, seconds: u64, figures: &Figures) -> Result<PathBuf, String> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/reliability.md");
    let commit = Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output();
    let commit = commit.map_err(|err| format!("git could not be asked for the commit: {err}"))?;
    let commit = String::from_utf8_lossy(&commit.stdout).trim().to_owned();
    let text = page::fill(seeds, seconds, &commit, figures)?;
    fs::write(&path, text).map_err(|err| format!("{} cannot be written: {err}", path.display()))?;
    Ok(path)
}

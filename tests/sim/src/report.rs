//! Every proof there is, and what each counted: `docs/reliability.md`.

use std::env;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::thread;

use tidelog_types::canary::Canary;

use crate::canaries::{self, Caught};
use crate::figures::Figures;
use crate::page;
use crate::parts::Parts;
use crate::range::{self, Seeds};

/// Tests that print figures.
struct Tests {
    what: &'static str,
    /// The subcommand of cargo, and what it is told.
    arguments: &'static [&'static str],
    variables: &'static [(&'static str, &'static str)],
}

/// Those of real processes, which wait for disks and elections half of the time.
const WAITING: [Tests; 2] = [
    Tests {
        what: "brokers that end at failpoints",
        arguments: &[
            "test",
            "-p",
            "tidelog",
            "--test",
            "e2e",
            "failpoints::",
            "--",
            "--nocapture",
            "--ignored",
        ],
        variables: &[("TIDELOG_E2E_ROUNDS", "2100")],
    },
    Tests {
        what: "bits that flip under load",
        arguments: &["test", "-p", "tidelog", "--test", "e2e", "rot::", "--", "--nocapture"],
        variables: &[("TIDELOG_E2E_ROUNDS", "90")],
    },
];

/// Those that wait for nothing.
const BUSY: [Tests; 2] = [
    Tests {
        what: "crash states and flipped bits of a log",
        arguments: &["test", "-p", "tidelog-log", "--test", "it", "--", "--nocapture"],
        variables: &[("TIDELOG_SEEDS", "40")],
    },
    Tests {
        what: "inputs that nobody meant",
        // Not as released: so arithmetic that overflows panics.
        arguments: &["run", "-p", "tidelog-fuzz"],
        variables: &[],
    },
];

/// What the simulated cluster is made of, as pathspecs of git.
const SIMULATED: &[&str] = &[
    "Cargo.*",
    "crates",
    "proto",
    "tests/sim",
    ":!crates/cli",
    ":!*/tests/*",
    ":!*.md",
    // These only tell of it.
    ":!tests/sim/reliability.md.in",
    ":!tests/sim/src/page.rs",
    ":!tests/sim/src/report.rs",
];

/// What real processes are made of, and all tests.
const REAL: &[&str] =
    &["Cargo.*", "crates", "proto", "tests/checker", "tests/e2e", "tests/fuzz", ":!*.md"];

/// Simulated seconds of a seed that counts.
const SECONDS_MIN: u64 = 60;

/// Seeds that are run before what they showed is kept.
const SEEDS_AT_ONCE: u64 = 250;

/// Runs everything that has not held yet for this code. The report is written only when all of it holds.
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

/// What was proven, and what did not hold.
#[derive(Debug, Default)]
struct Proven {
    figures: Figures,
    failed: Vec<String>,
}

impl Proven {
    /// Notes what a proof counted, which is nothing if it did not hold: the others may show more.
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

/// Runs all proofs, side by side: the time in which real processes wait is used by the others.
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
            scope.spawn(|| test_all(&WAITING, real)),
            scope.spawn(|| test_all(&BUSY, real)),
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

/// Plants every bug, each of which must be caught.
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

fn test_all(all: &[Tests], real: &Parts) -> Proven {
    let mut proven = Proven::default();
    for tests in all {
        let counted = real.take(tests.what, || test(tests, real));
        proven.note(tests.what.to_owned(), counted);
    }
    proven
}

fn simulate(simulated: &Parts, seconds: u64, seeds: Seeds, jobs: usize) -> Proven {
    let mut proven = Proven::default();
    for seeds in seeds.in_parts(SEEDS_AT_ONCE) {
        let name = format!("seeds {seeds} of {seconds} s");
        let counted = simulated.take(&name, || {
            let range = range::run(seeds, seconds, jobs);
            range.tell();
            range.violates_nothing().then(|| range.figures())
        });
        proven.note(name, counted);
    }
    proven
}

/// What tests counted, if they pass. What they print is passed on, for they take long.
fn test(tests: &Tests, parts: &Parts) -> Option<Figures> {
    let mut command = cargo();
    command.args(tests.arguments);
    command.envs(tests.variables.iter().copied()).stdout(Stdio::piped());
    let tally = parts.unfinished(tests.what);
    command.env("TIDELOG_E2E_TALLY", &tally);
    match listen(&mut command) {
        Ok((status, said)) if status.success() => {
            let figures = Figures::read(&said);
            if figures == Figures::default() {
                eprintln!("{}: counted nothing, so that nothing was run", tests.what);
                return None;
            }
            eprintln!("{}: held", tests.what);
            // Only the longest of them keeps one.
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

/// Runs a command and passes its lines on.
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

/// Cargo in this folder, where it finds the flags that faults are compiled by.
fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(env!("CARGO_MANIFEST_DIR"));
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

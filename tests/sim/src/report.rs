//! Every proof there is, one after the other, and what each counted: `docs/reliability.md`.

use std::env;
use std::fmt::Write;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::thread;

use tidelog_types::canary::Canary;

use crate::canaries;
use crate::figures::Figures;
use crate::parts::{FAILURES, Parts};
use crate::range::{self, Seeds};

/// Tests that print figures.
struct Tests {
    what: &'static str,
    /// The subcommand of cargo, and what it is told.
    arguments: &'static [&'static str],
    variables: &'static [(&'static str, &'static str)],
}

const TESTS: [Tests; 4] = [
    Tests {
        what: "crash states and flipped bits of a log",
        arguments: &["test", "-p", "tidelog-log", "--test", "it", "--", "--nocapture"],
        variables: &[("TIDELOG_SEEDS", "40")],
    },
    Tests {
        what: "brokers that end at failpoints",
        arguments: &["test", "-p", "tidelog", "--test", "e2e", "failpoints", "--", "--nocapture"],
        variables: &[("TIDELOG_E2E_ROUNDS", "2700")],
    },
    Tests {
        what: "bits that flip under load",
        arguments: &["test", "-p", "tidelog", "--test", "e2e", "rot", "--", "--nocapture"],
        variables: &[("TIDELOG_E2E_ROUNDS", "90")],
    },
    Tests {
        what: "inputs that nobody meant",
        arguments: &["run", "--release", "-p", "tidelog-fuzz"],
        variables: &[],
    },
];

/// What the simulated cluster is made of, and the tests that planted bugs are caught by.
const SIMULATED: [&str; 12] = [
    "Cargo.lock",
    "Cargo.toml",
    "crates/broker",
    "crates/client",
    "crates/log",
    "crates/proto",
    "crates/raft",
    "crates/state",
    "crates/testing",
    "crates/types",
    "proto",
    "tests/sim",
];

/// What real processes are made of, and what tests them.
const REAL: [&str; 7] =
    ["Cargo.lock", "Cargo.toml", "crates", "proto", "tests/checker", "tests/e2e", "tests/fuzz"];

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
    let (simulated, real) = (Parts::of_commit(&SIMULATED)?, Parts::of_commit(&REAL)?);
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

/// Runs all proofs, those first that take the least. The seeds are run beside the real processes, which wait for
/// disks and elections half of the time.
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
    let mut proven = plant(simulated, seconds, jobs);
    // Who mends that changes what all others are about.
    proven.must_hold()?;
    let (tested, held) = thread::scope(|scope| {
        let held = scope.spawn(|| simulate(simulated, seconds, seeds, jobs));
        (test_all(real), held.join().expect("it panics nowhere"))
    });
    for Proven { figures, failed } in [tested, held] {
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
fn plant(simulated: &Parts, seconds: u64, jobs: usize) -> Proven {
    let mut proven = Proven::default();
    for canary in Canary::ALL {
        let name = format!("planted bug {canary:?}");
        let counted = simulated.take(&name, || {
            let mut figures = Figures::default();
            figures.count("bugs planted", 1);
            figures.count("bugs caught", 1);
            canaries::is_caught(canary, seconds, jobs).then_some(figures)
        });
        proven.note(name, counted);
    }
    proven
}

fn test_all(real: &Parts) -> Proven {
    let mut proven = Proven::default();
    for tests in &TESTS {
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
    let text = page(seeds, seconds, &commit, figures)?;
    fs::write(&path, text).map_err(|err| format!("{} cannot be written: {err}", path.display()))?;
    Ok(path)
}

/// The page. Every figure must have been counted, and each stands beside what it is a part of.
fn page(seeds: Seeds, seconds: u64, commit: &str, figures: &Figures) -> Result<String, String> {
    let of = |name: &str| figures.get(name).ok_or_else(|| format!("nothing counted {name:?}"));
    let hours = of("simulated ms")? as f64 / 3_600_000.0;
    let mut page = format!(
        "# Reliability\n\n\
         Made by `cd tests/sim && cargo run --release -- --report {seeds}` at commit `{commit}`. It is \
         written only when no seed violated anything, every planted bug was caught and every test passed. \
         What is run, and what must hold in it, stands in [simulation.md](simulation.md) and [faults.md](faults.md).\n\n\
         | what | seen | of |\n|---|---|---|\n"
    );
    let mut row = |what: &str, seen: String, of: String| {
        let _ = writeln!(page, "| {what} | {seen} | {of} |");
    };
    row(
        "seeds that held",
        of("seeds held")?.to_string(),
        format!(
            "{} of {seconds} simulated seconds, {hours:.1} h in all; {} void",
            of("seeds")?,
            of("seeds void")?
        ),
    );
    let none = |what: &str| (what.to_owned(), "0".to_owned());
    for (what, seen) in
        [none("records lost"), none("records duplicated"), none("records skipped by a reader")]
    {
        row(
            &what,
            seen,
            format!(
                "{} acked, {} read back in the end, {} as readers and groups followed, {} of them by groups",
                of("records acked")?,
                of("records read")?,
                of("records followed")?,
                of("records delivered to groups")?
            ),
        );
    }
    row(
        "acks that came before the record was durable at a majority",
        "0".to_owned(),
        format!("{} looked up on the simulated disks", of("acks looked up on disks")?),
    );
    row(
        "calls on a group's offsets that no order explains",
        "0".to_owned(),
        of("calls on offsets")?.to_string(),
    );
    row(
        "brokers that joined a running cluster",
        of("brokers joined")?.to_string(),
        of("brokers to join")?.to_string(),
    );
    row(
        "brokers that were drained until they held nothing, and removed",
        of("brokers removed")?.to_string(),
        format!(
            "{}; drains were called off and begun again {} times",
            of("brokers to leave")?,
            of("drains called off")?
        ),
    );
    row("planted bugs caught", of("bugs caught")?.to_string(), of("bugs planted")?.to_string());
    row(
        "states of a disk after a power loss from which log or votes did not recover",
        "0".to_owned(),
        format!(
            "{}, between {} operations",
            of("crash states")?,
            of("operations that crashes came between")?
        ),
    );
    row(
        "brokers that ended at a failpoint",
        of("deaths at failpoints")?.to_string(),
        format!(
            "at {} of {} places, each at least {} times; {} times all brokers at once; {} while a cluster was formed, the \
             others under load",
            of("failpoints reached")?,
            of("failpoints")?,
            of("deaths at the rarest failpoint")?,
            of("deaths of all at once")?,
            of("deaths while a cluster formed")?
        ),
    );
    row(
        "records lost, duplicated or changed in these and in what follows",
        "0".to_owned(),
        format!("{} acked by real brokers", of("records audited")?),
    );
    row(
        "bits flipped in closed segments that were not found, or not mended to the bit",
        "0".to_owned(),
        format!("{}, one in every 13th byte", of("flips")?),
    );
    row(
        "bits flipped in logs, indexes, start points and votes under load that were not mended",
        "0".to_owned(),
        format!(
            "{}: {} to the bit, the others with their whole file, anew or no longer needed; {} damaged places were \
             reported",
            of("flips under load")?,
            of("flips mended to the bit")?,
            of("damaged places found under load")?
        ),
    );
    row(
        "proofs that held only when they were run again",
        of(FAILURES)?.to_string(),
        "all of the above".to_owned(),
    );
    row(
        "inputs of decoders that panicked, or allocated more than they pay for",
        "0".to_owned(),
        format!("{} of {} decoders", of("inputs")?, of("fuzz targets")?),
    );
    let _ = write!(
        page,
        "\n## Faults in the simulated cluster\n\nThose that had an effect, in {} seeds; {} began while another one \
         lasted.\n\n| fault | times |\n|---|---|\n",
        of("seeds")?,
        of("faults beside others")?
    );
    for (kind, times) in figures.with("fault ") {
        let _ = writeln!(page, "| `{kind}` | {times} |");
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_without_a_figure_is_none() {
        let seeds: Seeds = "1..3".parse().unwrap();
        let refused = page(seeds, 60, "abc", &Figures::default()).unwrap_err();
        assert!(refused.contains("simulated ms"), "{refused}");
    }
}

//! Planted bugs, each of which something must catch: a checker that cannot fail is worth nothing.

use std::process::{Command, ExitCode, Output};
use std::{env, io, thread};

use tidelog_types::canary::{Canary, VARIABLE};

use crate::range;

/// Seeds that a bug may take to be caught.
const SEEDS_MAX: u64 = 500;

/// What says that something is wrong, and not what: a bug is caught by none of these.
const WEAK: [&str; 2] = ["nothing_panics", "clients_come_to_an_end"];

/// A test that catches a bug that the simulation does not see.
#[derive(Clone, Copy, Debug)]
struct Test {
    package: &'static str,
    name: &'static str,
}

/// Who catches a bug that the simulation does not: its window is too narrow for whole clusters, or
/// clients that keep to the rules never get there.
fn elsewhere(canary: Canary) -> Option<Test> {
    let test = |package, name| Some(Test { package, name });
    match canary {
        // The engine must refuse one write and take the next before anybody hears of the refusal.
        Canary::OrdinalNotChecked => {
            test("tidelog-log", "records_out_of_turn_are_void_and_take_no_offset")
        }
        // A node that counts for its leader by what it has not synced must stand against that leader,
        // the third replica must lack the entry, and of two messages the right one must be the first.
        Canary::VoteOvertakesAppend => {
            test("tidelog-raft", "vote_is_not_even_begun_before_all_that_was_appended_is_on_disk")
        }
        // One must have acked what another lacks, lose it with its power, and elect that other one while the
        // third is away.
        Canary::PowerLossForgotten => {
            test("tidelog-raft", "who_has_lost_power_elects_nobody_who_lacks_what_it_acked")
        }
        // One must miss that another left, which comes back empty, and the two must be left alone with each other.
        Canary::ForgottenLogVotes => {
            test("tidelog-raft", "who_comes_back_empty_elects_nobody_who_missed_that_it_left")
        }
        // A member that keeps to the rules stops committing once it has lost its partitions.
        Canary::MemberEpochIgnored => test("tidelog-state", "groups_keep_their_promises"),
        _ => None,
    }
}

/// Whether a seed is to catch the bug, and not a test.
pub(crate) fn is_simulated(canary: Canary) -> bool {
    elsewhere(canary).is_none()
}

/// The bug of this name.
pub(crate) fn parse(name: &str) -> Result<Canary, String> {
    Canary::named(name).ok_or_else(|| format!("no bug is called {name:?}"))
}

/// What caught a bug, and holds without it.
#[derive(Clone, Debug)]
pub(crate) struct Caught {
    /// The invariant, or the test.
    pub(crate) by: String,
    /// How many seeds it took; none for a test.
    pub(crate) seeds: Option<u64>,
}

/// Runs every bug until something catches it, and that again without the bug. Prints a table.
pub(crate) fn run(seconds: u64, jobs: usize) -> ExitCode {
    eprintln!("{:<22} {:<48} {:>5}", "bug", "caught by", "seeds");
    let caught = Canary::ALL.iter().filter_map(|canary| catch(*canary, seconds, jobs)).count();
    eprintln!("{caught} of {} bugs caught", Canary::ALL.len());
    if caught == Canary::ALL.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs a bug until something catches it, and that again without the bug. Prints its row of the table.
pub(crate) fn catch(canary: Canary, seconds: u64, jobs: usize) -> Option<Caught> {
    let name = format!("{canary:?}");
    let caught = match elsewhere(canary) {
        Some(test) => caught_by_test(&name, test),
        None => caught_by_seed(&name, seconds, jobs),
    };
    match &caught {
        Ok(Caught { by, seeds: None }) => eprintln!("{name:<22} {by:<48}  test"),
        Ok(Caught { by, seeds: Some(seeds) }) => eprintln!("{name:<22} {by:<48} {seeds:>5}"),
        Err(why) => eprintln!("{name:<22} {why}"),
    }
    caught.ok()
}

fn caught_by_seed(canary: &str, seconds: u64, jobs: usize) -> Result<Caught, String> {
    let unstarted = |err| format!("could not be started: {err}");
    let first = first_caught(canary, seconds, jobs).map_err(unstarted)?;
    let (seed, by) = first.ok_or_else(|| format!("not caught in {SEEDS_MAX} seeds"))?;
    if !range::start(seed, seconds, None).map_err(unstarted)?.status.success() {
        return Err(format!("seed {seed} violates {by}, but does not hold without the bug either"));
    }
    Ok(Caught { by, seeds: Some(seed) })
}

/// The first seed with which something is violated that says what is wrong, and that.
fn first_caught(canary: &str, seconds: u64, jobs: usize) -> io::Result<Option<(u64, String)>> {
    let mut seeds = 1..=SEEDS_MAX;
    loop {
        let some: Vec<u64> = seeds.by_ref().take(jobs).collect();
        if some.is_empty() {
            return Ok(None);
        }
        let ended = thread::scope(|scope| {
            let run = |seed| scope.spawn(move || range::start(seed, seconds, Some(canary)));
            let runs: Vec<_> = some.iter().map(|seed| run(*seed)).collect();
            runs.into_iter().map(|run| run.join().expect("it panics nowhere")).collect::<Vec<_>>()
        });
        for (seed, ended) in some.into_iter().zip(ended) {
            if let Some(by) = violated(&ended?) {
                return Ok(Some((seed, by)));
            }
        }
    }
}

/// The first invariant that a run says was violated, and that says what is wrong.
fn violated(ended: &Output) -> Option<String> {
    let text = String::from_utf8_lossy(&ended.stderr);
    let named = text.lines().filter_map(|line| line.split_once(" violated "));
    let mut named = named.map(|(_, rest)| rest.split(':').next().unwrap_or_default());
    named.find(|name| !WEAK.contains(name)).map(str::to_owned)
}

/// `test` must fail with the bug and pass without it.
fn caught_by_test(canary: &str, test: Test) -> Result<Caught, String> {
    let Test { package, name } = test;
    match (outcome(test, Some(canary))?, outcome(test, None)?) {
        (false, true) => Ok(Caught { by: name.to_owned(), seeds: None }),
        (true, true) => Err(format!("{name} of {package} passes with the bug")),
        (_, false) => Err(format!("{name} of {package} fails without the bug")),
    }
}

/// Whether `test` passes; an error when it did not even run.
fn outcome(test: Test, canary: Option<&str>) -> Result<bool, String> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // In this folder cargo finds the flags that faults are compiled by.
    command.current_dir(env!("CARGO_MANIFEST_DIR")).args(["test", "-p", test.package, test.name]);
    command.env_remove(VARIABLE).envs(canary.map(|canary| (VARIABLE, canary)));
    let ended = command.output().map_err(|err| err.to_string())?;
    let text = String::from_utf8_lossy(&ended.stdout);
    let mut lines = text.lines().filter(|line| line.contains(test.name));
    match lines.next() {
        Some(line) if line.ends_with("ok") && ended.status.success() => Ok(true),
        Some(line) if line.ends_with("FAILED") => Ok(false),
        _ => Err(format!("it did not run: {}", String::from_utf8_lossy(&ended.stderr))),
    }
}

//! Injected bugs (canaries). Each must be caught by an invariant or a test, which shows that the
//! checks can fail.

use std::process::{ExitCode, Output};
use std::{io, thread};

use tidelog_types::canary::{Canary, VARIABLE};

use crate::{range, report};

/// The maximum number of seeds to try for each bug.
const SEEDS_MAX: u64 = 500;

/// Invariants that are too unspecific to count as catching a bug.
const WEAK: [&str; 2] = ["nothing_panics", "clients_come_to_an_end"];

/// A test that catches a bug that the simulation misses.
#[derive(Clone, Copy, Debug)]
struct Test {
    /// Cargo's flag for the test target.
    target: &'static str,
    name: &'static str,
}

/// Returns the test for a bug that the simulation misses, either because its timing window is too
/// narrow or because well-behaved clients never trigger it.
fn elsewhere(canary: Canary) -> Option<Test> {
    let test = |target, name| Some(Test { target, name });
    match canary {
        // openraft must reject one write and accept the next before the rejection is reported.
        Canary::OrdinalNotChecked => {
            test("--test=log", "records_out_of_turn_are_void_and_take_no_offset")
        }
        // A follower must acknowledge an unsynced entry and then campaign against its leader, while
        // the third replica lacks the entry and two messages arrive in a specific order.
        Canary::VoteOvertakesAppend => {
            test("--lib", "vote_is_not_even_begun_before_all_that_was_appended_is_on_disk")
        }
        // A replica must acknowledge an entry, lose it in a power failure, and then vote for a
        // replica that lacks the entry while the third is down.
        Canary::PowerLossForgotten => {
            test("--test=raft", "who_has_lost_power_elects_nobody_who_lacks_what_it_acked")
        }
        // The leader's last write must be corrupted, and its first vote request after the restart
        // must reach a replica that lacks that write.
        Canary::LeaderRestored => {
            test("--test=raft", "a_former_leader_with_a_torn_tail_waits_instead_of_campaigning")
        }
        // One replica must miss the removal of another, which returns with an empty log, and the
        // two must then be isolated together.
        Canary::ForgottenLogVotes => {
            test("--test=raft", "who_comes_back_empty_elects_nobody_who_missed_that_it_left")
        }
        // A false confirmation loses no data, so no history shows it.
        Canary::AbsentReplicaConfirms => {
            test("--test=raft", "live_nodes_without_their_replicas_do_not_confirm_a_leader")
        }
        // A successor must commit, and a client must read, within 2 s of the leader's isolation.
        Canary::ReadTrustsHeartbeats => {
            test("--test=raft", "a_leader_that_was_just_cut_off_confirms_no_read")
        }
        // A well-behaved member stops committing once it has lost its partitions.
        Canary::MemberEpochIgnored => {
            test("--test=state", "random_commands_preserve_the_group_invariants")
        }
        // The marker must overtake a batch between the coordinator's response and the sequencer.
        Canary::LateWriteAccepted => {
            test("--test=state", "a_batch_that_its_marker_overtook_opens_no_transaction")
        }
        // A deposed coordinator's marker must arrive during the producer's next transaction.
        Canary::MarkerRepeated => {
            test("--test=state", "a_repeated_marker_does_not_end_the_next_transaction")
        }
        // Any later request of the producer also finishes the transaction.
        Canary::DecisionNotResumed => test(
            "--test=testing",
            "a_new_coordinator_finishes_the_commit_of_a_producer_that_is_gone",
        ),
        // The simulated readers of a compacted topic cannot tell which records should remain.
        Canary::AbortedKeysCompact => {
            test("--test=testing", "compaction_keeps_the_last_committed_record_of_each_key")
        }
        // The simulated brokers enforce no ACLs.
        Canary::DestinationNotAuthorized => test(
            "--test=simulator",
            "a_denial_stops_the_dead_letters_of_the_user_who_chose_their_queue",
        ),
        _ => None,
    }
}

/// The flag that gives every seed the workload that a bug needs.
fn focus(canary: Canary) -> &'static str {
    match canary {
        Canary::TtlFromProducerClock
        | Canary::OffsetsCountedAsRecords
        | Canary::ProtectionNeedsOwnership
        | Canary::SetAsideBlocksKey
        | Canary::RedriveTrustsHeaders
        | Canary::MisplacedKeyAccepted => "--only-combined",
        Canary::EvictsBeforeUpload | Canary::SweepNotFenced | Canary::DeletesBeforeManifest => {
            "--only-tiering"
        }
        Canary::SnapshotWithoutRecords | Canary::CopyNotReserved => "--only-compaction",
        Canary::MovesWithoutRoom => "--only-balancer",
        Canary::UnknownProducerAccepted => "--only-forgotten",
        Canary::TornTailTimesOut => "--only-torn",
        Canary::StalledCopyKept | Canary::LearnerCountsAsReplica => "--only-healing",
        _ => "",
    }
}

/// Whether the simulation, rather than a test, is expected to catch the bug.
pub(crate) fn is_simulated(canary: Canary) -> bool {
    elsewhere(canary).is_none()
}

/// Looks up a bug by name.
pub(crate) fn parse(name: &str) -> Result<Canary, String> {
    Canary::named(name).ok_or_else(|| format!("no bug is called {name:?}"))
}

/// The check that fails with a bug and passes without it.
#[derive(Clone, Debug)]
pub(crate) struct Caught {
    /// The name of the invariant or test.
    pub(crate) by: String,
    /// The number of seeds needed, or `None` for a test.
    pub(crate) seeds: Option<u64>,
}

/// Calls [`catch`] for every bug and prints a table of the results.
pub(crate) fn run(seconds: u64, jobs: usize) -> ExitCode {
    eprintln!("{:<24} {:<48} {:>5}", "bug", "caught by", "seeds");
    let caught = Canary::ALL.iter().filter_map(|canary| catch(*canary, seconds, jobs)).count();
    eprintln!("{caught} of {} bugs caught", Canary::ALL.len());
    if caught == Canary::ALL.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Injects a bug until a check fails, confirms that the check passes without the bug, and prints
/// the table row.
pub(crate) fn catch(canary: Canary, seconds: u64, jobs: usize) -> Option<Caught> {
    let name = format!("{canary:?}");
    let caught = match elsewhere(canary) {
        Some(test) => caught_by_test(&name, test),
        None => caught_by_seed(&name, focus(canary), seconds, jobs),
    };
    match &caught {
        Ok(Caught { by, seeds: None }) => eprintln!("{name:<24} {by:<48}  test"),
        Ok(Caught { by, seeds: Some(seeds) }) => eprintln!("{name:<24} {by:<48} {seeds:>5}"),
        Err(why) => eprintln!("{name:<24} {why}"),
    }
    caught.ok()
}

fn caught_by_seed(canary: &str, focus: &str, seconds: u64, jobs: usize) -> Result<Caught, String> {
    let unstarted = |err| format!("could not be started: {err}");
    let flags = format!("--canary={canary} {focus}");
    let first = first_caught(&flags, seconds, jobs).map_err(unstarted)?;
    let (seed, by) = first.ok_or_else(|| format!("not caught in {SEEDS_MAX} seeds"))?;
    if !range::start(seed, seconds, Some(focus)).map_err(unstarted)?.status.success() {
        return Err(format!("seed {seed} violates {by}, but does not hold without the bug either"));
    }
    Ok(Caught { by, seeds: Some(seed) })
}

/// Returns the first seed that violates an invariant outside [`WEAK`], and that invariant.
fn first_caught(flags: &str, seconds: u64, jobs: usize) -> io::Result<Option<(u64, String)>> {
    let mut seeds = 1..=SEEDS_MAX;
    loop {
        let some: Vec<u64> = seeds.by_ref().take(jobs).collect();
        if some.is_empty() {
            return Ok(None);
        }
        let ended = thread::scope(|scope| {
            let run = |seed| scope.spawn(move || range::start(seed, seconds, Some(flags)));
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

/// Returns the first violated invariant in a run's output that is not in [`WEAK`].
fn violated(ended: &Output) -> Option<String> {
    let text = String::from_utf8_lossy(&ended.stderr);
    let named = text.lines().filter_map(|line| line.split_once(" violated "));
    let mut named = named.map(|(_, rest)| rest.split(':').next().unwrap_or_default());
    named.find(|name| !WEAK.contains(name)).map(str::to_owned)
}

/// `test` must fail with the bug and pass without it.
fn caught_by_test(canary: &str, test: Test) -> Result<Caught, String> {
    let name = test.name;
    match (outcome(test, Some(canary))?, outcome(test, None)?) {
        (false, true) => Ok(Caught { by: name.to_owned(), seeds: None }),
        (true, true) => Err(format!("{name} passes with the bug")),
        (_, false) => Err(format!("{name} fails without the bug")),
    }
}

/// Returns whether `test` passes, or an error if it did not run.
fn outcome(test: Test, canary: Option<&str>) -> Result<bool, String> {
    let mut command = report::cargo_faults();
    command.args([test.target, test.name]);
    command.env_remove(VARIABLE).envs(canary.map(|canary| (VARIABLE, canary)));
    let ended = command.output().map_err(|err| err.to_string())?;
    let text = String::from_utf8_lossy(&ended.stdout);
    match result_of(test.name, &text) {
        Some("ok") if ended.status.success() => Ok(true),
        Some("FAILED") => Ok(false),
        _ => Err(format!("it did not run: {}", String::from_utf8_lossy(&ended.stderr))),
    }
}

/// Finds the result of a test, such as `ok`, in the output of `cargo test`.
fn result_of<'a>(test: &str, output: &'a str) -> Option<&'a str> {
    let mut results = output.lines().filter_map(|line| line.split_once(" ... "));
    results.find(|(name, _)| name.contains(test)).map(|(_, result)| result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_about_a_slow_test_is_not_its_result() {
        let warning = "test log::slow has been running for over 60 seconds\n";
        assert_eq!(result_of("slow", warning), None);
        let output = format!("{warning}test log::other ... ok\ntest log::slow ... FAILED\n");
        assert_eq!(result_of("slow", &output), Some("FAILED"));
    }
}

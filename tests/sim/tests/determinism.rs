//! The same seed produces an identical trace, and a different seed produces a different one.

use std::path::Path;
use std::process::Command;

/// The minimum trace length. A shorter trace would make the comparison meaningless.
const LINES_MIN: usize = 10_000;

/// The seeds to repeat. Seed 4 drops messages, and 8 and 45 add and remove brokers. Seeds 4, 8,
/// 9 and 32 have Kafka clients, with a classic group in 9 and a KIP-848 member in 32.
const SEEDS: [u64; 8] = [1, 2, 3, 4, 8, 9, 32, 45];

/// The exit code of a seed that violated nothing but was inconclusive.
const VOID: i32 = 3;

fn trace(seed: u64, name: &Path) -> Vec<u8> {
    trace_with(&[], seed, name)
}

fn trace_with(flags: &[&str], seed: u64, name: &Path) -> Vec<u8> {
    let mut run = Command::new(env!("CARGO_BIN_EXE_tidelog-sim"));
    run.args(["--seed", &seed.to_string(), "--seconds", "20", "--trace"]).arg(name).args(flags);
    let ended = run.output().unwrap();
    // A run this short may be void, but it must not violate an invariant.
    let held = matches!(ended.status.code(), Some(0 | VOID));
    assert!(held, "seed {seed}: {}", String::from_utf8_lossy(&ended.stderr));
    std::fs::read(name).unwrap()
}

/// Asserts that runs of `seed` have the same trace. Returns how many network messages a run dropped.
fn assert_repeats(seed: u64) -> usize {
    let dir = tempfile::tempdir().unwrap();
    let [one, two, brief] = [&[][..], &[], &["--brief"]].map(|flags| {
        String::from_utf8(trace_with(flags, seed, &dir.path().join("trace"))).unwrap()
    });
    let differs = one.lines().zip(two.lines()).position(|(one, two)| one != two);
    let shown = differs.map(|at| (at, one.lines().nth(at), two.lines().nth(at)));
    assert!(one == two, "seed {seed} did not repeat itself, first at line {shown:?}");
    assert!(one.lines().count() >= LINES_MIN, "{} lines", one.lines().count());
    // `--seeds` runs each seed with `--brief`. A violation that it finds must also show in a full trace.
    let is_event =
        |line: &&str| !matches!(line.split_whitespace().nth(1), Some("net" | "disk" | "store"));
    assert!(one.lines().filter(is_event).eq(brief.lines()), "seed {seed} differs with --brief");
    one.matches(" net Drop ").count()
}

#[test]
#[ignore = "simulates for minutes; `.ci/full simulator` runs it"]
fn same_seed_gives_the_same_trace_with_or_without_brief() {
    let dropped: usize = std::thread::scope(|scope| {
        let runs = SEEDS.map(|seed| scope.spawn(move || assert_repeats(seed)));
        runs.into_iter().map(|run| run.join().unwrap()).sum()
    });
    assert!(dropped > 0, "no trace shows a dropped message");
}

#[test]
#[ignore = "simulates for minutes; `.ci/full simulator` runs it"]
fn another_seed_gives_another_trace() {
    let dir = tempfile::tempdir().unwrap();
    let (one, two) = (trace(1, &dir.path().join("one")), trace(2, &dir.path().join("two")));
    assert!(one != two, "the seed changes nothing");
}

//! Runs a range of seeds. Each gets its own process, because dependencies seed their random state
//! once per process.

use std::collections::BTreeMap;
use std::num::ParseIntError;
use std::process::{self, Command, Output};
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::{fmt, io};

use crate::figures::Figures;
use crate::run::VOID;
use crate::simulation::EXCUSED_WAITS;

/// Seeds from `first` up to, but not including, `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seeds {
    first: u64,
    end: u64,
}

impl Seeds {
    /// The number of seeds.
    pub(crate) const fn count(self) -> u64 {
        self.end - self.first
    }

    /// Splits the range into chunks of at most `count` seeds.
    pub(crate) fn in_parts(self, count: u64) -> impl Iterator<Item = Self> {
        let firsts = (self.first..self.end).step_by(count as usize);
        firsts.map(move |first| Self { first, end: self.end.min(first + count) })
    }
}

impl fmt::Display for Seeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.first, self.end)
    }
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (first, end) = text.split_once("..").ok_or("expected a range as 1..101")?;
        let number = |text: &str| text.parse().map_err(|err: ParseIntError| err.to_string());
        let (first, end) = (number(first)?, number(end)?);
        if first < end { Ok(Self { first, end }) } else { Err("the range is empty".to_owned()) }
    }
}

/// The result of one seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Held,
    /// Held, after a torn-tail wait had postponed some checks.
    Excused,
    Void,
    Violated,
}

/// The maximum percentage of void (inconclusive) seeds in a passing range.
const VOID_PERCENT_MAX: u64 = 1;

/// Whether `void` seeds out of `all` are within [`VOID_PERCENT_MAX`]. A range that is too short for
/// that percentage may have one, if another seed is conclusive.
pub(crate) const fn proves(void: u64, all: u64) -> bool {
    void * 100 <= all * VOID_PERCENT_MAX || (void == 1 && all > 1)
}

/// The results of a range of seeds.
#[derive(Debug)]
pub(crate) struct Outcome {
    seconds: u64,
    ends: BTreeMap<u64, End>,
    /// The counters, summed over all seeds.
    figures: Figures,
}

impl Outcome {
    fn of(&self, wanted: End) -> Vec<u64> {
        self.ends.iter().filter(|(_, end)| **end == wanted).map(|(seed, _)| *seed).collect()
    }

    /// Whether no invariant was violated and few enough seeds were void.
    pub(crate) fn holds(&self) -> bool {
        let (void, all) = (self.of(End::Void).len(), self.ends.len());
        self.violates_nothing() && proves(void as u64, all as u64)
    }

    /// Whether no invariant was violated.
    pub(crate) fn violates_nothing(&self) -> bool {
        self.of(End::Violated).is_empty()
    }

    /// Prints a one-line summary.
    pub(crate) fn tell(&self) {
        let [held, excused, void, violated] =
            [End::Held, End::Excused, End::Void, End::Violated].map(|end| self.of(end));
        eprintln!(
            "{} seeds of {} simulated seconds: {} held, {} held after a torn-tail wait \
             {excused:?}, {} void {void:?}, {} violated {violated:?}",
            self.ends.len(),
            self.seconds,
            held.len(),
            excused.len(),
            void.len(),
            violated.len()
        );
    }

    /// The summed counters, plus the number of seeds that passed or were void.
    pub(crate) fn figures(&self) -> Figures {
        let mut figures = self.figures.clone();
        figures.count("seeds", self.ends.len() as u64);
        figures.count("seeds held", self.of(End::Held).len() as u64);
        figures.count("seeds excused", self.of(End::Excused).len() as u64);
        figures.count("seeds void", self.of(End::Void).len() as u64);
        figures
    }
}

/// Runs every seed with the command-line `flag`, and collects the results.
pub(crate) fn run(seeds: Seeds, seconds: u64, flag: Option<&str>, jobs: usize) -> Outcome {
    let next = AtomicU64::new(seeds.first);
    let outcome = Outcome { seconds, ends: BTreeMap::new(), figures: Figures::default() };
    let outcome = Mutex::new(outcome);
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let (end, figures) = run_one(seed, seconds, flag);
                    let mut outcome = outcome.lock().expect("nothing panics under it");
                    outcome.ends.insert(seed, end);
                    outcome.figures.add(figures);
                }
            });
        }
    });
    outcome.into_inner().expect("the threads have ended")
}

/// Runs one seed in its own process and prints its output without interleaving.
fn run_one(seed: u64, seconds: u64, flag: Option<&str>) -> (End, Figures) {
    match start(seed, seconds, flag) {
        Ok(ended) => {
            eprint!("{}", String::from_utf8_lossy(&ended.stderr));
            let figures = Figures::read(&String::from_utf8_lossy(&ended.stdout));
            let end = match ended.status.code() {
                Some(0) if figures.get(EXCUSED_WAITS) > Some(0) => End::Excused,
                Some(0) => End::Held,
                Some(code) if code == i32::from(VOID) => End::Void,
                _ => {
                    eprintln!("seed {seed} ended with {}", ended.status);
                    End::Violated
                }
            };
            (end, figures)
        }
        Err(err) => {
            eprintln!("seed {seed} could not be started: {err}");
            (End::Violated, Figures::default())
        }
    }
}

/// The wall-clock timeout for one seed, so that a hung seed does not block the rest. A seed
/// normally takes under a minute, but far longer on a busy machine.
const SECONDS_MAX: &str = "3600";

/// Runs one seed in its own process, optionally with more flags, which spaces separate.
pub(crate) fn start(seed: u64, seconds: u64, flag: Option<&str>) -> io::Result<Output> {
    // Time is simulated, so a low priority cannot affect the result.
    let mut command = Command::new("nice");
    command.args(["-n", "19", "timeout"]);
    // Use /proc, because a newer build may have replaced the executable on disk.
    command.args(["--signal=KILL", SECONDS_MAX, &format!("/proc/{}/exe", process::id())]);
    command.args(["--brief", "--seed", &seed.to_string(), "--seconds", &seconds.to_string()]);
    command.args(flag.unwrap_or_default().split_whitespace());
    // Disable purging: the allocator's timer follows the simulated clock and would fire constantly.
    command.env("MIMALLOC_PURGE_DELAY", "-1");
    // Disable huge pages: zeroing them takes a third of this short process's run time.
    command.env("MIMALLOC_ALLOW_THP", "0").output()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_of_seeds_is_read_and_nonsense_is_refused() {
        assert_eq!("3..10".parse(), Ok(Seeds { first: 3, end: 10 }));
        let parts: Vec<_> =
            Seeds { first: 3, end: 10 }.in_parts(4).map(|it| it.to_string()).collect();
        assert_eq!(parts, ["3..7", "7..10"]);
        for text in ["", "3", "3..", "..3", "a..b", "5..5", "6..5"] {
            assert!(text.parse::<Seeds>().is_err(), "{text}");
        }
    }
}

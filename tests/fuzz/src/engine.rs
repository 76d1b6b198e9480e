//! The fuzzing loop: mutates inputs, executes them and checks the results.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use stats_alloc::Region;

use crate::ALLOCATOR;
use crate::corpus;
use crate::mutate::mutate;

/// A decoder under test.
pub struct Target {
    /// The name of the target and of its corpus directory.
    pub name: &'static str,
    /// Returns valid inputs, as Tidelog writes them.
    pub samples: fn() -> Vec<Vec<u8>>,
    /// Decodes an input, asserts invariants on the result, and returns a verdict that describes it.
    pub run: fn(&[u8]) -> String,
    /// Fixes checksums and lengths after a mutation, so that the input gets past those checks.
    pub fix_up: Option<fn(&mut [u8])>,
    /// The allocation limit: a fixed number of bytes, plus a number of bytes per input byte.
    pub allocates: (usize, usize),
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Target").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An input that caused a panic or exceeded the allocation limit.
#[derive(Debug)]
pub struct Finding {
    /// The input.
    pub input: Vec<u8>,
    /// A description of the failure.
    pub what: String,
}

/// The statistics of a fuzzing run.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of inputs executed.
    pub executions: u64,
    /// The shortest input for each verdict.
    pub verdicts: BTreeMap<String, Vec<u8>>,
    /// The most bytes allocated for one input.
    pub allocated_max: usize,
    /// The longest execution time of one input.
    pub longest: Duration,
}

thread_local! {
    static EXECUTES: Cell<bool> = const { Cell::new(false) };
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Suppresses the default output for panics in targets. They are reported as findings instead.
pub fn hush_panics() {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if EXECUTES.get() { PANIC.set(info.to_string()) } else { usual(info) }
    }));
}

impl Target {
    /// Executes one input.
    ///
    /// # Errors
    /// Fails if the target panics or exceeds its allocation limit.
    pub fn execute(&self, input: &[u8], report: &mut Report) -> Result<String, Finding> {
        let finding = |what: String| Finding { input: input.to_vec(), what };
        let (region, began) = (Region::new(ALLOCATOR), Instant::now());
        EXECUTES.set(true);
        let ended = panic::catch_unwind(AssertUnwindSafe(|| (self.run)(input)));
        EXECUTES.set(false);
        let (took, allocated) = (began.elapsed(), region.change().bytes_allocated);
        report.executions += 1;
        report.longest = report.longest.max(took);
        report.allocated_max = report.allocated_max.max(allocated);
        let verdict = ended.map_err(|_| finding(format!("it panicked: {}", PANIC.take())))?;
        let (any, each) = self.allocates;
        let most = any + each * input.len();
        if allocated > most {
            let bytes = input.len();
            let what = format!("{bytes} bytes made it allocate {allocated}, {most} are allowed");
            return Err(finding(what));
        }
        Ok(general(&verdict))
    }

    /// Executes the samples, the corpus, and `executions` mutations of them.
    ///
    /// # Errors
    /// Returns the first finding.
    pub fn fuzz(&self, executions: u64, seed: u64) -> Result<Report, Finding> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut report = Report::default();
        let mut pool: Vec<Vec<u8>> = Vec::new();
        for input in (self.samples)().into_iter().chain(corpus::inputs(self.name)) {
            let verdict = self.execute(&input, &mut report)?;
            report.note(verdict, &input);
            pool.push(input);
        }
        while report.executions < executions {
            let mut input = pool.choose(&mut rng).cloned().unwrap_or_default();
            let other = pool.choose(&mut rng).cloned().unwrap_or_default();
            mutate(&mut rng, &mut input, &other);
            if let Some(fix_up) = self.fix_up
                && rng.random()
            {
                fix_up(&mut input);
            }
            let verdict = self.execute(&input, &mut report)?;
            if report.note(verdict, &input) {
                pool.push(input);
            }
        }
        Ok(report)
    }
}

impl Report {
    /// Keeps the shortest input for each verdict. Returns whether the verdict is new.
    fn note(&mut self, verdict: String, input: &[u8]) -> bool {
        match self.verdicts.get_mut(&verdict) {
            Some(known) => {
                if input.len() < known.len() {
                    *known = input.to_vec();
                }
                false
            }
            None => {
                self.verdicts.insert(verdict, input.to_vec());
                true
            }
        }
    }
}

/// Strips numbers and quoted text from a verdict, so that it identifies a code path rather than an
/// input.
fn general(verdict: &str) -> String {
    let mut out = String::with_capacity(verdict.len().min(VERDICT_BYTES_MAX));
    let mut quoted = false;
    for letter in verdict.chars() {
        if out.len() >= VERDICT_BYTES_MAX {
            break;
        }
        match letter {
            '"' => {
                quoted = !quoted;
                out.push('"');
            }
            _ if quoted => {}
            '0'..='9' if out.ends_with('#') => {}
            '0'..='9' => out.push('#'),
            letter => out.push(letter),
        }
    }
    out
}

/// Verdicts are compared only up to this length.
const VERDICT_BYTES_MAX: usize = 160;

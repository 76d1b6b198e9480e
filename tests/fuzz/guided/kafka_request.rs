//! Runs the `kafka-request` target under libFuzzer, with the same samples and checks as in the
//! mutation fuzzer. `.ci/full fuzz` builds and starts it.

#![no_main]

#[path = "../src/targets/kafka/request.rs"]
mod request;

use std::alloc::System;
use std::path::Path;
use std::{env, fs};

use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

/// Counts allocated bytes to enforce the allocation limit.
#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

fuzz_target!(init: write_samples(), |input: &[u8]| {
    let region = Region::new(ALLOCATOR);
    request::run(input);
    let (fixed, per_byte) = request::ALLOCATES;
    let (allocated, limit) = (region.change().bytes_allocated, fixed + per_byte * input.len());
    assert!(allocated <= limit, "{allocated} bytes were allocated, but the limit is {limit}");
});

/// Adds the samples to the directory in `TIDELOG_FUZZ_CORPUS`, before libFuzzer reads it.
fn write_samples() {
    let Some(corpus) = env::var_os("TIDELOG_FUZZ_CORPUS") else { return };
    for (number, sample) in request::samples().into_iter().enumerate() {
        let path = Path::new(&corpus).join(format!("sample-{number}"));
        fs::write(path, sample).expect("the corpus is writable");
    }
}

//! A mutation fuzzer for every decoder that reads bytes from the network or a disk.
//!
//! Each target starts from valid samples and must neither panic nor exceed its allocation limit on
//! any mutation of them. The fuzzer needs no coverage instrumentation. Instead, a target returns a
//! *verdict*, such as the decoder's error message, and an input with a new verdict joins the pool
//! for further mutation.
//!
//! ```text
//! main     runs each target many times, or replays one input
//! corpus   saved inputs, one per verdict
//! engine   the loop that mutates, executes and checks
//! mutate   the mutations
//! targets  the decoders, with their samples and allocation limits
//! ```
//! `decoders.md` lists the decoders; a test compares the list with the code.

pub mod corpus;
pub mod engine;
mod mutate;
pub mod targets;

use std::alloc::System;

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

/// Counts allocated bytes to enforce the allocation limits.
#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

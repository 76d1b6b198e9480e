//! Deterministic simulation: real brokers and clients in one process, on a simulated network, disk
//! and clock.
//!
//! `cd tests/sim && cargo run --release -- --seed N` runs one seed. The same seed always produces
//! the same trace, byte for byte, so every failure can be replayed. `--seeds A..B` runs many seeds,
//! each in its own process, because dependencies seed their random state once per process.
//!
//! A run has these phases:
//!
//! 1. `plan` derives the cluster, the workload and the fault schedule from the seed.
//! 2. `simulation` advances all hosts in small steps of simulated time. Clients (`workload`,
//!    `producing`, `reading`, `grouping`, `viewing`, `trimming`, `transactions`, `queues`, `keys`,
//!    `steward`, `kafka`) record what they observe in the `history`. Between steps, `faults` injects faults and
//!    `observer` inspects the disks.
//! 3. For the last third of the load all faults are healed, and the cluster must recover.
//! 4. The `invariants` are checked against the history, the trace and the disks.
//!
//! A run with too few acks or faults is *void*: it violated nothing, but is inconclusive.
//! `canaries` injects known bugs to show that the invariants can fail, and `report` runs all checks
//! to generate `docs/reliability.md`.

#[cfg(tokio_unstable)]
mod canaries;
#[cfg(tokio_unstable)]
mod cluster;
#[cfg(tokio_unstable)]
mod dice;
#[cfg(tokio_unstable)]
mod disk;
#[cfg(tokio_unstable)]
mod faults;
#[cfg(tokio_unstable)]
mod figures;
#[cfg(tokio_unstable)]
mod flusher;
#[cfg(tokio_unstable)]
mod grouping;
#[cfg(tokio_unstable)]
mod history;
#[cfg(tokio_unstable)]
mod index_store;
#[cfg(tokio_unstable)]
mod invariants;
#[cfg(tokio_unstable)]
mod kafka;
mod keys;
#[cfg(tokio_unstable)]
mod logs;
#[cfg(tokio_unstable)]
mod network;
#[cfg(tokio_unstable)]
mod observer;
#[cfg(tokio_unstable)]
mod page;
#[cfg(tokio_unstable)]
mod parts;
#[cfg(tokio_unstable)]
mod plan;
#[cfg(tokio_unstable)]
mod producing;
#[cfg(tokio_unstable)]
mod queues;
#[cfg(tokio_unstable)]
mod range;
#[cfg(tokio_unstable)]
mod reading;
#[cfg(tokio_unstable)]
mod recovering;
#[cfg(tokio_unstable)]
mod report;
#[cfg(tokio_unstable)]
mod roster;
#[cfg(tokio_unstable)]
mod rot;
#[cfg(tokio_unstable)]
mod run;
#[cfg(tokio_unstable)]
mod simulation;
#[cfg(tokio_unstable)]
mod steward;
#[cfg(tokio_unstable)]
mod surroundings;
#[cfg(tokio_unstable)]
mod torn_tail_wait;
#[cfg(tokio_unstable)]
mod trace;
#[cfg(tokio_unstable)]
mod transactions;
#[cfg(tokio_unstable)]
mod trimming;
#[cfg(tokio_unstable)]
mod viewing;
#[cfg(tokio_unstable)]
mod votes;
#[cfg(tokio_unstable)]
mod workload;

#[cfg(tokio_unstable)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(tokio_unstable)]
fn main() -> std::process::ExitCode {
    run::main()
}

#[cfg(not(tokio_unstable))]
fn main() -> std::process::ExitCode {
    eprintln!(
        "the simulation needs its own build flags: run `cd tests/sim && cargo run --release -- --seed 1`"
    );
    std::process::ExitCode::from(2)
}

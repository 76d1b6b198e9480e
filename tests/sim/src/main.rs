//! Deterministic simulation: real brokers and clients in one process, on a simulated network, disk
//! and clock.
//!
//! `tidelog-sim --seed N` runs one seed. The same seed always produces
//! the same trace, byte for byte, so every failure can be replayed. `--seeds A..B` runs many seeds,
//! each in its own process, because dependencies seed their random state once per process.
//!
//! A run has these phases:
//!
//! 1. `plan` derives the cluster, the workload and the fault schedule from the seed.
//! 2. `simulation` advances all hosts in small steps of simulated time. Clients (`workload`,
//!    `producing`, `reading`, `grouping`, `viewing`, `trimming`, `transactions`, `queues`, `keys`,
//!    `combined`, `mirroring`, `tiering`, `balancing`, `steward`, `replacing`, `kafka`) record what
//!    they observe in the `history`. Between steps, `faults` injects faults and `observer`
//!    inspects the disks.
//! 3. For the last third of the load all faults are healed, and the cluster must recover.
//! 4. The `invariants` are checked against the history, the trace and the disks.
//!
//! `application` is a separate scenario, in which the brokers are healthy and the Rust client's
//! application and network are not. In `healing`, the faults never end.
//!
//! A run with too few acks or faults is *void*: it violated nothing, but is inconclusive.
//! `canaries` injects known bugs to show that the invariants can fail, and `report` runs all checks
//! to generate `docs/reliability.md`.

mod application;
mod balancing;
mod bandwidth;
mod canaries;
mod cluster;
mod combined;
mod dice;
mod disk;
mod faults;
mod figures;
mod flusher;
mod grouping;
mod healing;
mod history;
mod hooks;
mod index_store;
mod invariants;
mod kafka;
mod keys;
mod logs;
mod lost_file;
mod mirroring;
mod network;
mod observer;
mod page;
mod parts;
mod plan;
mod producing;
mod queues;
mod range;
mod reading;
mod recovering;
mod replacing;
mod report;
mod roster;
mod rot;
mod run;
mod simulation;
mod steward;
mod surroundings;
mod tiering;
mod torn_tail_wait;
mod trace;
mod transactions;
mod trimming;
mod viewing;
mod votes;
mod workload;
mod workloads;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    run::main()
}

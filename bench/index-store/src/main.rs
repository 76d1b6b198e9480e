//! Measures the candidates for the store of the record index (docs/adr/0046-index.md).
//!
//! Usage: `cargo run --release -- sled|fjall DIR [ROWS]`
//!
//! A child process inserts rows with random keys, looks some up and is killed. The parent then
//! reopens the store.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const CACHE_BYTES: u64 = 64 << 20;
const ROWS_PER_BATCH: u64 = 1_000;
const LOOKUPS: u64 = 100_000;

/// A store that takes more memory than this, or longer than `FILL_TIMEOUT`, has already lost.
const MEMORY_MIB_MAX: u64 = 1_024;
const FILL_TIMEOUT: Duration = Duration::from_secs(400);

enum Store {
    Sled(sled::Db),
    Fjall(fjall::Database, fjall::Keyspace),
}

impl Store {
    fn open(name: &str, dir: &str) -> Result<Self> {
        match name {
            "sled" => {
                Ok(Self::Sled(sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).open()?))
            }
            "fjall" => {
                let builder = fjall::Database::builder(dir).cache_size(CACHE_BYTES);
                let database = builder.worker_threads(2).max_journaling_size(64 << 20).open()?;
                let options =
                    || fjall::KeyspaceCreateOptions::default().max_memtable_size(16 << 20);
                let rows = database.keyspace("rows", options)?;
                Ok(Self::Fjall(database, rows))
            }
            _ => Err(format!("unknown store {name}: choose sled or fjall").into()),
        }
    }

    fn insert(&self, rows: std::ops::Range<u64>) -> Result<()> {
        match self {
            Self::Sled(database) => {
                let mut batch = sled::Batch::default();
                rows.for_each(|row| batch.insert(key(row), &[0; 16]));
                Ok(database.apply_batch(batch)?)
            }
            Self::Fjall(database, keyspace) => {
                let mut batch = database.batch();
                rows.for_each(|row| batch.insert(keyspace, key(row), [0; 16]));
                Ok(batch.commit()?)
            }
        }
    }

    fn contains(&self, row: u64) -> Result<bool> {
        match self {
            Self::Sled(database) => Ok(database.contains_key(key(row))?),
            Self::Fjall(_, keyspace) => Ok(keyspace.contains_key(key(row))?),
        }
    }
}

/// A key like the broker's: a prefix of 29 bytes for the partition, and an id of 32 hex digits.
fn key(row: u64) -> Vec<u8> {
    let id = u128::from(row + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    format!("{:029}{id:032x}", row % 8).into_bytes()
}

fn peak_mib() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kib = status.split("VmHWM:").nth(1).and_then(|rest| rest.split_whitespace().next());
    Ok(kib.ok_or("no VmHWM in /proc/self/status")?.parse::<u64>()? >> 10)
}

fn fill(store: &Store, rows_max: u64) -> Result<()> {
    let (started, mut rows) = (Instant::now(), 0);
    while rows < rows_max && started.elapsed() < FILL_TIMEOUT && peak_mib()? < MEMORY_MIB_MAX {
        store.insert(rows..rows + ROWS_PER_BATCH)?;
        rows += ROWS_PER_BATCH;
    }
    let rate = rows as f64 / started.elapsed().as_secs_f64();
    let started = Instant::now();
    // A gate mostly looks up ids that are new.
    for row in rows..rows + LOOKUPS {
        assert!(!store.contains(row)?);
    }
    let lookups = LOOKUPS as f64 / started.elapsed().as_secs_f64();
    println!("{rows} rows, {rate:.0} rows/s, {lookups:.0} lookups/s, peak {} MiB", peak_mib()?);
    // Wait to be killed. The line never arrives.
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [program, name, dir, rest @ ..] = &args[..] else {
        return Err("usage: index-store sled|fjall DIR [ROWS]".into());
    };
    let rows = rest.first().map_or("20000000", String::as_str);
    if rest.len() == 2 {
        return fill(&Store::open(name, dir)?, rows.parse()?);
    }
    std::fs::create_dir(dir)?;
    let mut command = Command::new(program);
    command.args([name, dir, rows, "fill"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let (mut child, mut report) = (command.spawn()?, String::new());
    BufReader::new(child.stdout.take().ok_or("no pipe")?).read_line(&mut report)?;
    child.kill()?;
    child.wait()?;
    let started = Instant::now();
    let store = Store::open(name, dir)?;
    assert!(store.contains(0)?);
    println!("{name}: {}, reopened in {:.1?}", report.trim(), started.elapsed());
    drop(store);
    Ok(std::fs::remove_dir_all(dir)?)
}

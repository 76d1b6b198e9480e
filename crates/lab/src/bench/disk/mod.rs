//! `tidelog bench disk`: measures durable write throughput without a broker.
//!
//! Three processes write the same random data concurrently, like three replicas sharing a disk, and
//! call `fdatasync` after every write. Each file is written by its own thread. The benchmark
//! reports the throughput of one process. That is an upper bound on the produce throughput of three
//! brokers that share this disk.
//!
//! For each combination of write size and file count, the processes first append to new files and
//! then overwrite them. Overwriting models a broker that reuses old segment files: the file system
//! then doesn't have to allocate blocks or update the file size.

mod writer;
mod writers;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_terminal::progress::Step;
use tidelog_terminal::{Column, Failure, Globals, Interrupt, Page};

use self::writer::Shape;
pub(super) use self::writer::{WriterArgs, run as run_writer};
use self::writers::Writers;
use super::interrupted;
use super::quantity::{self, Unit};

/// The number of concurrent writer processes, one per simulated replica.
const WRITERS: u32 = 3;
const KIB: u32 = 1 << 10;
const MIB: u64 = 1 << 20;
const WRITE_BYTES: [u32; 4] = [64 * KIB, 256 * KIB, 1024 * KIB, 4096 * KIB];
const FILES: [u32; 2] = [1, 8];

/// Arguments of `tidelog bench disk`.
#[derive(Args, Debug)]
pub struct DiskArgs {
    /// Directory on the disk to measure [default: the system's temporary directory]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// MiB that each of the three writer processes writes in each test
    #[arg(long, default_value_t = 512, value_parser = quantity::parser(Unit::Mebibytes, 1..=1_000_000_u32))]
    mib: u32,
}

/// The result for one combination of write size and file count.
#[derive(Clone, Debug, Serialize)]
struct Row {
    write_bytes: u32,
    files: u32,
    /// Whether this test overwrote existing files instead of creating new ones.
    recycled: bool,
    /// Bytes written per process.
    bytes: u64,
    seconds: f64,
    /// Throughput per process, in 10^6 bytes per second.
    mb_per_s: f64,
}

/// The benchmark's results.
#[derive(Debug, Serialize)]
struct Report {
    dir: PathBuf,
    processes: u32,
    /// The highest per-process throughput of any test, in 10^6 bytes per second.
    mb_per_s: f64,
    best: Row,
    rows: Vec<Row>,
}

/// Runs the benchmark. Its files are removed afterwards, even after an error or Ctrl-C.
pub(crate) async fn run(globals: &Globals, args: DiskArgs) -> Result<ExitCode, Failure> {
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let failed = |err: &std::io::Error| {
        Failure::because(format!("cannot use directory {}", dir.display()), err)
    };
    let stat = rustix::fs::statvfs(&dir).map_err(|err| failed(&err.into()))?;
    let needed = u64::from(args.mib) * u64::from(WRITERS);
    let free = stat.f_bavail * stat.f_frsize / MIB;
    // Filling the disk would skew the results and affect other programs.
    if free <= needed {
        return Err(Failure::new(format!(
            "{} has {free} MiB free, but the benchmark needs {needed} MiB; lower --mib",
            dir.display()
        )));
    }
    let work_dir = tempfile::Builder::new().prefix("tidelog-disk-").tempdir_in(&dir);
    let work_dir = work_dir.map_err(|err| failed(&err))?;
    let mut interrupt = Interrupt::listen()?;
    // On Ctrl-C, `race` drops the `measure` future, which kills the writer processes. So they are
    // gone before `work_dir` is removed.
    let rows =
        interrupt.race(measure(work_dir.path(), args.mib)).await.ok_or_else(interrupted)??;
    work_dir.close().map_err(|err| failed(&err))?;
    let best = rows.iter().max_by(|a, b| a.mb_per_s.total_cmp(&b.mb_per_s)).cloned();
    let best = best.expect("there are rows");
    let report = Report { dir, processes: WRITERS, mb_per_s: best.mb_per_s, best, rows };
    globals.output().item("bench", &report, |_| report.page())?;
    Ok(ExitCode::SUCCESS)
}

async fn measure(dir: &Path, mib: u32) -> Result<Vec<Row>, Failure> {
    let mut step = Step::new("measuring", (FILES.len() * WRITE_BYTES.len() * 2) as u64);
    let mut rows = Vec::new();
    for files in FILES {
        for write_bytes in WRITE_BYTES {
            let shape = Shape { mib, write_bytes, files };
            let mut writers = Writers::start(dir, &shape).await?;
            for recycled in [false, true] {
                let seconds = writers.write().await?.as_secs_f64();
                let bytes = shape.bytes();
                let mb_per_s = bytes as f64 / seconds / 1e6;
                rows.push(Row { write_bytes, files, recycled, bytes, seconds, mb_per_s });
                step.reach(rows.len() as u64);
            }
            writers.end().await?;
        }
    }
    step.end(rows.len() as u64);
    Ok(rows)
}

const COLUMNS: &[Column] = &[
    Column::number("KIB PER WRITE"),
    Column::number("FILES"),
    Column::text("FILE STATE"),
    Column::number("MB/S"),
];

impl Report {
    fn page(&self) -> Page {
        let Row { write_bytes, files, mb_per_s, .. } = &self.best;
        let best = format!(
            "best: {mb_per_s:.1} MB/s with {} KiB writes to {files} {} per process",
            write_bytes / KIB,
            match (files, self.best.recycled) {
                (1, false) => "new file",
                (1, true) => "overwritten file",
                (_, false) => "new files",
                (_, true) => "overwritten files",
            }
        );
        Page::new().table(COLUMNS, self.rows.iter().map(Row::cells)).sentence(best)
    }
}

impl Row {
    fn cells(&self) -> Vec<String> {
        vec![
            (self.write_bytes / KIB).to_string(),
            self.files.to_string(),
            if self.recycled { "recycled" } else { "new" }.to_owned(),
            format!("{:.1}", self.mb_per_s),
        ]
    }
}

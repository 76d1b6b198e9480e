//! The writer process: a hidden command that [`super::writers`] starts.
//!
//! The process prints `ready` at startup. Each time a line arrives on stdin, it writes all its
//! files and prints `done`. The first pass creates the files, and later passes overwrite them. When
//! stdin closes, the process removes its files and exits.

use std::fs::OpenOptions;
use std::io::{self, BufRead, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;

use clap::Args;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tidelog_terminal::Failure;

/// A fixed seed, so that all processes write the same data.
const SEED: u64 = 7;
/// The size of the buffer of random bytes from which each write takes its data. It is larger than
/// the largest write, so that consecutive writes can have different data.
const RANDOM_BYTES: usize = 16 << 20;

/// The write pattern of one test.
#[derive(Args, Clone, Debug)]
pub(crate) struct Shape {
    /// Total MiB to write across all files
    #[arg(long)]
    pub(super) mib: u32,
    /// Size of each write in bytes
    #[arg(long)]
    pub(super) write_bytes: u32,
    /// Number of files to write concurrently
    #[arg(long)]
    pub(super) files: u32,
}

impl Shape {
    /// The number of writes per file, at least one.
    fn writes(&self) -> u64 {
        let all = (u64::from(self.mib) << 20) / u64::from(self.write_bytes);
        (all / u64::from(self.files)).max(1)
    }

    /// The total bytes written to all files.
    pub(super) fn bytes(&self) -> u64 {
        self.writes() * u64::from(self.write_bytes) * u64::from(self.files)
    }
}

/// Arguments of the hidden command.
#[derive(Args, Debug)]
pub struct WriterArgs {
    /// Directory to create for this process's files
    #[arg(long)]
    dir: PathBuf,
    #[command(flatten)]
    shape: Shape,
}

/// Runs the writer process, which writes all its files once for each line that arrives on stdin.
pub(crate) fn run(args: &WriterArgs) -> Result<ExitCode, Failure> {
    let written = serve(args);
    // Remove this process's files. If that fails, the parent process still removes them along with
    // the enclosing directory.
    let removed = std::fs::remove_dir_all(&args.dir);
    match written.and(removed) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(err) => {
            // If stdout is closed, the parent is gone and the error cannot be reported.
            let _ = print_line(&format!("cannot write in {}: {err}", args.dir.display()));
            Ok(ExitCode::FAILURE)
        }
    }
}

fn serve(args: &WriterArgs) -> io::Result<()> {
    std::fs::create_dir(&args.dir)?;
    let mut random = vec![0; RANDOM_BYTES];
    StdRng::seed_from_u64(SEED).fill_bytes(&mut random);
    print_line("ready")?;
    for line in io::stdin().lock().lines() {
        line?;
        write(&args.dir, &args.shape, &random)?;
        print_line("done")?;
    }
    Ok(())
}

/// Writes every file from the start, using one thread per file.
fn write(dir: &Path, shape: &Shape, random: &[u8]) -> io::Result<()> {
    thread::scope(|scope| {
        let writer = |number| scope.spawn(move || write_file(dir, number, shape, random));
        let writers: Vec<_> = (0..shape.files).map(writer).collect();
        let panicked = |_| Err(io::Error::other("a file writer thread panicked"));
        writers.into_iter().try_for_each(|writer| writer.join().unwrap_or_else(panicked))
    })
}

fn write_file(dir: &Path, number: u32, shape: &Shape, random: &[u8]) -> io::Result<()> {
    let path = dir.join(number.to_string());
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    let length = shape.write_bytes as usize;
    for at in 0..shape.writes() {
        let from = (at as usize * length) % (random.len() - length + 1);
        file.write_all_at(&random[from..from + length], at * length as u64)?;
        file.sync_data()?;
    }
    Ok(())
}

fn print_line(line: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_written_once_at_least_and_none_beyond_its_share() {
        for (mib, write_bytes, files, bytes) in [
            (512, 64 << 10, 1, 512 << 20),
            (512, 4 << 20, 8, 512 << 20),
            (1, 4 << 20, 8, 32 << 20),
            (1, 300_000, 2, 600_000),
        ] {
            let shape = Shape { mib, write_bytes, files };
            assert_eq!(shape.bytes(), bytes, "{shape:?}");
        }
    }

    #[test]
    fn files_are_as_long_the_second_time() {
        let dir = tempfile::tempdir().unwrap();
        let shape = Shape { mib: 1, write_bytes: 64 << 10, files: 2 };
        let random = (0..=255).cycle().take(1 << 20).collect::<Vec<u8>>();
        for _ in 0..2 {
            write(dir.path(), &shape, &random).unwrap();
            let lengths = ["0", "1"].map(|file| dir.path().join(file).metadata().unwrap().len());
            assert_eq!(lengths.iter().sum::<u64>(), shape.bytes());
        }
    }
}

//! Starts and controls the concurrent writer processes.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use tidelog_terminal::Failure;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::WRITERS;
use super::writer::Shape;

/// The writer processes. Dropping this kills them and waits for them to exit.
#[derive(Debug)]
pub(super) struct Writers(Vec<Writer>);

impl Writers {
    /// Starts the writers in subdirectories of `dir` and waits until all are ready.
    pub(super) async fn start(dir: &Path, shape: &Shape) -> Result<Self, Failure> {
        let mut writers = Self(Vec::new());
        for number in 0..WRITERS {
            writers.0.push(Writer::start(&dir.join(format!("writer{number}")), shape)?);
        }
        writers.expect_line("ready").await?;
        Ok(writers)
    }

    /// Runs one write pass in all processes, and returns the time until the last one finished.
    pub(super) async fn write(&mut self) -> Result<Duration, Failure> {
        let begun = Instant::now();
        self.0.iter_mut().try_for_each(Writer::start_pass)?;
        self.expect_line("done").await?;
        Ok(begun.elapsed())
    }

    /// Tells the writers to remove their files and exit, and waits for them.
    pub(super) async fn end(mut self) -> Result<(), Failure> {
        for writer in &mut self.0 {
            writer.input = None;
        }
        // Wait for each process to exit. Its stdout then closes, which reads as an empty line.
        self.expect_line("").await
    }

    async fn expect_line(&mut self, word: &str) -> Result<(), Failure> {
        for writer in &mut self.0 {
            writer.expect_line(word).await?;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Writer {
    process: Child,
    input: Option<ChildStdin>,
    /// The process's stdout. It is `None` while a blocking task reads from it.
    output: Option<BufReader<ChildStdout>>,
}

impl Writer {
    fn start(dir: &Path, shape: &Shape) -> Result<Self, Failure> {
        let binary = std::env::current_exe();
        let binary =
            binary.map_err(|err| Failure::because("cannot find the tidelog binary", &err))?;
        let mut command = Command::new(binary);
        command.args(["bench", "disk-writer", "--dir"]).arg(dir);
        command.args(["--mib", &shape.mib.to_string(), "--files", &shape.files.to_string()]);
        command.args(["--write-bytes", &shape.write_bytes.to_string()]);
        // Use a separate process group so that Ctrl-C reaches only the parent, which then cleans
        // up.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
        let process = command.spawn();
        let mut process =
            process.map_err(|err| Failure::because("cannot start a writer process", &err))?;
        let (input, output) = (process.stdin.take(), process.stdout.take().map(BufReader::new));
        Ok(Self { process, input, output })
    }

    fn start_pass(&mut self) -> Result<(), Failure> {
        let input = self.input.as_mut().expect("stdin is open until the writer is stopped");
        input
            .write_all(b"go\n")
            .map_err(|err| Failure::because("cannot write to a writer process", &err))
    }

    /// Waits for the next line of output. Any line other than `word` is an error message.
    async fn expect_line(&mut self, word: &str) -> Result<(), Failure> {
        let mut output = self.output.take().expect("only one read is in progress at a time");
        let reading = spawn_blocking(move || {
            let mut line = String::new();
            let read = output.read_line(&mut line);
            (output, read.map(|_| line))
        });
        let (output, line) = reading.await.expect("reading a line does not panic");
        self.output = Some(output);
        let line =
            line.map_err(|err| Failure::because("cannot read from a writer process", &err))?;
        match line.trim_end() {
            line if line == word => Ok(()),
            "" => Err(Failure::new("a writer process exited unexpectedly")),
            problem => Err(Failure::new(problem)),
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already, and exits anyway when stdin closes.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

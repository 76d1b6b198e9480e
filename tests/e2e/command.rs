//! Runs the `tidelog` binary as a user would.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Output, Stdio};

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::Value;

/// The binary under test.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_tidelog");

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Builds a command with these arguments, without the caller's `TIDELOG_` environment variables.
pub(crate) fn tidelog(args: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("TIDELOG_")) {
        command.env_remove(name);
    }
    // Also ignore the contexts of the user who runs the tests.
    command.env("TIDELOG_CONFIG", "/nowhere/tidelog.toml").args(args);
    command
}

/// Runs `tidelog` to completion with empty stdin.
pub(crate) fn run(args: &[&str]) -> Ended {
    run_with(args, b"")
}

/// Runs `tidelog` to completion with `input` on stdin.
pub(crate) fn run_with(args: &[&str], input: &[u8]) -> Ended {
    run_command(tidelog(args), input)
}

/// Runs a command that must succeed, and returns what it wrote to a terminal on stdout.
pub(crate) fn run_on_terminal(args: &[&str]) -> String {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&screen).and_then(|()| unlockpt(&screen)).unwrap();
    let (path, flags) = (ptsname(&screen, []).unwrap(), OFlags::RDWR | OFlags::NOCTTY);
    let terminal = rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::empty()).unwrap();
    let mut child = tidelog(args).stdin(Stdio::null()).stdout(terminal).spawn().unwrap();
    let mut shown = Vec::new();
    // The read fails with EIO when the command closes the terminal.
    let _ = File::from(screen).read_to_end(&mut shown);
    assert!(child.wait().unwrap().success(), "{args:?}");
    String::from_utf8(shown).unwrap().replace("\r\n", "\n")
}

/// Runs `command` to completion with `input` on stdin.
pub(crate) fn run_command(mut command: Command, input: &[u8]) -> Ended {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    // Ignore a broken pipe: a command that rejects its arguments never reads stdin.
    let writer = std::thread::spawn(move || {
        let _ = stdin.write_all(&input);
    });
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    Ended::new(output)
}

impl Ended {
    fn new(output: Output) -> Self {
        Self {
            // Report death by signal as -1, which matches no exit code.
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Asserts that the command succeeded.
    #[track_caller]
    pub(crate) fn succeeded(self) -> Self {
        assert_eq!(self.code, 0, "{self:#?}");
        self
    }

    /// Asserts success and returns the `item` of the JSON output.
    #[track_caller]
    pub(crate) fn item(self) -> Value {
        self.json()["item"].take()
    }

    /// Asserts success and returns the `items` of the JSON output.
    #[track_caller]
    pub(crate) fn items(self) -> Vec<Value> {
        let Value::Array(items) = self.json()["items"].take() else { panic!("no items") };
        items
    }

    #[track_caller]
    fn json(self) -> Value {
        serde_json::from_str(&self.succeeded().stdout).unwrap()
    }

    /// Asserts that the command exited with `code` and printed a one-line error containing all
    /// `words`.
    #[track_caller]
    pub(crate) fn refused(&self, code: i32, words: &[&str]) {
        assert_eq!(self.code, code, "{self:#?}");
        let lines: Vec<&str> = self.stderr.lines().filter(|line| !line.is_empty()).collect();
        assert_eq!(lines.len(), 1, "one clear line: {self:#?}");
        let missing = words.iter().find(|word| !self.stderr.contains(**word));
        assert_eq!(missing, None, "{self:#?}");
    }
}

//! Command errors and exit codes.

use std::error::Error;
use std::process::ExitCode;
use std::{fmt, io};

use tidelog_text::escape_controls;
use tidelog_types::{ErrorCode, with_sources};

use crate::redaction::hide_tokens;

/// The exit code for missing or wrong credentials. Like [`DENIED`], it is not a variant of [`Exit`],
/// because other programs match on all of those.
const UNAUTHENTICATED: u8 = 5;
/// The exit code for a missing permission.
pub const DENIED: u8 = 6;
/// The exit code for an append whose condition does not hold.
const CONFLICT: u8 = 7;

/// The non-zero exit codes. Scripts depend on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command failed.
    Failed = 1,
    /// The command line, or a file that it names, is invalid.
    Usage = 2,
    /// Some items succeeded, others did not.
    Partial = 3,
    /// `diff` found differences. Unlike in `diff(1)`, this is not 1, which means failure here.
    Differs = 4,
    /// The cluster is unhealthy, or `doctor` found that a broker cannot run on this machine.
    Unhealthy = 10,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// A command's error and a suggested next step, printed on stderr as one line per failed item.
///
/// The message includes the error's causes. A broken pipe is a special case: the command prints
/// nothing and exits with 0. It only means that the process reading our output, such as `head`, has
/// exited.
#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    message: String,
    next_step: Option<String>,
    code: Option<ErrorCode>,
    quiet: bool,
    more: Vec<Failure>,
}

impl Failure {
    /// Creates a failure with exit code 1.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            exit: Exit::Failed,
            message: message.into(),
            next_step: None,
            code: None,
            quiet: false,
            more: Vec::new(),
        }
    }

    /// Creates a failure with exit code 2, for an invalid command line or file.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(message).exit(Exit::Usage)
    }

    /// Creates a failure whose message starts with `doing`, such as "cannot read the file",
    /// followed by the error `source` and its causes.
    pub fn because(doing: impl fmt::Display, source: &(dyn Error + 'static)) -> Self {
        Self::new(format!("{doing}: {}", with_sources(source)))
    }

    /// Sets the exit code.
    #[must_use]
    pub fn exit(mut self, exit: Exit) -> Self {
        self.exit = exit;
        self
    }

    /// Sets the suggested next step.
    #[must_use]
    pub fn next_step(mut self, next_step: impl Into<String>) -> Self {
        self.next_step = Some(next_step.into());
        self
    }

    /// Sets the advice shown to the user, but only if this failure has the broker error code
    /// `code`.
    pub fn next_step_for(self, code: ErrorCode, next_step: &str) -> Self {
        if self.is(code) { self.next_step(next_step) } else { self }
    }

    /// Sets the error code that a broker returned.
    #[must_use]
    pub fn code(mut self, code: Option<ErrorCode>) -> Self {
        self.code = code;
        self
    }

    /// Rewrites the message, typically to add context.
    #[must_use]
    pub fn at(mut self, rewrite: impl FnOnce(&str) -> String) -> Self {
        self.message = rewrite(&self.message);
        self
    }

    /// Returns whether the error is an unknown topic or partition.
    pub fn is_unknown_topic(&self) -> bool {
        self.is(ErrorCode::UnknownTopicOrPartition)
    }

    /// Returns whether the caller lacks a permission.
    pub fn is_denied(&self) -> bool {
        self.is(ErrorCode::TopicAuthorizationFailed)
            || self.is(ErrorCode::GroupAuthorizationFailed)
            || self.is(ErrorCode::ClusterAuthorizationFailed)
            || self.is(ErrorCode::TransactionalIdAuthorizationFailed)
    }

    /// Returns whether a broker returned `code`.
    pub fn is(&self, code: ErrorCode) -> bool {
        self.code == Some(code)
    }

    /// Appends another failure, which is printed on its own line.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.more.push(other);
        self
    }

    /// Returns the lines to print. Control characters are escaped and tokens are hidden, because
    /// messages quote text from users and clients.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let own = match &self.next_step {
            _ if self.quiet => None,
            Some(next_step) => Some(format!("{}; {next_step}", self.message)),
            None => Some(self.message.clone()),
        };
        let own = own.map(|line| hide_tokens(&escape_controls(&line)));
        own.into_iter().chain(self.more.iter().flat_map(Self::lines)).collect()
    }

    /// Returns the process exit code.
    pub fn exit_code(&self) -> ExitCode {
        match self.exit {
            _ if self.quiet => ExitCode::SUCCESS,
            Exit::Failed if self.is(ErrorCode::Unauthenticated) => UNAUTHENTICATED.into(),
            Exit::Failed if self.is_denied() => DENIED.into(),
            Exit::Failed if self.is(ErrorCode::ConditionFailed) => CONFLICT.into(),
            exit => exit.into(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().join("\n"))
    }
}

impl Error for Failure {}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        let mut failure = Self::new(with_sources(&error));
        failure.quiet = error.kind() == io::ErrorKind::BrokenPipe;
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Outer(io::Error);

    impl fmt::Display for Outer {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("read node.toml")
        }
    }

    impl Error for Outer {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(&self.0)
        }
    }

    #[test]
    fn a_failure_is_one_line_with_its_causes_and_the_next_step() {
        let outer = Outer(io::Error::other("it is\ngone"));
        let failure = Failure::because("start", &outer).next_step("look");
        assert_eq!(failure.to_string(), "start: read node.toml: it is gone; look");
    }

    #[test]
    fn quoted_text_cannot_forge_a_line() {
        let failure = Failure::new("member a\nerror: b").next_step("stop \u{1b}[2J");
        assert_eq!(failure.lines(), [r"member a\nerror: b; stop \u{1b}[2J"]);
    }

    #[test]
    fn a_broken_pipe_is_not_an_error() {
        let failure = |kind| Failure::from(io::Error::from(kind));
        assert!(failure(io::ErrorKind::BrokenPipe).lines().is_empty());
        assert_eq!(failure(io::ErrorKind::BrokenPipe).exit_code(), ExitCode::SUCCESS);
        assert_eq!(failure(io::ErrorKind::NotFound).exit_code(), ExitCode::from(1));
    }
}

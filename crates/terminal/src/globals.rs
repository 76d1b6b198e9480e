//! The options that apply to every command.

use std::time::Duration;

use clap::Args;

use crate::credentials::CredentialFlags;
use crate::tls::TlsFlags;
use crate::{Color, Format, Output, Zone, parse_duration};

/// Options that apply to every command.
#[derive(Args, Clone, Debug)]
pub struct Globals {
    /// Comma-separated bootstrap brokers; the port defaults to 7071. Falls back to
    /// TIDELOG_BOOTSTRAP, then the context, then 127.0.0.1:7071
    #[arg(
        short,
        long,
        global = true,
        visible_aliases = ["brokers", "bootstrap-server"],
        value_name = "HOST:PORT",
        value_delimiter = ',',
        help_heading = "Global options"
    )]
    pub bootstrap: Vec<String>,
    /// Named cluster to use (see `context add`). Falls back to TIDELOG_CONTEXT, then the current
    /// context
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub context: Option<String>,
    /// Output format; the default is a table on a terminal and tab-separated values otherwise
    #[arg(short, long, global = true, value_name = "FORMAT", help_heading = "Global options")]
    pub output: Option<Format>,
    /// Request timeout (default 10s). If given, it also sets how long `produce` waits for a
    /// record's acknowledgement (default 2m), and how long `consume` waits for a partition without
    /// a leader (default 1m)
    #[arg(
        long,
        global = true,
        value_name = "DURATION",
        value_parser = parse_duration,
        help_heading = "Global options"
    )]
    pub timeout: Option<Duration>,
    /// Skip confirmation prompts
    #[arg(short, long, global = true, help_heading = "Global options")]
    pub yes: bool,
    /// Disable colored output
    #[arg(long, global = true, help_heading = "Global options")]
    pub no_color: bool,
    /// Print and parse times in the local time zone instead of UTC
    #[arg(long, global = true, help_heading = "Global options")]
    pub local: bool,
    /// The flags for TLS.
    #[command(flatten)]
    pub tls: TlsFlags,
    /// The flags for credentials.
    #[command(flatten)]
    pub credentials: CredentialFlags,
}

/// The default for `--timeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

impl Globals {
    /// Returns the timeout of a single request.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.timeout.unwrap_or(REQUEST_TIMEOUT)
    }

    /// Returns the flags that select the same cluster and user, with a leading space, for suggested
    /// commands.
    #[must_use]
    pub fn cluster_flags(&self) -> String {
        let flags = [
            (!self.bootstrap.is_empty()).then(|| format!(" -b {}", self.bootstrap.join(","))),
            self.context.as_ref().map(|context| format!(" --context {context}")),
            self.tls.options().map(|tls| format!(" {tls}")),
            self.credentials.options().map(|credentials| format!(" {credentials}")),
        ];
        flags.into_iter().flatten().collect()
    }

    /// Returns the writer for results, in the selected format.
    #[must_use]
    pub fn output(&self) -> Output {
        Output::new(self.output, self.color(), self.zone())
    }

    /// Returns the time zone for printing and parsing times.
    #[must_use]
    pub const fn zone(&self) -> Zone {
        if self.local { Zone::Local } else { Zone::Utc }
    }

    /// Returns whether terminal output may be colored.
    #[must_use]
    pub const fn color(&self) -> Color {
        if self.no_color { Color::Never } else { Color::Auto }
    }
}

#[cfg(test)]
impl Globals {
    /// Parses `flags`, which are separated by spaces.
    pub(crate) fn for_tests(flags: &str) -> Self {
        let command = Self::augment_args(clap::Command::new("tidelog").no_binary_name(true));
        let matches = command.get_matches_from(flags.split_whitespace());
        clap::FromArgMatches::from_arg_matches(&matches).unwrap()
    }
}

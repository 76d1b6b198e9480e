//! Sets up the process's logger, whose filter can be changed at run time.

mod closed_replicas;
mod escape;

use std::io::IsTerminal;
use std::sync::Arc;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};

use tracing::Subscriber;
use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt};

pub use tidelog_core::report_panics;

use tidelog_core::config::{LogConfig, LogFormat, LogLevel};
use tidelog_core::{LogFilter, WithTopicNames};

/// The default log levels for noisy libraries. The HTTP/2 library logs every frame. openraft logs
/// every message and warns about each unanswered one, which is thousands of lines a second when a
/// broker with many partitions is down. Its `raft` module logs an error for each call to a replica
/// that is stopping, although the caller handles that error.
const QUIET: &str = "openraft=error,openraft::raft=off,\
    h2=warn,hyper=warn,hyper_util=warn,tonic=warn,tower=warn,sled=warn";

/// The crates that the broker assembles, apart from Raft and storage.
#[rustfmt::skip]
const PARTS: [&str; 15] = [
    "core", "activity", "causes", "keys", "mirrors", "preview", "queues", "registry", "tiering",
    "listener", "amqp", "console", "grpc", "kafka", "sqs",
];

/// While stderr is stalled, this many lines wait. Later ones are dropped, so that the broker keeps serving.
const BUFFERED_LINES_MAX: usize = 10_000;

/// Installs the global logger, which writes to stderr, and calls [`report_panics`]. Returns a handle
/// that changes the log filter, and a guard that writes the last lines when it is dropped.
///
/// # Errors
/// When the process already has a logger.
pub fn install(config: &LogConfig) -> Result<(Arc<dyn LogFilter>, WorkerGuard), String> {
    let filter = parse(config.level.word())?;
    let (filter, handle) = reload::Layer::new(filter);
    let (writer, guard) = NonBlockingBuilder::default()
        .buffered_lines_limit(BUFFERED_LINES_MAX)
        .thread_name("log")
        .finish(std::io::stderr());
    let dropped = writer.error_counter();
    let stderr = move || WithTopicNames(writer.clone());
    let lines: Box<dyn Layer<_> + Send + Sync> = match config.format {
        LogFormat::Text => Box::new(text_layer(std::io::stderr().is_terminal(), stderr)),
        LogFormat::Json => Box::new(fmt::layer().json().flatten_event(true).with_writer(stderr)),
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .with(closed_replicas::ClosedReplicas)
        .try_init()
        .map_err(|err| err.to_string())?;
    report_panics();
    Ok((Arc::new(Handle { filter: handle, dropped }), guard))
}

/// The text format: one line per event, whatever its fields contain.
fn text_layer<S, W>(colors: bool, writer: W) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + 'static,
{
    fmt::layer().fmt_fields(escape::EscapedFields).with_ansi(colors).with_writer(writer)
}

#[derive(Debug)]
struct Handle {
    filter: reload::Handle<EnvFilter, Registry>,
    dropped: ErrorCounter,
}

impl LogFilter for Handle {
    fn set(&self, filter: &str) -> Result<String, String> {
        let next = parse(filter)?;
        let previous =
            self.filter.with_current(ToString::to_string).map_err(|err| err.to_string())?;
        self.filter.reload(next).map_err(|err| err.to_string())?;
        Ok(previous)
    }

    fn dropped_lines(&self) -> usize {
        self.dropped.dropped_lines()
    }
}

/// Parses a log filter: a level, or a list such as `info,tidelog_raft=trace`. The noisy libraries
/// in `QUIET` keep their default levels unless the list names them.
fn parse(filter: &str) -> Result<EnvFilter, String> {
    let named = filter.split(',').any(|part| part.contains('='));
    if !named && LogLevel::from_word(filter).is_none() {
        return Err(format!(
            "log filter {filter:?} is not allowed: expected error, warn, info, debug or trace, or a \
             list such as info,tidelog_raft=trace"
        ));
    }
    // To operators the broker is one component, so apply `tidelog_broker=LEVEL` to its parts too.
    let levels = filter.split(',').filter_map(|part| part.strip_prefix("tidelog_broker="));
    let parts = levels.flat_map(|level| PARTS.map(|part| format!("tidelog_{part}={level},")));
    let parts = String::from_iter(parts);
    // Drop the defaults for modules of a named library, because the most specific directive wins.
    let quiet = Vec::from_iter(QUIET.split(',').filter(|it| !names_parent(filter, it))).join(",");
    EnvFilter::try_new(format!("{quiet},{parts}{filter}"))
        .map_err(|err| format!("log filter {filter:?} is not allowed: {err}"))
}

/// Whether `filter` sets the level of a crate or module that contains the target of `directive`.
fn names_parent(filter: &str, directive: &str) -> bool {
    let mut targets = filter.split(',').filter_map(|part| Some(part.split_once('=')?.0));
    targets.any(|target| directive.strip_prefix(target).is_some_and(|rest| rest.starts_with("::")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_levels_and_lists_only() {
        for filter in ["info", "trace", "info,tidelog_raft=trace", "openraft=debug"] {
            assert!(parse(filter).is_ok(), "{filter}");
        }
        for filter in ["", "loud", "info,x=loud"] {
            assert!(parse(filter).is_err(), "{filter}");
        }
    }

    #[test]
    fn the_level_of_the_broker_applies_to_every_feature_and_listener() {
        let filter = parse("info,tidelog_broker=debug").unwrap().to_string();
        let targets =
            Vec::from_iter(filter.split(',').filter_map(|part| part.strip_suffix("=debug")));
        for layer in ["../features", "../listeners"] {
            let folders = std::fs::read_dir(layer).unwrap().map(|entry| entry.unwrap().path());
            for folder in folders.filter(|path| path.is_dir()) {
                let name = format!("tidelog_{}", folder.file_name().unwrap().display());
                assert!(targets.iter().any(|target| name.starts_with(target)), "{name}");
            }
        }
    }

    #[test]
    fn a_call_to_a_stopping_replica_is_not_logged_as_an_error() {
        let subscriber = tracing_subscriber::registry().with(parse("info").unwrap());
        tracing::subscriber::with_default(subscriber, || {
            assert!(
                !tracing::enabled!(target: "openraft::raft::raft_inner", tracing::Level::ERROR)
            );
            assert!(!tracing::enabled!(target: "openraft::raft", tracing::Level::ERROR));
            assert!(tracing::enabled!(target: "openraft::core::raft_core", tracing::Level::ERROR));
        });
    }

    #[test]
    fn a_filter_that_names_a_library_applies_to_all_of_its_modules() {
        for (filter, is_enabled) in [
            ("openraft=debug", true),
            ("openraft::raft=debug", true),
            ("openraft::core=debug", false),
        ] {
            let subscriber = tracing_subscriber::registry().with(parse(filter).unwrap());
            let enabled = tracing::subscriber::with_default(
                subscriber,
                || tracing::enabled!(target: "openraft::raft::stream_append", tracing::Level::DEBUG),
            );
            assert_eq!(enabled, is_enabled, "{filter}");
        }
    }

    /// openraft logs a line per message and snapshot chunk, which would flood the log.
    #[test]
    fn openraft_stays_quiet_unless_it_is_named() {
        for level in ["info", "debug", "trace"] {
            let filter = parse(level).unwrap().to_string();
            assert!(filter.contains("openraft=error"), "{level}: {filter}");
        }
        let named = parse("info,openraft=debug").unwrap().to_string();
        assert!(named.contains("openraft=debug") && !named.contains("openraft=error"), "{named}");
    }

    #[test]
    fn a_client_id_cannot_forge_a_log_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer = text_layer(false, Arc::new(file.reopen().unwrap()));
        let client = "a\nERROR forged\u{1b}[2J";
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            let _span = tracing::info_span!("request", %client).entered();
            tracing::info!(%client, "member {client} joined");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(log.matches(r"a\nERROR forged").count(), 3, "{log}");
        assert!(!log.trim_end().contains(char::is_control), "{log:?}");
    }
}

//! A tracing subscriber that copies log events, such as Raft role changes, into the trace.
//!
//! The simulation opens a span per host per step, about 200,000 in a run. A general-purpose
//! subscriber would store and format them all, so this one represents a span by its host's index.

use std::fmt::{self, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::trace::{Detail, Trace};

/// The target under which the simulated network logs.
const NETWORK: &str = "turmoil";

/// Installs the subscriber, which writes all further log events to `trace`.
pub(crate) fn write_to(trace: &Trace) {
    let logs = Logs { trace: trace.clone(), hosts: Mutex::default() };
    tracing::subscriber::set_global_default(logs).expect("a process runs one seed");
}

struct Logs {
    trace: Trace,
    hosts: Mutex<Hosts>,
}

#[derive(Default)]
struct Hosts {
    names: Vec<String>,
    /// The index of the host named by the latest span, which is the running host.
    named: usize,
    is_running: bool,
}

impl Logs {
    fn hosts(&self) -> MutexGuard<'_, Hosts> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Traces a message that the network drops or holds. Sent and delivered messages are traced by
    /// the connections. The line has no timestamp of its own, because the network cannot be queried
    /// during this callback: see the next line of the trace.
    fn of_network(&self, event: &Event<'_>) {
        let mut is_kept_back = false;
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            is_kept_back |=
                field.name() == "message" && matches!(&*format!("{value:?}"), "Drop" | "Hold");
        });
        if is_kept_back {
            self.trace.operation(format_args!("net{}", fields(event)));
        }
    }
}

impl Subscriber for Logs {
    fn enabled(&self, what: &Metadata<'_>) -> bool {
        match what.target() {
            target if what.is_span() => target.starts_with(NETWORK),
            NETWORK => self.trace.detail() == Detail::Operations,
            target if target.starts_with("tidelog_") => *what.level() <= Level::INFO,
            _ => *what.level() <= Level::WARN,
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match self.trace.detail() {
            Detail::Operations => LevelFilter::TRACE,
            Detail::Events => LevelFilter::INFO,
        })
    }

    fn event(&self, event: &Event<'_>) {
        let (level, target) = (event.metadata().level(), event.metadata().target());
        if target == NETWORK {
            return self.of_network(event);
        }
        let said = fields(event);
        let hosts = self.hosts();
        let host = if hosts.is_running { &hosts.names[hosts.named] } else { "" };
        self.trace.line(format_args!("log {level} node{{name={host:?}}}: {target}:{said}"));
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut hosts = self.hosts();
        span.record(&mut *hosts);
        Id::from_u64(hosts.named as u64 + 1)
    }

    fn enter(&self, _: &Id) {
        self.hosts().is_running = true;
    }

    fn exit(&self, _: &Id) {
        self.hosts().is_running = false;
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}
}

impl Visit for Hosts {
    fn record_str(&mut self, _: &Field, name: &str) {
        self.named = self.names.iter().position(|known| known == name).unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        });
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

/// Formats an event's message and fields, each preceded by a space. Omits packet contents.
fn fields(event: &Event<'_>) -> String {
    let mut text = String::new();
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
        let written = match field.name() {
            "message" => write!(text, " {value:?}"),
            "protocol" => Ok(()),
            name => write!(text, " {name}={value:?}"),
        };
        written.expect("a string takes any text");
    });
    text
}

//! What hosts and the network log, on its way into the trace: role changes above all.
//!
//! The simulation opens a span for each host in each step, some 200,000 in a run, which a general subscriber would store
//! and format. Here a span is no more than the number of its host.

use std::fmt::{self, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::trace::{Detail, Trace};

/// The target under which the simulated network logs.
const NETWORK: &str = "turmoil";

/// Writes what is logged from now on into `trace`.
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
    /// Which of them was named last: it is the one that runs.
    named: usize,
    is_running: bool,
}

impl Logs {
    fn hosts(&self) -> MutexGuard<'_, Hosts> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells of a message that the network drops or holds. What is sent and delivered the connections tell, in the line
    /// that follows; also when, for the network is busy and cannot be asked.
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

/// The message and the fields of an event, each behind a space; without the bytes of a packet.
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

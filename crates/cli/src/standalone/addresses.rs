//! What `tidelog standalone` prints once it is ready.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Serialize;
use tidelog_broker::Config;
use tidelog_broker::config::TlsMode;
use tidelog_terminal::{Failure, Format, Globals, Output, Page};
use tidelog_text::{Endpoint, HostPort};

/// Each listener's advertised address, in the form that its clients take.
#[derive(Debug, Serialize)]
pub(super) struct Addresses {
    pub(super) client: String,
    kafka: String,
    amqp: String,
    sqs: String,
    registry: String,
    console: String,
    http: String,
    data_dir: PathBuf,
}

impl Addresses {
    /// `advertised` has the address of every listener, by its name.
    pub(super) fn new(settings: &Config, advertised: &BTreeMap<&str, HostPort>) -> Self {
        let address = |listener: Endpoint| advertised[listener.as_str()].to_string();
        let url = |scheme: &str, listener: Endpoint, mode: TlsMode| {
            let secure = if mode == TlsMode::Require { "s" } else { "" };
            format!("{scheme}{secure}://{}", address(listener))
        };
        Self {
            client: address(Endpoint::Client),
            kafka: address(Endpoint::Kafka),
            amqp: url("amqp", Endpoint::Amqp, settings.amqp.tls.mode),
            sqs: url("http", Endpoint::Sqs, settings.sqs.tls.mode),
            registry: url("http", Endpoint::Registry, settings.registry.tls.mode),
            console: url("http", Endpoint::Console, settings.console.tls.mode),
            http: url("http", Endpoint::Http, settings.tls.http.mode),
            data_dir: settings.data_dir.clone(),
        }
    }

    /// Prints one line of JSON, unless `-o` asks for another format.
    pub(super) fn print(&self, globals: &Globals) -> Result<(), Failure> {
        let format = globals.output.unwrap_or(Format::Jsonl);
        let output = Output::new(Some(format), globals.color(), globals.zone());
        Ok(output.item("standalone", self, |_| self.page())?)
    }

    fn page(&self) -> Page {
        Page::new().properties([
            ("client", self.client.clone()),
            ("kafka", self.kafka.clone()),
            ("amqp", self.amqp.clone()),
            ("sqs", self.sqs.clone()),
            ("registry", self.registry.clone()),
            ("console", self.console.clone()),
            ("http", self.http.clone()),
            ("data", self.data_dir.display().to_string()),
        ])
    }
}

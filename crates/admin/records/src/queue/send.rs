//! `tidelog queue send`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use tidelog_client::Client;
use tidelog_client::queue::{Message, Queue};
use tidelog_terminal::record::Input;
use tidelog_terminal::{Failure, Globals, parse_duration, plural, warn};

use super::Target;
use super::change::report;
use crate::produce::{Encoding, LineFormat, header, read_stdin};

/// Arguments of `queue send`.
#[derive(Args, Debug)]
#[command(
    after_help = "`tidelog produce` to the queue's topic also adds records to the queue. It reads more input formats, and is faster."
)]
pub struct SendArgs {
    #[command(flatten)]
    target: Target,
    /// The records' values [default: the lines of stdin]
    values: Vec<OsString>,
    /// Key for every record
    #[arg(short, long)]
    key: Option<OsString>,
    /// Header for every record; repeatable
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    headers: Vec<OsString>,
    /// Deliver the records after this delay, at most 30d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    delay: Option<Duration>,
    /// Dead-letter a record that no worker has taken this long after it was due
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Priority of every record, if the queue has priorities [default: 0, the lowest]
    #[arg(long, value_name = "N")]
    priority: Option<u8>,
    /// Message id of the one value, by which the queue recognizes a repeated send
    #[arg(long)]
    id: Option<String>,
}

pub(super) async fn run(globals: &Globals, client: &Client, args: SendArgs) -> Result<(), Failure> {
    if args.id.is_some() && args.values.len() != 1 {
        return Err(Failure::usage("--id needs exactly one value as an argument"));
    }
    let headers = args.headers.iter().map(|text| header(text.clone().into_vec()));
    let headers: Vec<_> = headers.collect::<Result<_, _>>().map_err(Failure::usage)?;
    let message = |value: Bytes| args.message(value, &headers);
    // Describe the queue before reading stdin, so that a mistyped name does not consume any input.
    let queue = args.target.open(client);
    let settings = queue.describe().await?.summary.settings;
    if args.id.is_some() && settings.dedup_window.is_none() {
        warn(
            globals.color(),
            &format!(
                "queue {} has no deduplication window, so it accepts repeated ids",
                queue.name()
            ),
        );
    }
    if args.priority.is_some() && settings.priority_max == 0 {
        let text = format!("queue {} has no priorities, so it ignores --priority", queue.name());
        warn(globals.color(), &text);
    }
    let mut sent = 0;
    if args.values.is_empty() {
        let mut chunks = read_stdin(LineFormat::Value(Input::default()), Encoding::Text)?;
        while let Some(chunk) = chunks.recv().await {
            let values =
                chunk.records.into_iter().map(|it| it.input.content.value.unwrap_or_default());
            send(globals, &queue, values.map(message).collect(), &mut sent).await?;
            chunk.error.map_or(Ok(()), Err)?;
        }
    } else {
        let values = args.values.iter().map(|value| value.clone().into_vec().into());
        send(globals, &queue, values.map(message).collect(), &mut sent).await?;
    }
    let sentence = format!("sent {} to queue {}", plural(sent, "record"), queue.name());
    report(globals, "queue.send", &queue, Some(sent), sentence)
}

/// Sends the messages, and adds the successful ones to `sent`.
async fn send(
    globals: &Globals,
    queue: &Queue,
    messages: Vec<Message>,
    sent: &mut u64,
) -> Result<(), Failure> {
    let results = queue.send_all(messages).await;
    let failed =
        (*sent + 1..).zip(&results).find_map(|(number, it)| Some((number, it.clone().err()?)));
    *sent += results.iter().flatten().count() as u64;
    let Some((number, error)) = failed else { return Ok(()) };
    warn(
        globals.color(),
        &format!(
            "record {number} is the first that failed; the queue accepted {}",
            plural(*sent, "record")
        ),
    );
    Err(error.into())
}

impl SendArgs {
    fn message(&self, value: Bytes, headers: &[(String, Option<Bytes>)]) -> Message {
        let mut message = Message::new(value);
        for (name, value) in headers {
            message = message.header(name, value.clone().unwrap_or_default());
        }
        if let Some(key) = &self.key {
            message = message.key(key.clone().into_vec());
        }
        if let Some(delay) = self.delay {
            message = message.delay(delay);
        }
        if let Some(ttl) = self.ttl {
            message = message.ttl(ttl);
        }
        if let Some(priority) = self.priority {
            message = message.priority(priority);
        }
        if let Some(id) = &self.id {
            message = message.id(id);
        }
        message
    }
}

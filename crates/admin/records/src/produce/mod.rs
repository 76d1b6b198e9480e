//! `tidelog produce`: produces records from stdin.

mod args;
mod line_format;
mod records;
mod schemas;
mod sender;
mod stdin;
mod tally;

use std::process::ExitCode;

use tidelog_terminal::connection::{connect_streaming, limits};
use tidelog_terminal::{Failure, Globals, Interrupt};

pub use args::ProduceArgs;
pub(crate) use args::header;
pub(crate) use line_format::{Encoding, LineFormat};
use sender::RecordSender;
pub(crate) use stdin::read as read_stdin;

/// The minimum size of the producer's buffer for unacknowledged records. A topic with a larger
/// `max.message.bytes` gets a larger buffer, so that any valid record fits.
const BUFFER_BYTES_MIN: usize = 32 << 20;

/// Produces the records on stdin and prints their partitions and offsets.
pub async fn run(globals: &Globals, args: &ProduceArgs) -> Result<ExitCode, Failure> {
    let line_format = args.line_format().map_err(Failure::usage)?;
    let output = globals.output();
    let client = connect_streaming(globals, "").await?;
    // Describe the topic before reading stdin, so that a mistyped name does not consume any input.
    let limits = limits(&client, &args.topic).await?;
    let encoders = schemas::Encoders::fetch(&client, &args.topic, &args.schemas).await?;
    let mut builder = client.producer().compression(args.compression.into());
    if let Some(bytes) = limits.message_bytes {
        builder = builder.record_bytes_max(bytes).buffer_bytes(bytes.max(BUFFER_BYTES_MIN));
    }
    if let Some(within) = globals.timeout {
        builder = builder.delivery_timeout(within).buffer_timeout(within);
    }
    let producer = builder.build().await?;
    let mut interrupt = Interrupt::listen()?;
    let mut sender =
        RecordSender::new(producer, args.topic.clone(), limits.partitions, output, encoders);
    match (line_format, args.tombstone) {
        (LineFormat::Value(input), true) => sender.tombstone(input).await,
        (line_format, _) => {
            sender.send_all(stdin::read(line_format, args.encoding())?, &mut interrupt).await?
        }
    }
    sender.finish(&mut interrupt).await
}

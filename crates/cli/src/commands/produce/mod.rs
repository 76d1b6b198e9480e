//! `tidelog produce`: produces records from stdin.

mod args;
mod records;
mod sending;
mod shape;
mod stdin;
mod tally;

use std::process::ExitCode;

pub(crate) use args::ProduceArgs;
pub(crate) use sending::{failure, to_record};

use sending::Sending;
use shape::Shape;

use crate::connection::{connect, limits};
use crate::terminal::{Failure, Globals, Interrupt, block_on};

/// The size of the buffer for unacknowledged records. It is raised if one record may be larger.
const BUFFER_BYTES_MIN: usize = 32 << 20;

/// Produces the records on stdin and prints their partitions and offsets.
pub(crate) fn run(globals: &Globals, args: ProduceArgs) -> Result<ExitCode, Failure> {
    let shape = args.shape().map_err(Failure::usage)?;
    block_on(produce(globals, &args, shape))
}

async fn produce(globals: &Globals, args: &ProduceArgs, shape: Shape) -> Result<ExitCode, Failure> {
    let output = globals.output();
    let client = connect(globals).await?;
    // Describe the topic before reading stdin, so that a mistyped name does not consume any input.
    let limits = limits(&client, &args.topic).await?;
    let mut builder = client.producer().compression(args.compression.into());
    if let Some(bytes) = limits.message_bytes {
        builder = builder.record_bytes_max(bytes).buffer_bytes(bytes.max(BUFFER_BYTES_MIN));
    }
    if let Some(within) = globals.timeout {
        builder = builder.delivery_timeout(within).buffer_timeout(within);
    }
    let producer = builder.build().await?;
    let mut interrupt = Interrupt::listen()?;
    let mut sending = Sending::new(producer, args.topic.clone(), limits.partitions, output);
    match (shape, args.tombstone) {
        (Shape::Value(input), true) => sending.tombstone(input).await?,
        (shape, _) => {
            sending.take_all(stdin::read(shape, args.encoding())?, &mut interrupt).await?
        }
    }
    sending.finish().await
}

//! Copies records from a reader to stdout.

use std::future::poll_fn;
use std::pin::pin;
use std::process::ExitCode;
use std::task::Poll;

use tidelog_terminal::record::bounded::BoundedReader;
use tidelog_terminal::record::conversion::consumed;
use tidelog_terminal::{Failure, Interrupt, Outcomes};

use super::sink::Sink;

/// Prints records until the reader ends, `number` records are printed, or a signal arrives. If
/// reading a partition fails, this stops immediately. With `to_end`, it first finishes reading the
/// other partitions.
///
/// To batch its writes, this flushes `sink` only when it has to wait for more records, and at the
/// end.
pub(crate) async fn print_records(
    mut reader: BoundedReader,
    mut sink: Sink,
    number: Option<u64>,
    to_end: bool,
    interrupt: &mut Interrupt,
) -> Result<ExitCode, Failure> {
    let mut outcomes = Outcomes::default();
    let mut left = number.unwrap_or(u64::MAX);
    while left > 0 {
        if interrupt.is_requested() {
            if to_end {
                outcomes.fail(Failure::new("interrupted before reaching --until"));
            }
            break;
        }
        let received = {
            let mut receive = pin!(reader.recv());
            match poll_fn(|context| Poll::Ready(receive.as_mut().poll(context))).await {
                Poll::Ready(received) => received,
                Poll::Pending => {
                    sink.flush()?;
                    let Some(received) = interrupt.race(receive).await else { continue };
                    received
                }
            }
        };
        match received {
            Ok(Some(record)) => {
                sink.print(consumed(record)).await?;
                outcomes.succeed();
                left -= 1;
            }
            Ok(None) => break,
            Err(error) => {
                outcomes.fail(error.into());
                if !to_end {
                    break;
                }
            }
        }
    }
    sink.flush()?;
    outcomes.finish()
}

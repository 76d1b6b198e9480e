//! Reads stdin on a dedicated thread, because the reads block.

use std::io::{self, Read};
use std::thread;

use tidelog_terminal::Failure;
use tokio::sync::mpsc::{self, Receiver, Sender};

use super::line_format::{Encoding, LineFormat};
use super::records::{Numbered, Records};

/// The maximum number of records that the stdin thread passes to the producer at once. Larger
/// chunks use more memory, and smaller ones wake the producer more often.
const CHUNK_RECORDS_MAX: usize = 1024;
const CHUNK_BYTES_MAX: usize = 256 * 1024;
/// The number of chunks that may be queued for the producer.
const CHUNKS_QUEUED_MAX: usize = 4;

/// A chunk of parsed records, optionally followed by the error that stopped the reading.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) records: Vec<Numbered>,
    pub(crate) error: Option<Failure>,
}

/// Starts the reader thread. The channel closes after the last line or the first invalid one.
pub(crate) fn read(
    line_format: LineFormat,
    encoding: Encoding,
) -> Result<Receiver<Chunk>, Failure> {
    let (chunks, receiver) = mpsc::channel(CHUNKS_QUEUED_MAX);
    let work = move || pump(io::stdin().lock(), &line_format, encoding, &chunks);
    let thread = thread::Builder::new().name("stdin".into()).spawn(work);
    thread.map_err(|error| Failure::because("cannot start the stdin thread", &error))?;
    Ok(receiver)
}

fn pump(input: impl Read, line_format: &LineFormat, encoding: Encoding, chunks: &Sender<Chunk>) {
    let sent =
        Records::new(input, line_format, encoding).and_then(|records| read_chunks(records, chunks));
    if let Err(failure) = sent {
        // Pass the error to the producer task. If the channel is closed, drop the error: the
        // command has already failed or been interrupted.
        let _ = chunks.blocking_send(Chunk { records: Vec::new(), error: Some(failure) });
    }
}

fn read_chunks(mut input: Records<'_>, chunks: &Sender<Chunk>) -> Result<(), Failure> {
    loop {
        let mut records = Vec::new();
        let more = fill(&mut input, &mut records);
        // Stop reading stdin if the producer task has closed the channel, which it does after
        // failing to produce a record.
        let gone =
            !records.is_empty() && chunks.blocking_send(Chunk { records, error: None }).is_err();
        if gone || !more? {
            return Ok(());
        }
    }
}

/// Reads one chunk of records from stdin: waits for one line, then takes the lines that are already
/// buffered until the chunk is full. Returns `false` at the end of the input.
fn fill(input: &mut Records<'_>, records: &mut Vec<Numbered>) -> Result<bool, Failure> {
    let mut bytes = 0;
    while let Some(line_bytes) = input.read(records)? {
        bytes += line_bytes;
        let full = records.len() >= CHUNK_RECORDS_MAX || bytes >= CHUNK_BYTES_MAX;
        // If no complete line is buffered, the next read may block. End the chunk here, so that the
        // records read so far are produced without waiting.
        if full || !input.has_line() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_terminal::record::Input;

    fn all(input: &[u8], line_format: &LineFormat) -> (Vec<u64>, Option<String>) {
        let (chunks, mut receiver) = mpsc::channel(1024);
        pump(input, line_format, Encoding::Text, &chunks);
        drop(chunks);
        let mut lines = Vec::new();
        let mut error = None;
        while let Some(chunk) = receiver.blocking_recv() {
            assert!(error.is_none() && chunk.records.len() <= CHUNK_RECORDS_MAX);
            lines.extend(chunk.records.iter().map(|record| record.line));
            error = chunk.error.map(|failure| failure.to_string());
        }
        (lines, error)
    }

    #[test]
    fn every_line_comes_in_order() {
        let input = "x\n".repeat(3 * CHUNK_RECORDS_MAX + 1);
        let (lines, error) = all(input.as_bytes(), &LineFormat::Value(Input::default()));
        assert!(lines.iter().copied().eq(1..=3 * CHUNK_RECORDS_MAX as u64 + 1));
        assert_eq!(error, None);
    }

    #[test]
    fn reading_stops_at_the_first_invalid_line() {
        let json = LineFormat::Json { partition: None, repartition: false };
        let (lines, error) = all(b"{\"value\":\"a\"}\n{}\n{\"value\":\"c\"}\n", &json);
        assert_eq!(lines, [1]);
        assert!(error.unwrap().starts_with("line 2: missing field `value`"));
    }
}

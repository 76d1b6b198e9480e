//! Writes records to stdout.

use std::io::{self, BufWriter, IsTerminal, Stdout, Write};

use tidelog_client::Client;
use tidelog_terminal::record::{Consumed, Template};
use tidelog_terminal::{Globals, Zone, record};
use tidelog_text::escape_controls;

use super::args::RecordFormat;
use super::decoder::Decoder;

const BUFFER_BYTES: usize = 64 * 1024;

/// Writes records in the selected format.
///
/// Output is buffered, so the caller must call [`Sink::flush`] before it waits for more records.
#[derive(Debug)]
pub(crate) struct Sink<W: Write = Stdout> {
    out: BufWriter<W>,
    encoding: Encoding,
    zone: Zone,
    decoder: Option<Decoder>,
    /// Whether control characters in keys and values are shown as escapes.
    escapes: bool,
}

#[derive(Debug)]
enum Encoding {
    /// The record's value and a line feed. Both a tombstone and an empty value print as an empty
    /// line; only `--json` or a template can tell them apart.
    Value,
    Json,
    Template(Template),
}

impl Sink {
    pub(crate) fn stdout(globals: &Globals, client: &Client, record_format: &RecordFormat) -> Self {
        let mut sink =
            Self::new(io::stdout(), record_format, globals.output().is_json(), globals.zone());
        // `produce --json` must be able to restore the records from the JSON format.
        if !record_format.raw && !matches!(sink.encoding, Encoding::Json) {
            sink.decoder = Some(Decoder::new(client.schemas(), record_format.any_subject));
        }
        sink
    }

    /// Uses `template` unless the user has chosen a format. On a terminal, a record then cannot add
    /// rows or columns, or move the cursor.
    pub(crate) fn or_template(mut self, template: &str) -> Self {
        if matches!(self.encoding, Encoding::Value) {
            self.encoding =
                Encoding::Template(template.parse().expect("the built-in template is valid"));
            self.escapes = io::stdout().is_terminal();
        }
        self
    }

    /// Decodes and writes one record.
    pub(crate) async fn print(&mut self, mut record: Consumed) -> io::Result<()> {
        if let Some(decoder) = &mut self.decoder {
            decoder.decode(&mut record).await;
        }
        if self.escapes {
            for bytes in [&mut record.content.key, &mut record.content.value].into_iter().flatten()
            {
                *bytes = escape_controls(&String::from_utf8_lossy(bytes)).into_owned().into();
            }
        }
        self.write(&record)
    }
}

impl<W: Write> Sink<W> {
    /// Creates a sink that writes to `out`. It uses the `--format` template if there is one.
    /// Otherwise it writes JSON if `--json` is set or `json` is true. The caller sets `json` when
    /// `-o` selects a JSON format.
    fn new(out: W, record_format: &RecordFormat, json: bool, zone: Zone) -> Self {
        let encoding = match &record_format.format {
            Some(template) => Encoding::Template(template.clone()),
            None if record_format.json || json => Encoding::Json,
            None => Encoding::Value,
        };
        Self {
            out: BufWriter::with_capacity(BUFFER_BYTES, out),
            encoding,
            zone,
            decoder: None,
            escapes: false,
        }
    }

    fn write(&mut self, record: &Consumed) -> io::Result<()> {
        match &self.encoding {
            Encoding::Value => {
                self.out.write_all(record.content.value.as_deref().unwrap_or_default())?;
                self.out.write_all(b"\n")
            }
            Encoding::Json => record::write(&mut self.out, record, self.zone),
            Encoding::Template(template) => template.write(&mut self.out, record, self.zone),
        }
    }

    /// Flushes the buffered output.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{Offset, PartitionId, Timestamp, TopicName};

    use super::*;
    use tidelog_terminal::record::Content;

    fn written(record_format: &RecordFormat, json: bool, value: Option<&'static [u8]>) -> Vec<u8> {
        let mut out = Vec::new();
        let mut sink = Sink::new(&mut out, record_format, json, Zone::Utc);
        let record = Consumed {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId(0),
            offset: Offset(1),
            timestamp: Timestamp(0),
            content: Content { value: value.map(Into::into), ..Content::default() },
        };
        sink.write(&record).unwrap();
        sink.flush().unwrap();
        drop(sink);
        out
    }

    #[test]
    fn a_value_is_printed_unchanged_on_one_line() {
        let raw = RecordFormat { format: None, json: false, raw: false, any_subject: false };
        assert_eq!(written(&raw, false, Some(b"\xff\r")), b"\xff\r\n");
        assert_eq!(written(&raw, false, None), b"\n");
        assert!(written(&raw, true, None).starts_with(b"{\"topic\":\"orders\""));
        let template = RecordFormat { format: Some("%o".parse().unwrap()), ..raw };
        assert_eq!(written(&template, false, None), b"1");
    }
}

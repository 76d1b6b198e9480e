//! Turns the lines of the input into records.

use std::io::{self, BufReader, Read};

use tidelog_terminal::Failure;
use tidelog_terminal::record::{Input, LINE_BYTES_MAX, Splitter, read_line};
use tidelog_text::TextReader;

use super::line_format::{Encoding, LineFormat};

const BUFFER_BYTES: usize = 64 * 1024;
const BOM: &[u8] = "\u{feff}".as_bytes();

/// A record and the line on which it starts, counted from 1.
#[derive(Debug)]
pub(crate) struct Numbered {
    pub(super) line: u64,
    pub(crate) input: Input,
}

/// Reads records line by line.
pub(super) struct Records<'a> {
    input: BufReader<Box<dyn Read + 'a>>,
    line_format: &'a LineFormat,
    encoding: Encoding,
    splitter: Splitter,
    /// The number of the last line that was read.
    line: u64,
}

impl<'a> Records<'a> {
    /// Creates a reader of the records in `input`. For text input, this blocks until the first
    /// bytes arrive, because it needs them to detect the encoding.
    pub(super) fn new(
        input: impl Read + 'a,
        line_format: &'a LineFormat,
        encoding: Encoding,
    ) -> Result<Self, Failure> {
        let input: Box<dyn Read> = match encoding {
            Encoding::Text => {
                Box::new(TextReader::new(input).map_err(|error| unreadable(1, &error))?)
            }
            Encoding::Raw => Box::new(input),
        };
        let input = BufReader::with_capacity(BUFFER_BYTES, input);
        Ok(Self { input, line_format, encoding, splitter: Splitter::default(), line: 0 })
    }

    /// Reads one line, and appends to `records` each record that the line completes (a JSON record
    /// can span lines). Returns the length of the line, or `None` at the end of the input.
    pub(super) fn read(&mut self, records: &mut Vec<Numbered>) -> Result<Option<usize>, Failure> {
        let Some(line) = self.next_line()? else {
            if let Some(unfinished) = self.splitter.finish() {
                records.push(self.record(unfinished.line, unfinished.json)?);
            }
            return Ok(None);
        };
        let bytes = line.len();
        if matches!(self.line_format, LineFormat::Json { .. }) {
            for document in self.splitter.push(self.line, &line) {
                records.push(self.record(document.line, document.json)?);
            }
        } else if !self.line_format.skips(&line) {
            records.push(self.record(self.line, line)?);
        }
        Ok(Some(bytes))
    }

    /// Whether the next [`Records::read`] returns without waiting for input.
    pub(super) fn has_line(&self) -> bool {
        self.input.buffer().contains(&b'\n')
    }

    fn next_line(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        self.line += 1;
        let line = read_line(&mut self.input, LINE_BYTES_MAX);
        let Some(mut line) = line.map_err(|error| unreadable(self.line, &error))? else {
            return Ok(None);
        };
        let has_line_feed = line.pop_if(|byte| *byte == b'\n').is_some();
        if self.encoding == Encoding::Raw {
            return Ok(Some(line));
        }
        line.pop_if(|byte| *byte == b'\r');
        // If several files were concatenated, each may start with a byte order mark (BOM), so check
        // every line for one.
        if line.starts_with(BOM) {
            line.drain(..BOM.len());
        }
        let is_whole_input = self.line == 1 && !has_line_feed;
        if is_whole_input
            && !matches!(self.line_format, LineFormat::Json { .. })
            && has_cr_line_ends(&line)
        {
            return Err(Failure::new("the input has CR line endings, and would become one record")
                .next_step(
                    "convert it with `tr '\\r' '\\n'`, or pass --raw to keep the exact bytes",
                ));
        }
        Ok(Some(line))
    }

    fn record(&self, line: u64, text: Vec<u8>) -> Result<Numbered, Failure> {
        let input = self
            .line_format
            .read(text)
            .map_err(|cause| Failure::new(format!("line {line}: {cause}")))?;
        Ok(Numbered { line, input })
    }
}

/// Whether `bytes` contain a carriage return and look like text rather than binary data.
fn has_cr_line_ends(bytes: &[u8]) -> bool {
    let is_text = |text: &str| !text.contains(|c: char| c.is_control() && !c.is_whitespace());
    bytes.contains(&b'\r') && std::str::from_utf8(bytes).is_ok_and(is_text)
}

fn unreadable(line: u64, error: &io::Error) -> Failure {
    let failure = Failure::new(format!("line {line}: {error}"));
    match error.kind() {
        io::ErrorKind::InvalidData => failure.next_step("if the input is binary, pass --raw"),
        _ => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each record as `line key=value`.
    fn read(
        input: &[u8],
        line_format: &LineFormat,
        encoding: Encoding,
    ) -> Result<Vec<String>, String> {
        let mut reader =
            Records::new(input, line_format, encoding).map_err(|error| error.to_string())?;
        let mut records = Vec::new();
        while reader.read(&mut records).map_err(|error| error.to_string())?.is_some() {}
        let show = |Numbered { line, input }| {
            let Input { content, .. } = input;
            let (key, value) = (content.key.unwrap_or_default(), content.value.unwrap_or_default());
            format!("{line} {}={}", key.escape_ascii(), value.escape_ascii())
        };
        Ok(records.into_iter().map(show).collect())
    }

    const JSON: LineFormat = LineFormat::Json { partition: None, repartition: false };

    #[test]
    fn every_way_to_save_a_file_gives_the_same_records() {
        let keyed = LineFormat::Keyed(Input::default(), b":".to_vec());
        let json = "{\"key\":\"a\",\"value\":\"1\"}\n\n{\n\"key\":\"b\",\n\"value\":\"2\"\n}\n";
        for (line_format, clean, expected) in [
            (LineFormat::Value(Input::default()), "ab\n\ncd\n", &["1 =ab", "2 =", "3 =cd"][..]),
            (keyed, "a:1\n \nb:2\n\n", &["1 a=1", "3 b=2"]),
            (JSON, json, &["1 a=1", "3 b=2"]),
        ] {
            let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
            let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for input in [clean.as_bytes(), clean.trim_end().as_bytes(), windows.as_bytes(), &utf16]
            {
                assert_eq!(read(input, &line_format, Encoding::Text).unwrap(), expected);
            }
        }
    }

    #[test]
    fn raw_input_keeps_every_byte() {
        let (input, line_format) =
            ("\u{feff}a\r\n\u{feff}b\r".as_bytes(), LineFormat::Value(Input::default()));
        let raw = [r"1 =\xef\xbb\xbfa\r", r"2 =\xef\xbb\xbfb\r"];
        assert_eq!(read(input, &line_format, Encoding::Raw).unwrap(), raw);
        assert_eq!(read(input, &line_format, Encoding::Text).unwrap(), ["1 =a", "2 =b"]);
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        let error = |input: &[u8], line_format: &LineFormat| {
            read(input, line_format, Encoding::Text).unwrap_err()
        };
        let plain = LineFormat::Value(Input::default());
        assert!(error(b"a\rb\r", &plain).contains("CR line endings"));
        assert!(
            error(b"\xff\xfea\0\n\0b", &plain).starts_with("line 2: the text is invalid UTF-16")
        );
        assert!(error(b"\n{\n\"value\":", &JSON).starts_with("line 2: EOF while parsing"));
        assert!(error(b"[{\"value\":1},\n", &JSON).starts_with("line 1: EOF while parsing a list"));
    }
}

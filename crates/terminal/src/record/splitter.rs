//! Finds the JSON records in a stream: one per line, pretty-printed, or in one array.
//!
//! The splitter finds the end of a record by counting brackets, and leaves validation to the JSON
//! parser. When it sees malformed input, it passes the record to the parser immediately. The error
//! then names the right line, and an interactive user sees it at once.

use super::LINE_BYTES_MAX;

/// The text of one record, and the line on which it starts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Document {
    pub line: u64,
    pub json: Vec<u8>,
}

/// Splits lines into [`Document`]s.
#[derive(Debug, Default)]
pub struct Splitter {
    /// The record that has started but not ended. It is empty exactly when `depth` is 0.
    open: Document,
    depth: usize,
    strings: Strings,
    /// The last byte of the unfinished record, ignoring whitespace.
    last: u8,
    /// The line number of the `[` that opened an array of records, or `None` if no such array is
    /// open.
    array: Option<u64>,
}

impl Splitter {
    /// Processes the next line of input, without its line feed, and returns the JSON records that
    /// the line completes. `number` is its line number.
    pub fn push(&mut self, number: u64, line: &[u8]) -> Vec<Document> {
        let mut documents = Vec::new();
        for (at, &byte) in line.iter().enumerate() {
            if self.depth == 0 && self.skips(number, byte) {
                continue;
            }
            if !self.take(number, byte) {
                self.open.json.extend_from_slice(&line[at + 1..]);
                documents.push(self.close());
                return documents;
            }
            if self.depth == 0 {
                documents.push(self.close());
            }
        }
        if self.strings.inside || self.open.json.len() > LINE_BYTES_MAX {
            documents.push(self.close());
        } else if self.depth > 0 {
            self.open.json.push(b'\n');
        }
        documents
    }

    /// Returns the unfinished record or array at the end of the input, for the parser to reject.
    pub fn finish(&mut self) -> Option<Document> {
        if self.depth > 0 {
            self.open.json.pop();
            return Some(self.close());
        }
        self.array.take().map(|line| Document { line, json: b"[".to_vec() })
    }

    /// Returns whether `byte` is a separator between records: whitespace, or a bracket or comma of
    /// the enclosing array. `number` is the current line number.
    fn skips(&mut self, number: u64, byte: u8) -> bool {
        match (byte, self.array) {
            (b'[', None) => self.array = Some(number),
            (b']', Some(_)) => self.array = None,
            (b',', Some(_)) => {}
            _ => return byte.is_ascii_whitespace(),
        }
        true
    }

    /// Adds `byte`, from line `number`, to the unfinished record. Returns `false` if that byte
    /// makes the record invalid JSON.
    fn take(&mut self, number: u64, byte: u8) -> bool {
        let starts = self.depth == 0;
        if starts {
            self.open.line = number;
        }
        self.open.json.push(byte);
        let valid = match byte {
            _ if self.strings.contain(byte) => !starts,
            b'{' if starts || matches!(self.last, b':' | b'[' | b',') => {
                self.depth += 1;
                true
            }
            // A nested object can only follow `:`, `[` or `,`. This brace must therefore start the
            // next record, which means that the current record lacks its closing brace.
            b'{' => false,
            _ if starts => false,
            b'[' => {
                self.depth += 1;
                true
            }
            b'}' | b']' => {
                self.depth -= 1;
                true
            }
            _ => true,
        };
        if !byte.is_ascii_whitespace() {
            self.last = byte;
        }
        valid
    }

    fn close(&mut self) -> Document {
        (self.depth, self.strings) = (0, Strings::default());
        std::mem::take(&mut self.open)
    }
}

/// Tracks which bytes of a JSON text belong to strings.
#[derive(Debug, Default)]
pub(super) struct Strings {
    inside: bool,
    escaped: bool,
}

impl Strings {
    /// Takes the next byte, and returns whether it is part of a string or one of its quotes.
    pub(super) fn contain(&mut self, byte: u8) -> bool {
        let was_inside = self.inside;
        self.inside ^= byte == b'"' && !self.escaped;
        self.escaped = was_inside && byte == b'\\' && !self.escaped;
        was_inside || self.inside
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[(u64, &str)]) {
        let mut splitter = Splitter::default();
        let lines = (1..).zip(text.lines());
        let mut found: Vec<_> =
            lines.flat_map(|(n, line)| splitter.push(n, line.as_bytes())).collect();
        found.extend(splitter.finish());
        let document = |(line, json): &(u64, &str)| Document { line: *line, json: (*json).into() };
        assert_eq!(found, expected.iter().map(document).collect::<Vec<_>>());
    }

    #[test]
    fn records_may_span_lines_share_a_line_or_be_in_an_array() {
        check("{}\n\n  \n{\n \"a\": [{}]\n}{}", &[(1, "{}"), (4, "{\n \"a\": [{}]\n}"), (6, "{}")]);
        check("[\n{},\n{}\n]", &[(2, "{}"), (3, "{}")]);
        check(r#"{"a":"}\"{\\"}"#, &[(1, r#"{"a":"}\"{\\"}"#)]);
    }

    #[test]
    fn a_malformed_record_ends_early() {
        check("hello {}\n{}", &[(1, "hello {}"), (2, "{}")]);
        check("{\"a\":\"b\n{}", &[(1, "{\"a\":\"b"), (2, "{}")]);
        check("{\"a\":1\n{}\n{}", &[(1, "{\"a\":1\n{}"), (3, "{}")]);
        check("{}\n{\"a\":", &[(1, "{}"), (2, "{\"a\":")]);
        check("[{},\n", &[(1, "{}"), (1, "[")]);
    }
}

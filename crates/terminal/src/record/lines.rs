//! Reads lines of arbitrary bytes, with a length limit.

use std::io::{self, BufRead, Read};

/// The maximum line length, which fits the largest allowed record as base64 in JSON. It bounds the
/// memory used for input without line feeds.
pub const LINE_BYTES_MAX: usize = 24 * 1024 * 1024;

/// Returns the next line including its line feed, if any, or `None` at the end of the input.
///
/// Only a line feed or the end of the input ends a line. Carriage returns and invalid UTF-8 are
/// kept.
///
/// # Errors
/// If reading fails, or the line without its line feed is longer than `bytes_max`.
pub fn read_line(input: &mut impl BufRead, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let window = (bytes_max as u64).saturating_add(1);
    if input.take(window).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    if line.last() != Some(&b'\n') && line.len() > bytes_max {
        return Err(io::Error::other(format!("the line is longer than {bytes_max} bytes")));
    }
    Ok(Some(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(mut input: &[u8], bytes_max: usize) -> io::Result<Vec<Vec<u8>>> {
        std::iter::from_fn(|| read_line(&mut input, bytes_max).transpose()).collect()
    }

    #[test]
    fn lines_are_raw_bytes() {
        let expected: [&[u8]; 4] = [b"a\r\n", b"\n", b"\xff\x00\n", b"last"];
        assert_eq!(lines(b"a\r\n\n\xff\x00\nlast", 10).unwrap(), expected);
        assert!(lines(b"", 10).unwrap().is_empty());
    }

    #[test]
    fn a_line_over_the_limit_is_rejected() {
        assert_eq!(lines(b"ab\ncd", 2).unwrap().len(), 2);
        let error = lines(b"ab\nabc\n", 2).unwrap_err();
        assert_eq!(error.to_string(), "the line is longer than 2 bytes");
    }
}

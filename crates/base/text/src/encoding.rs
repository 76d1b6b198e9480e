//! Reads text as editors and shells save it.
//!
//! Notepad adds a byte order mark (BOM), and PowerShell's `>` writes UTF-16 with one. Only the BOM
//! decides the encoding.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};
use std::path::{Path, PathBuf};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// The largest config file that is read. It bounds memory when a path names a log or `/dev/zero`.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads a config file in UTF-8, or in UTF-16 with a BOM. A leading `~/` in `path` is the
/// home directory.
///
/// # Errors
/// When the file cannot be read, is larger than 16 MiB, or has another encoding.
pub fn read_text(path: &Path) -> io::Result<String> {
    read_text_from(File::open(expand_home(path))?)
}

/// Like [`read_text`], for a stream such as stdin.
///
/// # Errors
/// When the stream cannot be read, is longer than 16 MiB, or has another encoding.
pub fn read_text_from(input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        let limit = FILE_BYTES_MAX >> 20;
        return Err(invalid(format!("the file is larger than the limit of {limit}MiB")));
    }
    let mut text = Vec::new();
    TextReader::new(&bytes[..])?.read_to_end(&mut text)?;
    // UTF-16 without a BOM, and UTF-32, have a NUL in every ASCII character.
    match String::from_utf8(text) {
        Ok(text) if !text.contains('\0') => Ok(text),
        Ok(_) => Err(invalid("the text has NUL bytes; save the file as UTF-8")),
        Err(error) => {
            let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = valid.split(|byte| *byte == b'\n').count();
            Err(invalid(format!("line {line} is not valid UTF-8; save the file as UTF-8")))
        }
    }
}

/// Replaces a leading `~` with the home directory, as a shell does.
///
/// A path that exists as written stays as it is, so a broker keeps finding data that it stored in
/// a directory named `~`.
#[must_use]
pub fn expand_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) if !path.exists() => home.join(rest),
        _ => path.to_owned(),
    }
}

/// A reader that drops a leading BOM, and converts the text to UTF-8 if that is the BOM of UTF-16.
/// Any other input passes unchanged.
///
/// `encoding_rs_io` would replace invalid UTF-16 instead of reporting it.
#[expect(missing_debug_implementations, reason = "the text may be a secret")]
pub struct TextReader<R> {
    input: Chain<Cursor<Vec<u8>>, BufReader<R>>,
    utf16: Option<Decoder>,
    /// Converted text that the caller has not read yet.
    decoded: Cursor<String>,
    /// What follows `decoded`, once the decoder has stopped: the end of the input, or invalid text.
    end: Option<DecoderResult>,
}

impl<R: Read> TextReader<R> {
    /// Reads the BOM. This never waits for input beyond the first line.
    ///
    /// # Errors
    /// When the input cannot be read.
    pub fn new(input: R) -> io::Result<Self> {
        let (mut input, mut head) = (BufReader::new(input), Vec::new());
        input.by_ref().take(3).read_until(b'\n', &mut head)?;
        let (encoding, bom_bytes) = Encoding::for_bom(&head).unwrap_or((UTF_8, 0));
        Ok(Self {
            input: Cursor::new(head.split_off(bom_bytes)).chain(input),
            utf16: (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling()),
            decoded: Cursor::default(),
            end: None,
        })
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(decoder) = &mut self.utf16 else { return self.input.read(buffer) };
        while self.decoded.fill_buf()?.is_empty() {
            match self.end {
                Some(DecoderResult::InputEmpty) => return Ok(0),
                Some(_) => return Err(invalid("the text is invalid UTF-16")),
                None => {}
            }
            let bytes = self.input.fill_buf()?;
            let (mut text, is_last) =
                (String::with_capacity(2 * bytes.len() + 8), bytes.is_empty());
            let (result, read) =
                decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
            self.input.consume(read);
            self.decoded = Cursor::new(text);
            self.end =
                (is_last || matches!(result, DecoderResult::Malformed(..))).then_some(result);
        }
        self.decoded.read(buffer)
    }
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one byte per read, like a slow pipe.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.by_ref().take(1).read(buffer)
        }
    }

    fn decode(input: impl Read) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        TextReader::new(input)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn every_encoding_yields_the_same_utf8() {
        let text = "id = \"Gr\u{f6}\u{df}e \u{4e0a} \u{1f30a}\"\r\nlast";
        let marked = format!("\u{feff}{text}");
        let mut inputs = vec![text.as_bytes().to_vec(), marked.as_bytes().to_vec()];
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            inputs.push(utf16(&marked, to_bytes));
        }
        for input in inputs {
            assert_eq!(read_text_from(&input[..]).unwrap(), text);
            assert_eq!(decode(Trickle(&input)).unwrap(), text.as_bytes());
        }
    }

    #[test]
    fn a_long_utf16_line_is_not_split_inside_a_character() {
        for prefix in ["", "a"] {
            let text = format!("{prefix}{}", "\u{1f30a}".repeat(64 << 10));
            let input = utf16(&format!("\u{feff}{text}"), u16::to_le_bytes);
            assert_eq!(read_text_from(&input[..]).unwrap(), text);
        }
    }

    #[test]
    fn binary_lines_pass_through() {
        for input in [&b"\xff\x00binary\nplain\n"[..], b"a\0b\0c\nd\n", b"\xff\n", b"\n", b""] {
            assert_eq!(decode(input).unwrap(), input);
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let error = |input: &[u8]| read_text_from(input).unwrap_err().to_string();
        assert!(error(b"a = 1\n# Gr\xf6\xdfe\n").starts_with("line 2 is not valid UTF-8"));
        assert!(error(b"\xff\xfea\0\n\0b").contains("invalid UTF-16"));
        assert!(error(b"\xff\xfe\0\xdc\n\0").contains("invalid UTF-16"));
        assert!(error(b"\xff\xfe\0\0a\0\0\0").contains("save the file as UTF-8"));
        assert!(error(&utf16("a = 1", u16::to_le_bytes)).contains("save the file as UTF-8"));
        let endless = read_text_from(io::repeat(b'#')).unwrap_err();
        assert!(endless.to_string().contains("limit of 16MiB"), "{endless}");
    }

    #[test]
    fn only_a_leading_tilde_is_the_home_directory() {
        let home = std::env::home_dir().unwrap();
        assert_eq!(expand_home(Path::new("~/tidelog")), home.join("tidelog"));
        for path in ["a/~/b", "~backup", "/data"] {
            assert_eq!(expand_home(Path::new(path)), Path::new(path));
        }
    }
}

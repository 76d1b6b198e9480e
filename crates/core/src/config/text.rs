//! Reads text as editors and shells save it.
//!
//! Notepad adds a byte order mark (BOM), and PowerShell's `>` writes UTF-16. [`TextReader`] turns
//! both into plain UTF-8, and passes any other input through unchanged.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};
use std::path::{Path, PathBuf};

/// The largest config file that is read. It bounds memory when a path names a log or `/dev/zero`.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// How many bytes of the input are searched for a line feed, to confirm that the text is UTF-16.
const SNIFF_BYTES_MAX: usize = 64 << 10;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Reads a config file in UTF-8 or UTF-16, with or without a BOM. A leading `~/` in `path` is the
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
        let limit = super::ByteSize(FILE_BYTES_MAX);
        return Err(invalid(format!("the file is larger than the limit of {limit}")));
    }
    let mut text = Vec::new();
    TextReader::new(&bytes[..])?.read_to_end(&mut text)?;
    String::from_utf8(text).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        invalid(format!("line {line} is not valid UTF-8; save the file as UTF-8"))
    })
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

/// A reader that drops a leading BOM and converts UTF-16 to UTF-8.
#[derive(Debug)]
pub struct TextReader<R> {
    input: BufReader<Chain<Cursor<Vec<u8>>, R>>,
    /// The byte order, if the input is UTF-16.
    utf16: Option<ByteOrder>,
    /// Converted bytes that the caller has not read yet.
    decoded: Cursor<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ByteOrder {
    Little,
    Big,
}

impl<R: Read> TextReader<R> {
    /// Detects the encoding. For UTF-8 this never waits for input beyond the first line.
    ///
    /// # Errors
    /// When the input cannot be read, or is UTF-32.
    pub fn new(mut input: R) -> io::Result<Self> {
        let mut head = Vec::new();
        while head.len() < 4 && !head.contains(&b'\n') && read_more(&mut input, &mut head)? {}
        if head.starts_with(b"\xff\xfe\0\0") || head.starts_with(b"\0\0\xfe\xff") {
            return Err(invalid("the text is UTF-32; save it as UTF-8"));
        }
        let utf16 = detect_utf16(&mut input, &mut head)?;
        let bom = utf16.map_or(UTF8_BOM, ByteOrder::bom);
        if head.starts_with(bom) {
            head.drain(..bom.len());
        }
        let input = BufReader::new(Cursor::new(head).chain(input));
        Ok(Self { input, utf16, decoded: Cursor::default() })
    }

    /// Converts the next line from UTF-16 to UTF-8. Converting one line at a time lets the caller
    /// read all valid lines before it gets an encoding error.
    fn decode_line(&mut self, order: ByteOrder) -> io::Result<()> {
        let mut units = Vec::new();
        while !self.input.fill_buf()?.is_empty() {
            let mut pair = [0; 2];
            self.input.read_exact(&mut pair).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => invalid("the UTF-16 text ends inside a character"),
                _ => error,
            })?;
            let unit = order.unit(pair);
            units.push(unit);
            let starts_a_pair = (0xd800..0xdc00).contains(&unit);
            if unit == u16::from(b'\n')
                || units.len() > SNIFF_BYTES_MAX + usize::from(starts_a_pair)
            {
                break;
            }
        }
        let text = String::from_utf16(&units).map_err(|_| invalid("the text is invalid UTF-16"))?;
        self.decoded = Cursor::new(text.into_bytes());
        Ok(())
    }
}

impl<R: Read> Read for TextReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(order) = self.utf16 else { return self.input.read(buffer) };
        if self.decoded.fill_buf()?.is_empty() {
            self.decode_line(order)?;
        }
        self.decoded.read(buffer)
    }
}

impl ByteOrder {
    const fn bom(self) -> &'static [u8] {
        match self {
            Self::Little => b"\xff\xfe",
            Self::Big => b"\xfe\xff",
        }
    }

    const fn unit(self, pair: [u8; 2]) -> u16 {
        match self {
            Self::Little => u16::from_le_bytes(pair),
            Self::Big => u16::from_be_bytes(pair),
        }
    }

    fn units(self, bytes: &[u8]) -> impl Iterator<Item = u16> {
        bytes.as_chunks().0.iter().map(move |pair| self.unit(*pair))
    }

    /// Whether `head` starts with two ASCII characters in this byte order.
    fn starts_ascii(self, head: &[u8]) -> bool {
        let is_text = |unit: &u16| matches!(unit, 0x20..0x7f | 0x09 | 0x0a | 0x0d);
        self.units(head).take(2).filter(is_text).count() == 2
    }
}

/// Returns the byte order if the input is UTF-16. Appends the bytes that it reads to `head`.
///
/// Binary data can start like UTF-16 by chance, so this looks for a UTF-16 (two-byte) line feed as
/// confirmation. If it finds none, the input counts as UTF-16 only if it starts with a byte order
/// mark and does not end with a one-byte line feed.
fn detect_utf16(input: &mut impl Read, head: &mut Vec<u8>) -> io::Result<Option<ByteOrder>> {
    let fits = |order: &ByteOrder| head.starts_with(order.bom()) || order.starts_ascii(head);
    let Some(order) = [ByteOrder::Little, ByteOrder::Big].into_iter().find(fits) else {
        return Ok(None);
    };
    while !order.units(head).any(|unit| unit == u16::from(b'\n')) {
        if head.len() >= SNIFF_BYTES_MAX {
            return Ok(head.starts_with(order.bom()).then_some(order));
        }
        if !read_more(input, head)? {
            return Ok((head.starts_with(order.bom()) && !head.ends_with(b"\n")).then_some(order));
        }
    }
    Ok(Some(order))
}

/// Appends the result of one read to `bytes`. Returns `false` at the end of the input.
fn read_more(input: &mut impl Read, bytes: &mut Vec<u8>) -> io::Result<bool> {
    let mut buffer = [0; 4096];
    loop {
        match input.read(&mut buffer) {
            Ok(count) => {
                bytes.extend_from_slice(&buffer[..count]);
                return Ok(count > 0);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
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
            inputs.extend([utf16(text, to_bytes), utf16(&marked, to_bytes)]);
        }
        for input in inputs {
            assert_eq!(read_text_from(&input[..]).unwrap(), text);
            assert_eq!(decode(Trickle(&input)).unwrap(), text.as_bytes());
        }
    }

    #[test]
    fn a_long_utf16_line_is_not_split_inside_a_character() {
        for prefix in ["", "a"] {
            let text = format!("{prefix}{}", "\u{1f30a}".repeat(SNIFF_BYTES_MAX));
            let input = utf16(&format!("\u{feff}{text}"), u16::to_le_bytes);
            assert_eq!(read_text_from(&input[..]).unwrap(), text);
        }
    }

    #[test]
    fn binary_lines_pass_through() {
        for input in [&b"\xff\xfe\x00binary\nplain\n"[..], b"a\0b\0c\nd\n", b"\xff\n", b"\n", b""] {
            assert_eq!(decode(input).unwrap(), input);
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let error = |input: &[u8]| read_text_from(input).unwrap_err().to_string();
        assert!(error(b"a = 1\n# Gr\xf6\xdfe\n").starts_with("line 2 is not valid UTF-8"));
        assert!(error(b"\xff\xfea\0\n\0b").contains("ends inside a character"));
        assert!(error(b"\xff\xfe\0\xdc\n\0").contains("invalid UTF-16"));
        assert!(error(b"\xff\xfe\0\0a\0\0\0").contains("UTF-32"));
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

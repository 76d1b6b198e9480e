//! Arguments of `tidelog produce`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use clap::Args;
use tidelog_terminal::Codec;
use tidelog_terminal::record::{Content, Input};
use tidelog_types::{PartitionId, TopicName};

use super::line_format::{Encoding, LineFormat};
use super::schemas::SchemaArgs;

/// Arguments of `tidelog produce`.
#[derive(Args, Debug)]
#[command(
    after_help = "Each line of stdin is one value. A BOM and the CR of CRLF are dropped, and \
        UTF-16 with a BOM is converted to UTF-8; --raw turns that off. `-K :` reads lines as \
        `consume -f '%k:%v\\n'` prints them. --json reads records as `consume --json`, rpk or \
        `kcat -J` print them; only \"value\" is required, and null is a tombstone. -K and --json \
        skip blank lines."
)]
pub struct ProduceArgs {
    /// Name of the topic
    pub(crate) topic: TopicName,
    /// Key for every record; the key determines the partition
    #[arg(short, long)]
    pub(crate) key: Option<OsString>,
    /// Split each line into key and value at the first occurrence of this text, in which \t is a tab
    #[arg(short = 'K', long, value_name = "TEXT", conflicts_with = "key")]
    pub(crate) key_separator: Option<OsString>,
    /// Header for every record; repeatable, and names may repeat
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    pub(crate) headers: Vec<OsString>,
    /// Send every record to this partition instead of partitioning by key
    #[arg(short, long, value_name = "N")]
    pub(crate) partition: Option<u32>,
    /// Split the input at line feeds and keep all other bytes, including carriage returns and a
    /// byte order mark
    #[arg(long, conflicts_with = "json")]
    pub(crate) raw: bool,
    /// Read records as JSON objects: one per line, pretty-printed, or in an array
    #[arg(long, conflicts_with_all = ["key", "key_separator", "headers", "tombstone"])]
    pub(crate) json: bool,
    /// Ignore the partition numbers in the JSON input, and let the producer choose the partitions
    #[arg(long, requires = "json", conflicts_with = "partition")]
    pub(crate) repartition: bool,
    /// Compression codec
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none")]
    pub(crate) compression: Codec,
    /// Produce one tombstone (a null value) for the key instead of reading stdin
    #[arg(long, requires = "key")]
    pub(crate) tombstone: bool,
    #[command(flatten)]
    pub(super) schemas: SchemaArgs,
}

impl ProduceArgs {
    /// Returns how the input bytes are decoded.
    pub(super) const fn encoding(&self) -> Encoding {
        if self.raw { Encoding::Raw } else { Encoding::Text }
    }

    /// Returns how lines are converted to records.
    pub(super) fn line_format(&self) -> Result<LineFormat, String> {
        let partition = self.partition.map(PartitionId);
        if self.json {
            return Ok(LineFormat::Json { partition, repartition: self.repartition });
        }
        let headers = self.headers.iter().map(|text| header(text.clone().into_vec()));
        let content = Content {
            key: self.key.clone().map(|key| key.into_vec().into()),
            value: None,
            headers: headers.collect::<Result<_, _>>()?,
        };
        let input = Input { content, partition, timestamp: None };
        Ok(match self.key_separator.clone().map(OsString::into_vec) {
            None => LineFormat::Value(input),
            Some(separator) if separator.is_empty() => {
                return Err("--key-separator is empty".to_owned());
            }
            Some(separator) => LineFormat::Keyed(input, unescape(&separator)),
        })
    }
}

/// Parses `NAME=VALUE`, splitting at the first equals sign. The value may be any bytes.
pub(crate) fn header(text: Vec<u8>) -> Result<(String, Option<Bytes>), String> {
    let shown = String::from_utf8_lossy(&text).into_owned();
    let at = text.iter().position(|byte| *byte == b'=').filter(|at| *at > 0);
    let at = at.ok_or_else(|| format!("header {shown:?} is not NAME=VALUE"))?;
    let mut text = Bytes::from(text);
    let name = text.split_to(at);
    let name = std::str::from_utf8(&name)
        .map_err(|_| format!("header {shown:?} has a name that is not valid UTF-8"))?;
    Ok((name.to_owned(), Some(text.slice(1..))))
}

/// Replaces `\t` with a tab, as kcat does, and `\\t` with a backslash and a t.
fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        text = match text {
            [b'\\', b't', rest @ ..] => {
                bytes.push(b'\t');
                rest
            }
            [b'\\', b'\\', b't', rest @ ..] => {
                bytes.extend(br"\t");
                rest
            }
            [byte, rest @ ..] => {
                bytes.push(*byte);
                rest
            }
            [] => return bytes,
        };
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ProduceArgs,
    }

    fn line_format(words: &[&str]) -> Result<LineFormat, String> {
        let words = ["produce", "orders"].iter().chain(words);
        Line::try_parse_from(words).map_err(|error| error.to_string())?.args.line_format()
    }

    #[test]
    fn raw_lines_share_key_and_headers() {
        let line_format = line_format(&["-k", "", "-H", "a=1", "-H", "a=", "-p", "2"]).unwrap();
        let input = line_format.read(vec![0xff, b'\r']).unwrap();
        let expected = Content {
            key: Some(Bytes::new()),
            value: Some(vec![0xff, b'\r'].into()),
            headers: vec![("a".into(), Some("1".into())), ("a".into(), Some(Bytes::new()))],
        };
        assert_eq!(input.content, expected);
        assert_eq!(input.partition, Some(PartitionId(2)));
    }

    #[test]
    fn the_first_separator_ends_the_key() {
        let line_format = line_format(&["-K", "::", "-H", "a=1"]).unwrap();
        let read = |line: &str| line_format.read(line.into()).map(|input| input.content);
        let content = |key: &'static str, value: &'static str| Content {
            key: Some(key.into()),
            value: Some(value.into()),
            headers: vec![("a".into(), Some("1".into()))],
        };
        assert_eq!(read("k:1::v::w"), Ok(content("k:1", "v::w")));
        assert_eq!(read("::"), Ok(content("", "")));
        assert_eq!(read("k:v"), Err("key separator \"::\" not found".to_owned()));
    }

    #[test]
    fn flags_override_the_partition_in_json() {
        let read = |words: &[&str]| {
            let line = br#"{"value":"v","partition":5}"#;
            line_format(words).unwrap().read(line.to_vec()).unwrap().partition
        };
        assert_eq!(read(&["--json"]), Some(PartitionId(5)));
        assert_eq!(read(&["--json", "-p", "1"]), Some(PartitionId(1)));
        assert_eq!(read(&["--json", "--repartition"]), None);
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for words in [
            &["-H", "novalue"][..],
            &["-H", "=x"],
            &["--json", "-k", "x"],
            &["--json", "-K", ":"],
            &["--json", "--raw"],
            &["-k", "x", "-K", ":"],
            &["-K", ""],
            &["--tombstone"],
            &["--repartition"],
        ] {
            assert!(line_format(words).is_err(), "{words:?}");
        }
    }
}

//! Converts one line of input to a record.

use bytes::Bytes;
use tidelog_terminal::record::Input;
use tidelog_types::PartitionId;

/// How the input bytes are decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Drop a BOM and the CR of CRLF, and convert UTF-16 to UTF-8.
    Text,
    /// Keep every byte.
    Raw,
}

/// How a line becomes a record.
#[derive(Clone, Debug)]
pub(crate) enum LineFormat {
    /// The line is the value. The `Input` holds the key, headers and partition from the command
    /// line.
    Value(Input),
    /// The line holds a key, a separator and a value. The first field holds the headers and
    /// partition from the command line. The second field is the separator.
    Keyed(Input, Vec<u8>),
    /// The input is JSON records, which may specify their partition. `partition`, if set, is used
    /// for all records instead. If `repartition` is true, the producer chooses each record's
    /// partition and ignores the one in the input.
    Json { partition: Option<PartitionId>, repartition: bool },
}

impl LineFormat {
    /// Whether to skip `line` because it is blank. This applies only with `--key-separator`. In
    /// plain input, a blank line is a record with an empty value.
    pub(super) fn skips(&self, line: &[u8]) -> bool {
        let Self::Keyed(_, separator) = self else { return false };
        line.trim_ascii().is_empty() && find(line, separator).is_none()
    }

    /// Parses `line` as a record.
    pub(super) fn read(&self, line: Vec<u8>) -> Result<Input, String> {
        match self {
            Self::Value(template) => {
                let mut input = template.clone();
                input.content.value = Some(line.into());
                Ok(input)
            }
            Self::Keyed(template, separator) => {
                let at = find(&line, separator).ok_or_else(|| not_found(separator))?;
                let mut line = Bytes::from(line);
                let mut input = template.clone();
                input.content.key = Some(line.split_to(at));
                input.content.value = Some(line.slice(separator.len()..));
                Ok(input)
            }
            Self::Json { partition, repartition } => {
                let mut input = tidelog_terminal::record::parse(&line)?;
                match repartition {
                    true => input.partition = None,
                    false => input.partition = partition.or(input.partition),
                }
                Ok(input)
            }
        }
    }
}

fn find(line: &[u8], separator: &[u8]) -> Option<usize> {
    line.windows(separator.len()).position(|part| part == separator)
}

fn not_found(separator: &[u8]) -> String {
    format!("key separator {:?} not found", String::from_utf8_lossy(separator))
}

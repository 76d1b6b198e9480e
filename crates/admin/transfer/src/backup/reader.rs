//! Reads a backup and verifies its checksums.

use std::io::{self, BufRead, Read};

use serde::Deserialize;
use serde::de::IgnoredAny;
use thiserror::Error;
use tidelog_terminal::record::{Consumed, parse_consumed, reason};
use tidelog_types::{GroupName, PartitionId, TopicName};

use super::format::{
    AFTER_CHECKSUM, BEFORE_CHECKSUM, BLOCK, CHECKSUM_DIGITS, Commit, Crc, END, End, GROUP, Head,
    LINE_BYTES_MAX, PartitionEnd, VERSION,
};
use super::sums::Sums;

/// Why a file is not a valid backup. Line numbers start at 1.
#[derive(Debug, Error)]
pub enum Damage {
    /// The file cannot be read.
    #[error("cannot be read")]
    Unreadable(#[from] io::Error),
    /// The file does not start with a backup header.
    #[error("is not a topic backup: {reason}")]
    Foreign {
        /// Why the first line is invalid.
        reason: String,
    },
    /// The file uses an unsupported format version.
    #[error("has format version {found}, but this release only reads versions 1 to {VERSION}")]
    Version {
        /// The version in the file.
        found: u32,
    },
    /// The file is truncated.
    #[error("is truncated at line {line}: the end marker is missing")]
    Cut {
        /// The first missing or incomplete line.
        line: u64,
    },
    /// A checksum does not match.
    #[error("is corrupt at or before line {line}: checksum mismatch")]
    Checksum {
        /// The line with the checksum.
        line: u64,
    },
    /// A line is invalid or out of place.
    #[error("is corrupt at line {line}: {reason}")]
    Malformed {
        /// The line number.
        line: u64,
        /// Why the line is invalid.
        reason: String,
    },
}

/// A line of a backup that holds data to import: a committed offset or a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Item {
    /// A group's committed offset.
    Commit(Commit),
    /// The next record of its partition.
    Record(Consumed),
}

/// Reads the lines of a backup.
///
/// The reader returns each record or committed offset before it has verified the checksum that
/// covers it. The file is known to be intact only once [`Reader::next`] returns `None`.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    input: R,
    head: Head,
    topic: TopicName,
    /// The last line that was read, ending in a plain line feed.
    buffer: Vec<u8>,
    line: u64,
    /// The checksum of the file from its start up to, but excluding, the line in `buffer`.
    crc: u32,
    sums: Sums,
    commits: u64,
    end: Option<End>,
}

impl<R: BufRead> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// Fails if the header is invalid or has an unsupported version.
    pub(crate) fn open(mut input: R) -> Result<Self, Damage> {
        #[derive(Deserialize)]
        #[serde(expecting = "a JSON object with the field tidelog_backup")]
        struct Version {
            tidelog_backup: u32,
        }
        let mut buffer = Vec::new();
        if !read_line(&mut input, &mut buffer)? {
            return Err(Damage::Cut { line: 1 });
        }
        let foreign = |error: serde_json::Error| Damage::Foreign { reason: reason(&error) };
        let version: Version = serde_json::from_slice(&buffer).map_err(foreign)?;
        if !(1..=VERSION).contains(&version.tidelog_backup) {
            return Err(Damage::Version { found: version.tidelog_backup });
        }
        let head: Head = serde_json::from_slice(&buffer).map_err(foreign)?;
        let topic = TopicName::new(&head.topic);
        let topic = topic.map_err(|error| Damage::Foreign { reason: error.to_string() })?;
        if let Some(queue) = head.queues.iter().find(|queue| !queue.is_valid(head.partitions)) {
            let reason = format!("the progress of queue {:?} does not fit the topic", queue.name);
            return Err(Damage::Malformed { line: 1, reason });
        }
        let sums = Sums::default();
        Ok(Self { input, head, topic, buffer, line: 1, crc: 0, sums, commits: 0, end: None })
    }

    /// The file's header.
    pub(crate) fn head(&self) -> &Head {
        &self.head
    }

    /// The topic named in the header.
    pub(crate) fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The line number of the record or committed offset that was returned last, counted from 1.
    pub(crate) fn line(&self) -> u64 {
        self.line
    }

    /// The end marker, available once [`Reader::next`] has returned `None`.
    pub(crate) fn end(&self) -> Option<&End> {
        self.end.as_ref()
    }

    /// Returns the next item, or `None` once the whole file has been verified.
    ///
    /// # Errors
    /// Fails if the file is corrupt. The reader must not be used after an error.
    pub(crate) fn next(&mut self) -> Result<Option<Item>, Damage> {
        while self.end.is_none() {
            self.crc = crc32c::crc32c_append(self.crc, &self.buffer);
            self.line += 1;
            if !read_line(&mut self.input, &mut self.buffer)? {
                // The file's last line has no line feed. Accept that for an end marker with a valid
                // checksum, since an editor may have dropped the line feed. In any other case, the
                // file is truncated.
                self.buffer.push(b'\n');
                if !self.buffer.starts_with(END) || self.check_crc().is_err() {
                    return Err(Damage::Cut { line: self.line });
                }
            }
            if self.buffer.trim_ascii().is_empty() {
                self.buffer.clear();
            } else if self.buffer.starts_with(GROUP) {
                return self.commit().map(Some);
            } else if self.buffer.starts_with(BLOCK) {
                self.block()?;
            } else if self.buffer.starts_with(END) {
                self.end = Some(self.last()?);
            } else {
                return self.record().map(Some);
            }
        }
        Ok(None)
    }

    fn commit(&mut self) -> Result<Item, Damage> {
        let commit: Commit = self.parse()?;
        GroupName::new(&commit.group).map_err(|error| self.malformed(error.to_string()))?;
        if self.sums.records() > 0 {
            return Err(self.malformed("committed offsets must come before records"));
        }
        self.check_position(commit.partition, commit.offset)?;
        self.commits += 1;
        Ok(Item::Commit(commit))
    }

    fn record(&mut self) -> Result<Item, Damage> {
        let record = parse_consumed(&self.buffer).map_err(|reason| self.malformed(reason))?;
        if record.topic != self.topic {
            return Err(self
                .malformed(format!("the record belongs to a different topic, {}", record.topic)));
        }
        self.check_position(record.partition.0, record.offset.0)?;
        self.sums.add(&record).map_err(|expected| {
            let (partition, offset) = (record.partition, record.offset);
            self.malformed(format!(
                "partition {partition} has offset {offset}, expected at least {expected}"
            ))
        })?;
        Ok(Item::Record(record))
    }

    fn check_position(&self, partition: u32, offset: u64) -> Result<(), Damage> {
        let partitions = self.head.partitions;
        if partition >= partitions {
            return Err(self.malformed(format!(
                "partition {partition} is out of range: the topic has {partitions} partitions"
            )));
        }
        match i64::try_from(offset) {
            Ok(_) => Ok(()),
            Err(_) => {
                Err(self.malformed(format!("offset {offset} exceeds the largest valid offset")))
            }
        }
    }

    fn block(&self) -> Result<(), Damage> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Block {
            block: u64,
            #[serde(rename = "crc32c")]
            _crc: IgnoredAny,
        }
        self.check_crc()?;
        let Block { block, .. } = self.parse()?;
        match self.sums.records() {
            records if records == block => Ok(()),
            records => Err(self.malformed(format!(
                "expected {block} records before this checksum line, but found {records}"
            ))),
        }
    }

    /// Parses the end marker, and checks that it matches the preceding lines and ends the file.
    fn last(&mut self) -> Result<End, Damage> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Last {
            end: End,
            #[serde(rename = "crc32c")]
            _crc: IgnoredAny,
        }
        self.check_crc()?;
        let Last { end, .. } = self.parse()?;
        let numbers = end.partitions.iter().map(|partition| partition.partition);
        let agrees = end.records == self.sums.records()
            && end.groups == self.commits
            && numbers.eq(0..self.head.partitions)
            && end.partitions.iter().all(|partition| self.agrees(partition));
        if !agrees {
            return Err(self.malformed("the end marker's totals do not match the file's contents"));
        }
        for byte in self.input.by_ref().bytes() {
            if !byte?.is_ascii_whitespace() {
                return Err(Damage::Malformed {
                    line: self.line,
                    reason: "unexpected data after the end marker".to_owned(),
                });
            }
        }
        Ok(end)
    }

    fn agrees(&self, given: &PartitionEnd) -> bool {
        let sum = self.sums.of(PartitionId(given.partition));
        PartitionEnd::new(given.partition, sum, given.end).as_ref() == Some(given)
    }

    /// Checks that the line ends with the checksum of all preceding bytes.
    fn check_crc(&self) -> Result<(), Damage> {
        let digits = CHECKSUM_DIGITS + AFTER_CHECKSUM.len();
        let (before, given) = self.buffer.split_at(self.buffer.len().saturating_sub(digits));
        let crc = Crc(crc32c::crc32c_append(self.crc, before));
        let whole = before.ends_with(BEFORE_CHECKSUM.as_bytes())
            && given == format!("{crc}{AFTER_CHECKSUM}").as_bytes();
        if whole { Ok(()) } else { Err(Damage::Checksum { line: self.line }) }
    }

    fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Damage> {
        serde_json::from_slice(&self.buffer).map_err(|error| self.malformed(reason(&error)))
    }

    fn malformed(&self, reason: impl Into<String>) -> Damage {
        Damage::Malformed { line: self.line, reason: reason.into() }
    }
}

/// Reads a line including its line feed, converting CRLF to LF. Returns `false` if the input ends
/// before a line feed.
fn read_line(input: &mut impl BufRead, buffer: &mut Vec<u8>) -> io::Result<bool> {
    buffer.clear();
    input.take(LINE_BYTES_MAX).read_until(b'\n', buffer)?;
    if buffer.len() as u64 == LINE_BYTES_MAX {
        return Err(io::Error::other(format!("a line has more than {LINE_BYTES_MAX} bytes")));
    }
    if buffer.ends_with(b"\r\n") {
        buffer.remove(buffer.len() - 2);
    }
    Ok(buffer.last() == Some(&b'\n'))
}

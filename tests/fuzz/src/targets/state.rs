//! Commands, replies and snapshots of the state machines.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;

use tidelog_state::{DecodeError, TaggedLayout, group, partition, queue, transaction};

use super::{variant, verdict};
use crate::engine::Target;

/// The allocation limit. It is generous because a list of tiny encoded items is much larger in
/// memory.
pub(super) const ALLOCATES: (usize, usize) = (16 * 1024, 512);

/// The directory with the pinned encodings of the state machines.
const GOLDEN: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/integration/state/golden/bytes");

macro_rules! target {
    ($name:literal, $samples:expr, $decode:expr, $encode:expr) => {
        Target {
            name: $name,
            samples: || $samples,
            run: |input| round(input, $decode, $encode),
            fix_up: None,
            allocates: ALLOCATES,
        }
    };
}

pub(super) const PARTITION_COMMAND: Target = target!(
    "partition-command",
    golden("partition_command"),
    partition::Command::decode,
    partition::Command::encode
);

pub(super) const PARTITION_SNAPSHOT: Target = target!(
    "partition-snapshot",
    golden("partition_snapshot"),
    partition::Machine::decode,
    partition::Machine::encode
);

pub(super) const METADATA_COMMAND: Target = target!(
    "metadata-command",
    golden("metadata_command"),
    tidelog_metadata::Command::decode,
    tidelog_metadata::Command::encode
);

pub(super) const METADATA_REPLY: Target = target!(
    "metadata-reply",
    golden("metadata_replies"),
    tidelog_metadata::decode_reply,
    tidelog_metadata::encode_reply
);

pub(super) const METADATA_SNAPSHOT: Target = target!(
    "metadata-snapshot",
    golden("metadata_snapshot"),
    tidelog_metadata::Machine::decode,
    tidelog_metadata::Machine::encode
);

pub(super) const GROUP_COMMAND: Target = target!(
    "group-command",
    [golden("group_command"), golden("group_kafka_command")].concat(),
    group::Command::decode,
    group::Command::encode
);

pub(super) const GROUP_SNAPSHOT: Target = target!(
    "group-snapshot",
    golden("group_snapshot"),
    group::Machine::decode,
    group::Machine::encode
);

pub(super) const TRANSACTION_COMMAND: Target = target!(
    "transaction-command",
    golden("transaction_command"),
    transaction::Command::decode,
    transaction::Command::encode
);

pub(super) const QUEUE_COMMAND: Target = target!(
    "queue-command",
    golden("queue_command"),
    queue::Command::decode,
    queue::Command::encode
);

pub(super) const MODE_COMMAND: Target = target!(
    "mode-command",
    golden("mode_command"),
    partition::ModeCommand::decode,
    partition::ModeCommand::encode
);

/// Decodes `input` and checks that the value survives a round trip, also in the tagged layout.
pub(super) fn round<T: TaggedLayout + PartialEq + Debug>(
    input: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, DecodeError>,
    encode: impl Fn(&T) -> Vec<u8>,
) -> String {
    verdict(decode(input), |value| {
        let again = decode(&encode(&value)).expect("what was encoded is decoded");
        assert_eq!(again, value);
        assert_eq!(decode(&value.encode_tagged()), Ok(again));
        variant(&value)
    })
}

/// The encodings in all golden files of `tidelog-state` whose names start with `prefix`. A new
/// command or snapshot version thus becomes a sample as soon as a test pins its bytes.
pub(super) fn golden(prefix: &str) -> Vec<Vec<u8>> {
    let entries = fs::read_dir(GOLDEN).expect("the golden files are readable");
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let names: BTreeSet<String> = names.filter(|name| name.starts_with(prefix)).collect();
    assert!(!names.is_empty(), "no golden file starts with {prefix}");
    let read = |name| fs::read_to_string(format!("{GOLDEN}/{name}")).expect("it is readable");
    names.iter().flat_map(|name| dumps(&read(name))).collect()
}

/// Parses the hex dumps in a golden file. A line that is not a hex row starts the next dump.
fn dumps(text: &str) -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = Vec::new();
    for line in text.lines() {
        let row = line.split_once("  ");
        let Some((place, bytes)) =
            row.filter(|(place, _)| usize::from_str_radix(place, 16).is_ok())
        else {
            continue;
        };
        if usize::from_str_radix(place, 16) == Ok(0) {
            all.push(Vec::new());
        }
        let bytes = bytes.split(' ').filter_map(|byte| u8::from_str_radix(byte, 16).ok());
        all.last_mut().expect("the first row is at 0").extend(bytes);
    }
    all
}

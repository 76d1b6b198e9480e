//! Shows topic names instead of topic ids in the log.
//!
//! The Raft and storage layers know a partition only as `<topic id>-<partition>`, and put that id
//! into log fields and error messages. [`WithTopicNames`] rewrites the id to `<topic>/<partition>`
//! in each formatted log line. This works for both text and JSON logs, because topic names never
//! need escaping.
//!
//! Two kinds of id stay unchanged. One is a partition id in a file path, where it names a replica's
//! directory. The other is a topic id without a partition, which lines such as "opened a replica"
//! show so that a reader can match the id to a name.

use std::borrow::Cow;
use std::io::{self, Write};
use std::sync::{Arc, LazyLock, RwLock};

use regex_lite::{Captures, Regex};
use tidelog_metadata::Machine;
use tidelog_types::RaftGroupId;
use tidelog_types::sync::RwLockExt;

/// The metadata to look names up in. It is global because the logger is.
static METADATA: RwLock<Option<Arc<Machine>>> = RwLock::new(None);

/// Finds partition ids (`<topic id>-<partition>`) in a log line. Ids inside file paths must stay
/// unchanged, so the pattern also captures a slash before or after the id. Such a match does not
/// parse as a partition id, and `replace_ids` leaves it alone.
static PARTITION_ID: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("/?[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}-[0-9]+/?")
        .expect("the pattern is valid")
});

/// Makes the log use the topic names in `machine`.
pub(crate) fn publish(machine: &Arc<Machine>) {
    let previous = METADATA.write_locked().replace(Arc::clone(machine));
    // Freeing the metadata of a large cluster takes time, so do it after releasing the lock.
    drop(previous);
}

/// A log writer that replaces partition ids with names. It expects whole lines, which is how
/// `tracing_subscriber` writes them.
#[derive(Debug)]
pub struct WithTopicNames<W>(pub W);

impl<W: Write> Write for WithTopicNames<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let machine = METADATA.read_locked().clone();
        match (machine, str::from_utf8(bytes)) {
            (Some(machine), Ok(line)) => {
                let named = replace_ids(line, |partition| machine.partition_name(partition));
                self.0.write_all(named.as_bytes())?;
            }
            _ => self.0.write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn replace_ids(line: &str, name_of: impl Fn(RaftGroupId) -> String) -> Cow<'_, str> {
    PARTITION_ID.replace_all(line, |found: &Captures<'_>| {
        found[0].parse().map_or_else(|_| found[0].to_owned(), &name_of)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "eb1f47af-f7d8-459e-a9fc-919fadf2b382";

    fn named(line: &str) -> String {
        let line = line.replace("ID", ID);
        replace_ids(&line, |id| format!("orders/{}", id.partition)).replace(ID, "ID")
    }

    #[test]
    fn partition_ids_become_names_in_every_format() {
        for (line, expected) in [
            ("became leader group=ID-12 epoch=3\n", "became leader group=orders/12 epoch=3\n"),
            ("group\x1b[2m=\x1b[0mID-0", "group\x1b[2m=\x1b[0morders/0"),
            (
                r#"{"group":"ID-1","err":"open ID-1: x"}"#,
                r#"{"group":"orders/1","err":"open orders/1: x"}"#,
            ),
        ] {
            assert_eq!(named(line), expected);
        }
    }

    #[test]
    fn paths_and_bare_topic_ids_stay() {
        for line in ["data/ID-0/00.log is corrupt", "dir=data/ID-0", "ID-0/00.log", "id=ID x"] {
            assert_eq!(named(line), line);
        }
    }
}

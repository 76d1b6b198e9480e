//! `tidelog key append`.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use bytes::Bytes;
use clap::Args;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::keys::{Append, AppendError, Expect};
use tidelog_terminal::{Failure, Globals, Page, plural};
use tidelog_types::{ErrorCode, Offset, PartitionId, TopicName};

use super::bytes;
use crate::produce::header;

/// Arguments of `key append`.
#[derive(Args, Debug)]
#[command(
    after_help = "If a condition fails, nothing is written and the exit code is 7. All keys must belong to one partition."
)]
pub struct AppendArgs {
    /// Name of the topic
    topic: TopicName,
    /// The key
    key: OsString,
    /// The values to append to the key, in order
    #[arg(required_unless_present = "delete")]
    values: Vec<OsString>,
    /// Append a tombstone to the key
    #[arg(long, conflicts_with = "values")]
    delete: bool,
    /// Also write this value to another key; repeatable
    #[arg(long = "put", value_name = "KEY=VALUE")]
    puts: Vec<OsString>,
    /// Require the key to be at this version (0: never written), to exist, or to be absent. With KEY=,
    /// the condition is on that key; repeatable
    #[arg(long = "expect", value_name = "[KEY=]VERSION|exists|absent")]
    conditions: Vec<OsString>,
    /// Require the first record to get this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    expect_end: Option<i64>,
    /// Header for every record; repeatable
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    headers: Vec<OsString>,
    /// Id of the append: running the command again with it writes nothing and prints the first result
    #[arg(long)]
    id: Option<String>,
    /// Write to this partition, in a topic without key.versions
    #[arg(short, long, value_name = "N")]
    partition: Option<u32>,
}

#[derive(Debug, Serialize)]
struct Written {
    topic: String,
    partition: u32,
    offset: u64,
    versions: Vec<u64>,
    token: String,
    duplicate: bool,
}

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: AppendArgs,
) -> Result<(), Failure> {
    let (keys, append) = (client.keys(&args.topic), args.append().map_err(Failure::usage)?);
    let keys = args
        .partition
        .map_or_else(|| keys.clone(), |number| keys.in_partition(PartitionId(number)));
    let appended = keys.append(append).await.map_err(|error| match error {
        AppendError::Client(error) => Failure::from(error),
        conflict => Failure::new(conflict.to_string()).code(Some(ErrorCode::ConditionFailed)),
    })?;
    let written = Written {
        topic: args.topic.to_string(),
        partition: appended.partition.0,
        offset: appended.offset.0,
        versions: appended.versions,
        token: appended.token.to_string(),
        duplicate: appended.is_duplicate,
    };
    Ok(globals.output().item("key.append", &written, |_| written.page())?)
}

impl AppendArgs {
    fn append(&self) -> Result<Append, String> {
        let key = bytes(&self.key);
        let mut records =
            Vec::from_iter(self.values.iter().map(|value| (key.clone(), Some(bytes(value)))));
        records.extend(self.delete.then(|| (key.clone(), None)));
        for put in &self.puts {
            let at =
                put.as_bytes().iter().position(|it| *it == b'=').ok_or("--put needs KEY=VALUE")?;
            records.push((bytes(put).slice(..at), Some(bytes(put).slice(at + 1..))));
        }
        let mut append = Append::new().id(self.id.clone().unwrap_or_default());
        for (key, value) in records {
            append = append.record(Some(key), value);
            for text in &self.headers {
                let (name, value) = header(text.clone().into_vec())?;
                append = append.header(name, value.unwrap_or_default());
            }
        }
        for text in &self.conditions {
            let (other, expect) = condition(&bytes(text))?;
            append = append.expect(other.unwrap_or_else(|| key.clone()), expect);
        }
        Ok(self.expect_end.and_then(Offset::from_wire).into_iter().fold(append, Append::expect_end))
    }
}

fn condition(text: &Bytes) -> Result<(Option<Bytes>, Expect), String> {
    let at = text.iter().rposition(|it| *it == b'=');
    let expect =
        match &*String::from_utf8_lossy(&text[at.map_or(0, |at| at + 1)..]) {
            "exists" => Expect::Exists,
            "absent" => Expect::Absent,
            other => Expect::Version(other.parse().map_err(|_| {
                format!("--expect takes a version, exists or absent, not {other:?}")
            })?),
        };
    Ok((at.map(|at| text.slice(..at)), expect))
}

impl Written {
    fn page(&self) -> Page {
        let Self { topic, partition, offset, versions, token, duplicate } = self;
        let (verb, records) = (
            if *duplicate { "an earlier attempt appended" } else { "appended" },
            plural(versions.len() as u64, "record"),
        );
        let listed =
            Vec::from_iter(versions.iter().filter(|it| **it > 0).map(u64::to_string)).join(", ");
        let versions = (!listed.is_empty()).then_some(("version", listed));
        Page::new()
            .sentence(format!("{verb} {records} at {topic}/{partition}@{offset}"))
            .properties(versions.into_iter().chain([("token", token.clone())]))
    }
}

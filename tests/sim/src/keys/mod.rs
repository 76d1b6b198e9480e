//! The workload for conditional appends (P18).
//!
//! Clients read and append to a few keys of the versioned topic [`REGISTERS`], while the index fails
//! at random and is then deleted. Afterwards, each key's history is compared with what they saw.
//!
//! # Invariants
//!
//! - `versions_are_dense`: a key's records have the versions 1, 2, 3 and so on, and each conditional
//!   append has the version after the one that it expected.
//! - `appends_stand_once`: an acked append is in the history, at the version that it was told, and
//!   only there. A refused one is not. After a clock jump, a retry may not be recognized.
//! - `keys_are_linearizable`: a read or a conflict shows a state of the history, and no operation sees
//!   an older version than one that had completed before it began.
//! - `tokens_see_their_writes`: a read with the token of a write sees at least that write.
//! - `reads_by_key_are_current`: whichever partitions producers choose, a read of an indexed topic
//!   returns the last acked write, or fails.
//! - `keys_recover`: after the load, every history can be read.

mod ledger;
mod placement;

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::future::join_all;
use tidelog_client::admin::NewTopic;
use tidelog_client::keys::{Append, AppendError, Expect, Keys, Token};
use tidelog_client::{Client, ErrorCode};
use tokio::time::sleep;

use self::ledger::{Ledger, Seen, Sighting, Write};
pub(crate) use self::placement::PROFILES;
use crate::dice::Dice;
use crate::faults::Kind;
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, LOOK, Stage, now};

/// The versioned topic.
pub(crate) const REGISTERS: &str = "registers";

/// Few keys, so that the clients collide.
const KEYS: [&str; 3] = ["a", "b", "d"];

const CLIENTS: u32 = 3;

struct Writer<'a> {
    stage: &'a Stage,
    ledgers: &'a RefCell<BTreeMap<&'static str, Ledger>>,
    name: String,
    keys: Keys,
    /// The version of each key that this client saw last.
    known: BTreeMap<&'static str, u64>,
}

impl Stage {
    /// Runs the clients, and then the final checks.
    pub(crate) async fn run_keys(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("registrar").await;
        self.create_registers(&client).await?;
        let ledgers = RefCell::new(BTreeMap::from(KEYS.map(|key| (key, Ledger::default()))));
        let writers = join_all((1..=CLIENTS).map(|number| Writer::run(&self, &ledgers, number)));
        let profiler =
            async { if self.plan.has_only_keys { placement::run(&self).await } else { Ok(()) } };
        tokio::join!(writers, profiler).1?;
        let keeps_ids = self.plan.faults.iter().all(|fault| fault.kind != Kind::ClockJump);
        for (key, ledger) in ledgers.into_inner() {
            let mut history = Vec::new();
            let is_read = async || {
                history = read_history(&client.keys(REGISTERS), key).await?;
                Ok(true)
            };
            let needs = Needs::Topics(&[REGISTERS]);
            if !self.eventually(needs, "keys_recover", "cannot read a history", is_read).await {
                break;
            }
            for (invariant, what) in ledger.violations(&history, keeps_ids) {
                self.history.violated(invariant, format!("key {key}: {what}"));
            }
            self.history.lock().keys.count("key versions", history.len() as u64);
        }
        Ok(())
    }

    async fn create_registers(&self, client: &Client) -> Result<(), Failure> {
        let topic =
            NewTopic::new(REGISTERS.parse()?).partitions(2).replication_factor(self.plan.replicas);
        let topic = topic
            .config("key.versions", "true")
            .config("segment.bytes", self.plan.segment_bytes.to_string());
        loop {
            match client
                .admin()
                .create_topics([topic.clone()])
                .await
                .and_then(|mut it| it.remove(0).1)
            {
                Err(err) if err.code() != Some(ErrorCode::TopicAlreadyExists) => {
                    self.trace.line(format_args!("registrar not created: {err}"));
                }
                _ => return Ok(()),
            }
            sleep(LOOK).await;
        }
    }
}

impl<'a> Writer<'a> {
    async fn run(
        stage: &'a Stage,
        ledgers: &'a RefCell<BTreeMap<&'static str, Ledger>>,
        number: u32,
    ) {
        let name = format!("writer{number}");
        let (keys, mut dice) =
            (stage.client(&name).await.keys(REGISTERS), Dice::new(stage.plan.seed, &name));
        let mut writer = Self { stage, ledgers, name, keys, known: BTreeMap::new() };
        for count in (0..).take_while(|_| now() < stage.plan.end) {
            let key = dice.pick(&KEYS);
            if dice.percent(50) {
                writer.read(key, None).await;
            }
            let expected = dice.percent(80).then(|| writer.known.get(key).copied().unwrap_or(0));
            // Two appends at once meet in one batch of the gate.
            let twin = dice.percent(20).then_some("twin");
            let appends = ["own"].into_iter().chain(twin).map(|suffix| {
                writer.append(key, format!("{}-{count}-{suffix}", writer.name), expected)
            });
            let written = join_all(appends).await.into_iter().flatten().next();
            if let Some((version, token)) = written {
                writer.known.insert(key, version);
                if dice.percent(30) {
                    writer.read(key, Some((version, &token))).await;
                }
            }
            sleep(dice.ms(0..if stage.plan.has_only_keys { 150 } else { 500 })).await;
        }
    }

    async fn read(&mut self, key: &'static str, after: Option<(u64, &Token)>) {
        let invoked = now();
        let keys = after.map_or_else(|| self.keys.clone(), |(_, token)| self.keys.after(token));
        let entry = match keys.get(key).await {
            Ok(entry) => entry,
            Err(err) => {
                return self
                    .stage
                    .trace
                    .line(format_args!("{} cannot read {key}: {err}", self.name));
            }
        };
        let value = entry.value().map(|value| String::from_utf8_lossy(value).into_owned());
        let seen = match after {
            Some((written, _)) => Seen::AfterWrite { value, written },
            None => Seen::Read(value),
        };
        self.known.insert(key, entry.version);
        self.record(key, Sighting { invoked, completed: now(), version: entry.version, seen });
    }

    /// Returns the version and the token of a successful append.
    async fn append(
        &self,
        key: &'static str,
        value: String,
        expected: Option<u64>,
    ) -> Option<(u64, Token)> {
        let (invoked, append) = (now(), Append::new().put(key, value.clone()));
        self.ledgers
            .borrow_mut()
            .entry(key)
            .or_default()
            .writes
            .insert(value.clone(), Write { invoked, expected });
        let append = expected
            .into_iter()
            .fold(append, |it, version| it.expect(key, Expect::Version(version)));
        let (version, seen, token) = match self.keys.append(append).await {
            Ok(appended) => (appended.versions[0], Seen::Written(value), Some(appended.token)),
            Err(AppendError::Conflict(conflict)) => {
                (conflict.failed[0].version, Seen::Refused(value), None)
            }
            Err(err) => {
                self.stage.trace.line(format_args!("{value} has no outcome: {err}"));
                return None;
            }
        };
        self.record(key, Sighting { invoked, completed: now(), version, seen });
        token.map(|token| (version, token))
    }

    fn record(&self, key: &'static str, sighting: Sighting) {
        self.stage.trace.line(format_args!("{} key {key} {sighting:?}", self.name));
        self.ledgers.borrow_mut().entry(key).or_default().sightings.push(sighting);
    }
}

/// Each record's version and value.
async fn read_history(keys: &Keys, key: &'static str) -> Result<Vec<(u64, String)>, Failure> {
    let (mut pages, mut history) = (keys.history(key).page_records(50), Vec::new());
    while let Some(record) = pages.next().await? {
        history.push((
            record.version(),
            String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned(),
        ));
    }
    Ok(history)
}

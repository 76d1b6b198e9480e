//! Golden scripts for one queue in a partition.
//!
//! `queue` sets the rules, and `admit` reads the next record. `at` sets the clock and fires the
//! timers. Each command is replicated before the next one runs, and prints the table if it changed.

use std::fmt::Write as _;
use std::sync::Arc;

use tidelog_state::queue::{
    Action, Backlog, DeadLetterTarget, Entry, EntryState, LeaseId, QueueSettings,
};
use tidelog_types::{Offset, Timestamp};

use super::{Replica, queue, record};
use crate::golden::{arg, run_all, text_arg};

struct Runner {
    replica: Replica,
    backlog: Backlog,
    now: Timestamp,
}

#[test]
fn scripts() {
    run_all("queue", || Runner::new(QueueSettings::default()), Runner::run);
}

impl Runner {
    fn new(settings: QueueSettings) -> Self {
        let backlog = Backlog::start(Arc::new(queue("jobs", settings)), Offset::ZERO);
        Self { replica: Replica::with_records(100), backlog, now: Timestamp(0) }
    }

    fn run(&mut self, words: &[&str]) -> String {
        let before = self.backlog.table().clone();
        let mut output = self.execute(words);
        self.replica.commit(&mut self.backlog);
        if *self.backlog.table() != before {
            output += if output.is_empty() { "" } else { "\n" };
            output += &self.show();
        }
        output
    }

    fn execute(&mut self, words: &[&str]) -> String {
        let (backlog, now) = (&mut self.backlog, self.now);
        let offset = || Offset(words[1].parse().unwrap());
        let lease = LeaseId::new(arg(words, "lease", 1));
        match words[0] {
            "queue" => *self = Self::new(settings(words)),
            "admit" => {
                for _ in 0..arg(words, "count", 1) {
                    let mut record = record(backlog.table().cursor.0, now);
                    record.key = number(words, "key").map(|key| key as u32);
                    record.due = number(words, "due").map(|due| Timestamp(due as i64));
                    record.ttl_ms = number(words, "ttl");
                    backlog.admit(&record, now);
                }
            }
            "at" => {
                self.now = Timestamp(words[1].parse().unwrap());
                backlog.fire_timers(self.now);
            }
            "lease" => {
                assert!(backlog.leasable().any(|it| it == offset()), "{words:?}");
                backlog.lease(offset(), lease, arg(words, "for", 100), now);
            }
            "lease-run" => {
                let mut next = Some(offset());
                while let Some(offset) = next {
                    backlog.lease(offset, lease, arg(words, "for", 100), now);
                    next = backlog.next_of_key(offset);
                }
            }
            "requeue" => {
                for _ in 0..arg(words, "times", 1) {
                    backlog.lease(offset(), lease, 100, now);
                    backlog.settle(offset(), lease, &Action::Release { delay_ms: 0 }, now);
                }
            }
            "finish" => backlog.finish(offset()),
            "revive" => backlog.revive(&record(offset().0, Timestamp(0)), now),
            "seek" => backlog.seek(offset()),
            "fail-over" => *backlog = self.replica.fail_over(backlog.queue(), now),
            "purge" => return format!("{} purged", backlog.purge(offset())),
            "trim" => return format!("{} unfinished records lost", backlog.trim(offset())),
            "drop-head" => return backlog.drop_head(now).to_string(),
            "suspect" => return backlog.is_suspect(offset()).to_string(),
            "next-timer" => {
                return backlog.next_timer().map_or("none".into(), |it| it.0.to_string());
            }
            _ => return format!("{:?}", backlog.settle(offset(), lease, &action(words), now)),
        }
        String::new()
    }

    fn show(&self) -> String {
        let leasable: Vec<_> = self.backlog.leasable().map(|offset| offset.0).collect();
        let mut text = format!("cursor {}, leasable {leasable:?}", self.backlog.table().cursor);
        for (offset, entry) in &self.backlog.table().entries {
            write!(text, "\n{offset}: {}", show_entry(entry)).unwrap();
        }
        text
    }
}

fn number(words: &[&str], key: &str) -> Option<u64> {
    text_arg(words, key).map(|value| value.parse().unwrap())
}

fn settings(words: &[&str]) -> QueueSettings {
    let mut settings = QueueSettings::default();
    (settings.delivery_limit, settings.ttl_ms) = (number(words, "limit"), number(words, "ttl"));
    settings.backoff_min_ms = arg(words, "backoff-min", 0);
    settings.backoff_max_ms = arg(words, "backoff-max", 0);
    settings.ordered = words.contains(&"ordered");
    settings.discards_expired = words.contains(&"discards-expired");
    if words.contains(&"dead-letters") {
        settings.dead_letter = DeadLetterTarget::Queue("jobs.dlq".into());
    }
    settings.check().unwrap();
    settings
}

fn action(words: &[&str]) -> Action {
    let error = text_arg(words, "error").unwrap_or_default().to_owned();
    match words[0] {
        "ack" => Action::Ack,
        "retry" => Action::Retry { delay_ms: number(words, "delay"), error },
        "release" => Action::Release { delay_ms: arg(words, "delay", 0) },
        "return" => Action::Return,
        "reject" => Action::Reject { error },
        "renew" => Action::Renew { lease_ms: arg(words, "for", 100) },
        "reclaim" => Action::Reclaim { lease_ms: arg(words, "for", 100) },
        other => panic!("unknown command {other}"),
    }
}

fn show_entry(entry: &Entry) -> String {
    let mut text = match &entry.state {
        EntryState::Available => "available".to_owned(),
        EntryState::Leased(until) => format!("lease {} until {}", entry.lease.0, until.0),
        EntryState::Waiting(until) => format!("waiting until {}", until.0),
        EntryState::Dying { reason, error, .. } => format!("dying, {} {error:?}", reason.name()),
    };
    if entry.deliveries > 0 {
        write!(text, ", delivered {}, failed {}", entry.deliveries, entry.failures).unwrap();
    }
    if let Some(time) = entry.expires {
        write!(text, ", expires {}", time.0).unwrap();
    }
    text
}

//! Queues with finished, failed and dead-lettered records. Each sample holds them twice: in
//! snapshots under the name [`IN_SNAPSHOT`], and in log entries under [`IN_LOG`].

use super::ask;
use crate::stage::{Stage, until};

/// The queue that is written before the last snapshots.
pub(super) const IN_SNAPSHOT: &str = "queue-in-snapshot";
/// The queue that is written after them.
pub(super) const IN_LOG: &str = "queue-in-log";

/// Creates the queue `name`, in which only "failed" and "ready" are left to deliver.
pub(super) async fn write(stage: &Stage, name: &str) {
    let queue =
        |args: &[&str]| ask(stage, &[&["queue", args[0], name], &args[1..]].concat(), b"").stdout;
    queue(&["create", "--ordered", "--delivery-limit", "2", "--backoff-min", "1ms"]);
    let dead_letters = format!("{name}.dlq");
    for topic in [name, &dead_letters] {
        ask(
            stage,
            &["topic", "config", topic, "--set", "retention.ms=-1", "--set", "segment.bytes=4096"],
            b"",
        );
    }
    // Delete the segments in which the queue's state begins, so that the partition's snapshot has it.
    for _ in 0..4 {
        queue(&["send", &"trimmed ".repeat(400)]);
        queue(&["receive"]);
    }
    ask(stage, &["topic", "trim", name, "--before", "end", "--yes"], b"");
    for (value, then) in [("acked", "ack"), ("rejected", "reject"), ("failed", "retry")] {
        queue(&["send", value, "-k", "one key"]);
        assert_eq!(queue(&["receive", "--then", then]), format!("{value}\n"));
    }
    queue(&["send", "ready", "-k", "one key"]);
    let is_written =
        async || !ask(stage, &["consume", &dead_letters, "--until", "end"], b"").stdout.is_empty();
    until("the dead letter is written", is_written).await;
}

/// Checks what [`write`] has stored under both names.
pub(super) fn check(stage: &Stage) {
    for name in [IN_SNAPSHOT, IN_LOG] {
        let receive = |queue: &str, args: &[&str]| {
            ask(stage, &[&["queue", "receive", queue, "--wait", "30s"], args].concat(), b"").stdout
        };
        // The second failure reaches the delivery limit.
        assert_eq!(receive(name, &["--then", "retry"]), "failed\n");
        assert_eq!(receive(name, &[]), "ready\n");
        assert_eq!(receive(&format!("{name}.dlq"), &["-n", "2"]), "rejected\nfailed\n");
    }
}

/// The start of the names of the queues with priorities.
pub(super) const URGENT: &str = "urgent-";

/// Creates a queue with priorities, in which one record is acked and four are ready.
pub(super) fn write_priorities(stage: &Stage, name: &str) {
    let name = &format!("{URGENT}{name}");
    let queue =
        |args: &[&str]| ask(stage, &[&["queue", args[0], name], &args[1..]].concat(), b"").stdout;
    queue(&["create", "--priority-max", "5", "--no-dead-letter-queue"]);
    let configs = ["--set", "retention.ms=-1", "--set", "segment.bytes=4096"];
    ask(stage, &[&["topic", "config", name], &configs[..]].concat(), b"");
    for _ in 0..4 {
        queue(&["send", &"trimmed ".repeat(400)]);
        queue(&["receive"]);
    }
    ask(stage, &["topic", "trim", name, "--before", "end", "--yes"], b"");
    queue(&["send", "low 1", "low 2"]);
    queue(&["send", "acked", "high 1", "high 2", "--priority", "5"]);
    assert_eq!(queue(&["receive"]), "acked\n");
}

/// Checks what [`write_priorities`] has stored under both names.
pub(super) fn check_priorities(stage: &Stage) {
    for name in [IN_SNAPSHOT, IN_LOG] {
        let receive = ["queue", "receive", &format!("{URGENT}{name}"), "--wait", "30s", "-n", "4"];
        assert_eq!(ask(stage, &receive, b"").stdout, "high 1\nhigh 2\nlow 1\nlow 2\n");
    }
}

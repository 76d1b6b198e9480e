//! The state of the safe defaults: a topic whose keys are known to be placed, and a changed queue
//! whose topic has another reader.

use super::ask;
use crate::command::run;
use crate::stage::Stage;

/// The prefix of the names that are written before the last snapshots.
pub(super) const IN_SNAPSHOT: &str = "defaults-in-snapshot";
/// The prefix of those that are written after them.
pub(super) const IN_LOG: &str = "defaults-in-log";

fn out(stage: &Stage, command: &str, input: &str) -> String {
    ask(stage, &Vec::from_iter(command.split(' ')), input.as_bytes()).stdout
}

pub(super) fn write(stage: &Stage, name: &str) {
    out(stage, &format!("topic create {name}-keys -p 2 -c retention.ms=-1"), "");
    out(stage, &format!("produce {name}-keys -K :"), "a:1\nb:2\nc:3\n");
    out(stage, &format!("topic config {name}-keys --set key.index=true"), "");
    out(stage, &format!("key get {name}-keys a"), "");

    out(stage, &format!("queue create {name}-jobs --partitions 1 --no-dead-letter-queue"), "");
    out(stage, &format!("queue config {name}-jobs --set lease=7m"), "");
    out(stage, &format!("queue send {name}-jobs job"), "");
    assert_eq!(
        out(stage, &format!("consume {name}-jobs -g {name} --from start -n 1"), ""),
        "job\n"
    );
}

pub(super) fn check(stage: &Stage) {
    let bootstrap = stage.cluster.bootstrap().join(",");
    for name in [IN_SNAPSHOT, IN_LOG] {
        let keys = format!("{name}-keys");
        assert_eq!(out(stage, &format!("key get {keys} b"), ""), "2\n");
        let grown =
            run(&["topic", "add-partitions", &keys, "--total", "3", "-y", "-b", &bootstrap]);
        assert!(grown.stderr.contains("topic copy"), "{}", grown.stderr);

        assert!(out(stage, &format!("queue config {name}-jobs"), "").contains("lease\t7m"));
        // Without the group, only the stored flag keeps the topic.
        out(stage, &format!("group delete {name} --yes"), "");
        out(stage, &format!("queue delete {name}-jobs --yes"), "");
        out(stage, &format!("topic describe {name}-jobs"), "");
    }
}

//! Where groups and readers start in empty and added partitions.

use rustix::process::Signal;

use super::{GROUP, Shell, lines, sorted};
use crate::stage::{TOPIC, until};

impl Shell {
    /// Runs a batch job that consumes with `--from end` until the end of the topic.
    #[track_caller]
    fn run_job(&self, group: &str) -> Vec<String> {
        sorted(lines(self.run(&format!("consume {TOPIC} -g {group} --from end --until end"))))
    }

    #[track_caller]
    fn grow_to(&self, total: u32) {
        self.run(&format!("topic add-partitions {TOPIC} --total {total} -y")).succeeded();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_group_skips_nothing_in_empty_or_added_partitions() {
    let mut shell = Shell::open().await;
    assert!(shell.run_job(GROUP).is_empty());
    let written = shell.produce(1);
    assert_eq!(shell.run_job(GROUP), written, "the topic was empty at the first run");

    shell.grow_to(4);
    shell.write("orders -p 3", "trimmed\nadded\n");
    shell.run("topic trim orders -p 3 --before 1 -y").succeeded();
    assert_eq!(shell.lag("lag_records"), [0, 0, 0, 1], "lag includes the added partition");
    assert_eq!(shell.run_job(GROUP), ["added"]);

    // A seek in the other partitions does not hide that a partition is new.
    shell.grow_to(5);
    shell.write("orders -p 4", "later\n");
    let others = "orders/0,orders/1,orders/2,orders/3";
    shell.run(&format!("group seek {GROUP} --to end --topic {others} -y")).succeeded();
    assert_eq!(shell.run_job(GROUP), ["later"]);

    // The start policy still applies to partitions that are older than a group.
    assert!(shell.run_job("fresh").is_empty());
    shell.run("group seek partial --to start --topic orders/0 -y").succeeded();
    assert_eq!(shell.run_job("partial"), written[..1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn running_members_and_readers_read_an_added_partition_from_its_beginning() {
    let mut shell = Shell::open().await;
    let commands = [
        shell.member(&["--from", "end"]),
        shell.spawn(&["consume", TOPIC, "--from", "end"]),
        shell.spawn(&["tail", TOPIC, "-n", "0"]),
    ];
    until("all commands are reading", async || {
        shell.write("orders -p 0", "probe\n");
        commands.iter().all(|command| !command.lines().is_empty())
    })
    .await;
    shell.grow_to(4);
    shell.write("orders -p 3", "added\n");
    for command in commands {
        until("the record is printed", async || command.lines().contains(&"added".into())).await;
        command.stop(Signal::TERM);
    }
}

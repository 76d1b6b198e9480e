//! The examples at the end of a command's help. `tests/compat/administration/test_help.py` runs them.

use clap::Command;

/// The line before the examples.
pub const HEADING: &str = "Examples:\n";

/// Each command's examples, as a purpose and a shell line.
#[rustfmt::skip]
const EXAMPLES: &[(&str, &[(&str, &str)])] = &[
    ("topic create", &[
        ("Create a topic with 6 partitions", "tidelog topic create orders --partitions 6"),
        ("Keep records for 30 days", "tidelog topic create payments --config retention.ms=30d"),
    ]),
    ("topic list", &[
        ("List all topics", "tidelog topic list"),
        ("List the topics that match a pattern", "tidelog topic list 'order*'"),
    ]),
    ("topic describe", &[
        ("Show each partition's leader and offsets, and the configs", "tidelog topic describe orders"),
    ]),
    ("topic delete", &[
        ("Delete a topic without a prompt", "tidelog topic delete payments --yes"),
    ]),
    ("topic add-partitions", &[
        ("See how many keys would move", "tidelog topic add-partitions orders --total 8 --dry-run"),
        ("Grow to 8 partitions", "tidelog topic add-partitions orders --total 8"),
    ]),
    ("topic copy", &[
        ("Copy into fewer partitions; orders becomes read-only", "tidelog topic copy orders orders-v2 --partitions 4"),
    ]),
    ("topic mode", &[
        ("Stop all producers", "tidelog topic mode orders --read-only"),
        ("Accept writes again", "tidelog topic mode orders --writable"),
    ]),
    ("topic restore", &[
        ("Bring back a deleted topic that had remote.storage.enable=true", "tidelog topic restore clicks"),
    ]),
    ("topic set-replication-factor", &[
        ("Keep 5 replicas of each partition", "tidelog topic set-replication-factor payments 5 --wait 10m"),
    ]),
    ("topic trim", &[
        ("Delete the records that are older than a week", "tidelog topic trim orders --before @-7d"),
    ]),
    ("topic config", &[
        ("Show the configs", "tidelog topic config orders"),
        ("Keep records for 30 days", "tidelog topic config orders --set retention.ms=30d"),
        ("Return to the default", "tidelog topic config orders --delete retention.ms"),
    ]),
    ("topic defaults", &[
        ("Keep records for 14 days, unless a topic says otherwise", "tidelog topic defaults --set retention.ms=14d"),
    ]),
    ("topic export", &[
        ("Write a topic and its groups' offsets to a file", "tidelog topic export orders --to orders.jsonl"),
    ]),
    ("topic import", &[
        ("Create a topic from an exported file", "tidelog topic import orders.jsonl --into orders-restored"),
    ]),
    ("produce", &[
        ("Produce one record with a key", "echo 'created' | tidelog produce orders --key order-1"),
        ("Take each line's key from the text before its colon", "printf 'order-1:paid\\norder-2:created\\n' | tidelog produce orders --key-separator :"),
    ]),
    ("consume", &[
        ("Print all records, and exit", "tidelog consume orders --until end"),
        ("Print the last hour with partitions, offsets and keys", "tidelog consume orders --from @-1h --until end --format '%p %o %k %v\\n'"),
        ("Continue where the group billing has stopped, and commit", "tidelog consume orders --group billing --until end"),
    ]),
    ("group list", &[
        ("List the groups with their lag", "tidelog group list"),
    ]),
    ("group describe", &[
        ("Show the members", "tidelog group describe billing"),
        ("Show the lag of each partition", "tidelog group describe billing --lag"),
    ]),
    ("group seek", &[
        ("Preview a replay of the last hour", "tidelog group seek billing --to @-1h --dry-run"),
        ("Skip all waiting records of one topic", "tidelog group seek billing --to end --topic orders"),
    ]),
    ("group delete", &[
        ("Delete a group whose members have all stopped", "tidelog group delete billing"),
    ]),
    ("group delete-offsets", &[
        ("Forget a topic that the group no longer reads", "tidelog group delete-offsets billing --topic payments"),
    ]),
    ("cluster info", &[
        ("Show the cluster's ID and its controller", "tidelog cluster info"),
    ]),
    ("cluster health", &[
        ("Check once", "tidelog cluster health"),
        ("Wait until the cluster is healthy, as after a restart", "tidelog cluster health --exit-when-healthy"),
    ]),
    ("cluster can-stop", &[
        ("Before a restart, wait until it is safe, and hold off other restarts", "tidelog cluster can-stop 2 --wait 10m --reserve"),
        ("Call the restart off", "tidelog cluster can-stop 2 --release"),
    ]),
    ("cluster pre-stop", &[
        ("In the container of broker 1", "tidelog cluster pre-stop 1 --bootstrap 127.0.0.1:7071 --wait 5m"),
    ]),
    ("cluster brokers", &[
        ("List the brokers with all details", "tidelog cluster brokers --output wide"),
    ]),
    ("cluster config", &[
        ("Show the settings", "tidelog cluster config"),
        ("Rebuild the replicas of a broker that has been down for 30 minutes", "tidelog cluster config --set replicas.rebuild_after=30m"),
    ]),
    ("cluster drain", &[
        ("Move all replicas off broker 5, and wait for the moves", "tidelog cluster drain 5"),
    ]),
    ("cluster remove", &[
        ("Remove broker 5 after its drain", "tidelog cluster remove 5"),
    ]),
    ("cluster stop-waiting", &[
        ("Resume the partitions that wait for broker 3, which will not return", "tidelog cluster stop-waiting 3"),
    ]),
    ("cluster replace", &[
        ("Admit broker 3, which is running with a new, empty disk", "tidelog cluster replace 3"),
    ]),
    ("cluster rebalance", &[
        ("Preview the moves", "tidelog cluster rebalance --dry-run"),
        ("Show what the balancer is doing", "tidelog cluster rebalance --status"),
    ]),
    ("cluster resize", &[
        ("Shrink to the brokers 1 to 3", "tidelog cluster resize 3"),
    ]),
    ("cluster export", &[
        ("Write the files for `tidelog apply` to the folder cluster", "tidelog cluster export cluster"),
    ]),
    ("cluster restore", &[
        ("On a new cluster with the lost cluster's remote.url, preview the restore", "tidelog cluster restore --dry-run"),
        ("Restore, and own the objects from now on", "tidelog cluster restore --take-over"),
    ]),
    ("cluster finalize-upgrade", &[
        ("Show the features that would be enabled", "tidelog cluster finalize-upgrade --dry-run"),
        ("Enable them, once all brokers run the new version", "tidelog cluster finalize-upgrade"),
    ]),
    ("cluster log-level", &[
        ("Log more on one broker", "tidelog cluster log-level debug --broker 2"),
        ("Return to the default on all brokers", "tidelog cluster log-level info"),
    ]),
];

/// Appends the examples to the help of `command` and its subcommands. `path` is the command's words
/// after `tidelog`.
pub(super) fn add(command: Command, path: &str) -> Command {
    let command = command.mut_subcommands(|sub| {
        let path = format!("{path} {}", sub.get_name());
        add(sub, path.trim_start())
    });
    let Some((_, examples)) = EXAMPLES.iter().find(|(name, _)| *name == path) else {
        return command;
    };
    let lines = examples.iter().map(|(purpose, line)| format!("  # {purpose}\n  {line}"));
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    command.after_help(format!("{notes}{HEADING}{}", Vec::from_iter(lines).join("\n\n")))
}

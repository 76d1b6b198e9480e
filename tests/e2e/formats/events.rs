//! A versioned topic and a subject with a reference. Each sample holds them twice: in the metadata's
//! snapshot under the name [`IN_SNAPSHOT`], and in log entries under [`IN_LOG`].

use super::ask;
use crate::stage::Stage;

/// The topic that is written before the last snapshots.
pub(super) const IN_SNAPSHOT: &str = "keys-in-snapshot";
/// The topic that is written after them.
pub(super) const IN_LOG: &str = "keys-in-log";

const ITEM: &str = r#"{"type":"enum","name":"Item","symbols":["TEA"]}"#;
const ITEMS: &str = r#"{"type":"array","items":"Item"}"#;

pub(super) fn out(stage: &Stage, command: &str, input: &str) -> String {
    ask(stage, &Vec::from_iter(command.split(' ')), input.as_bytes()).stdout
}

pub(super) fn write(stage: &Stage, name: &str) {
    out(
        stage,
        &format!("topic create {name} -c key.versions=true -c key.partition.delimiter=/"),
        "",
    );
    out(stage, &format!("key append {name} a/1 first second --put a/2=other"), "");
    out(stage, &format!("schema register {name}.item - --type avro"), ITEM);
    out(stage, &format!("schema config {name}-value --compatibility none"), "");
    out(stage, &format!("schema register {name}-value - --type json"), "true");
    out(
        stage,
        &format!("schema register {name}-value - --type avro --reference Item={name}.item"),
        ITEMS,
    );
    out(stage, &format!("schema delete {name}-value --version 1 --yes"), "");
    out(stage, &format!("schema config {name}.item --mode readonly"), "");
}

/// Checks what [`write`] has stored under both names.
pub(super) fn check(stage: &Stage) {
    for name in [IN_SNAPSHOT, IN_LOG] {
        out(stage, &format!("key append {name} a/1 third --expect 2 --expect a/2=1"), "");
        assert_eq!(
            out(stage, &format!("key history {name} a/1 -f %n%v"), ""),
            "1first2second3third"
        );
        let again = out(
            stage,
            &format!("schema register {name}-value - --type avro --reference Item={name}.item"),
            ITEMS,
        );
        assert!(again.starts_with("version 2 "), "{again}");
        assert!(out(stage, "schema list", "").contains(&format!("{name}-value\tAVRO\t2\t")));
        assert!(out(stage, &format!("schema config {name}.item"), "").contains("READONLY"));
    }
}

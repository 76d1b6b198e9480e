//! `tidelog key`, `tidelog schema` and `tidelog why`.

use crate::command::{Ended, run_on_terminal, run_with};
use crate::stage::Stage;

/// Runs a command, whose words are separated by spaces.
fn ask(stage: &Stage, command: &str, input: &[u8]) -> Ended {
    let bootstrap = stage.cluster.bootstrap().join(",");
    run_with(&Vec::from_iter(command.split(' ').chain(["-b", &bootstrap])), input)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_appended_read_and_restored_from_a_backup() {
    let stage = Stage::ready().await;
    let out = |command: &str| ask(&stage, command, b"").succeeded().stdout;
    out("topic create seats --partitions 3 -c key.versions=true -c key.partition.delimiter=/");
    let written = ask(
        &stage,
        "key append seats f/1 ada grace --put f/2=alan --expect 0 --expect f/2=absent -o json",
        b"",
    )
    .item();
    assert_eq!(written["versions"], serde_json::json!([1, 2, 1]));
    ask(&stage, "key append seats f/1 late --expect 1", b"")
        .refused(7, &["is at version 2, expected 1"]);
    ask(&stage, "key append seats f/1 v --expect soon", b"").refused(2, &["--expect takes"]);
    ask(&stage, "produce seats -k f/1", b"v\n").refused(1, &["key append"]);
    assert_eq!(
        out(&format!("key get seats f/1 --after {}", written["token"].as_str().unwrap())),
        "grace\n"
    );
    assert_eq!(out(r"key history seats f/1 --reverse -f %n:%v\n"), "2:grace\n1:ada\n");
    assert_eq!(out("key watch seats -n 2"), "f/1\tgrace\nf/2\talan\n");
    out("key append seats f/2 --delete --id once");
    assert!(out("key append seats f/2 --delete --id once").contains("an earlier attempt"));
    ask(&stage, "key get seats f/2", b"").refused(1, &["is deleted, at version 2"]);
    ask(&stage, "topic trim seats --before end --yes", b"").refused(1, &["--force"]);

    let backup = stage.dir().join("seats.jsonl").display().to_string();
    out(&format!("topic export seats --to {backup}"));
    out(&format!("topic import {backup} --into copy"));
    assert_eq!(out("key scan copy --prefix f/"), "f/1\tgrace\n");
    out("key append copy f/2 back --expect 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_are_escaped_only_on_a_terminal() {
    let stage = Stage::ready().await;
    ask(&stage, "topic create notes -c key.index=true", b"").succeeded();
    ask(&stage, "key append notes a\tb c\nd\x1b[2J", b"").succeeded();
    assert_eq!(ask(&stage, "key scan notes", b"").succeeded().stdout, "a\tb\tc\nd\x1b[2J\n");
    let bootstrap = stage.cluster.bootstrap().join(",");
    let shown = run_on_terminal(&["key", "scan", "notes", "-b", &bootstrap]);
    assert_eq!(shown, "a\\tb\tc\\nd\\u{1b}[2J\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_managed_and_their_records_decoded() {
    let stage = Stage::ready().await;
    let out = |command: &str, input: &[u8]| ask(&stage, command, input).succeeded().stdout;
    let schema = |more: &str| {
        format!(
            "\u{feff}{{\"type\": \"record\", \"name\": \"Order\",\r\n\"fields\": [{{\"name\": \"id\", \"type\": \"int\"}}{more}]}}"
        )
    };
    let (register, optional) = (
        "schema register orders-value - --type avro",
        r#", {"name": "note", "type": "string", "default": ""}"#,
    );
    assert!(
        out(register, schema("").as_bytes())
            .contains("version 1 of subject orders-value has schema id 1")
    );
    let required = schema(r#", {"name": "note", "type": "string"}"#);
    ask(&stage, "schema check orders-value - --type avro", required.as_bytes())
        .refused(1, &["note", "READER_FIELD_MISSING_DEFAULT_VALUE"]);
    ask(&stage, "schema register orders-value -", b"").refused(2, &["--type"]);
    out(register, schema(optional).as_bytes());
    assert!(
        out("schema diff orders-value 1", b"")
            .lines()
            .any(|line| line.starts_with('+') && line.contains("note"))
    );
    assert!(!out("schema get --id 1", b"").contains("note"));
    assert!(
        out("schema config orders-value --compatibility full-transitive --mode readonly", b"")
            .contains("FULL_TRANSITIVE")
    );
    ask(&stage, "schema delete orders-value --yes", b"").refused(1, &["READONLY"]);
    assert!(out("schema config orders-value --reset", b"").contains("BACKWARD"));
    assert_eq!(
        ask(&stage, "schema list -o json", b"").items()[0]["versions"],
        serde_json::json!([1, 2])
    );

    out("produce orders", b"\0\0\0\0\x01\x54\n\0\0\0\0\x09unknown\n");
    assert_eq!(out("consume orders --until end", b""), "{\"id\":42}\n\0\0\0\0\tunknown\n");
    assert_eq!(out("consume orders -n 1 --raw", b""), "\0\0\0\0\x01T\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_prints_a_tree_and_keeps_control_characters_out() {
    let stage = Stage::ready().await;
    ask(&stage, "topic create events", b"").succeeded();
    for headers in
        ["ce_id=a -H ce_type=Placed", "ce_id=b -H ce_type=Paid\x1b[2J -H ce_causationid=a"]
    {
        ask(&stage, &format!("produce events -H {headers}"), b"v\n").succeeded();
    }
    let tree = ask(&stage, "why events/0@1", b"").succeeded().stdout;
    assert!(tree.contains("Placed") && tree.contains("└ Paid") && !tree.contains('\x1b'), "{tree}");
    assert_eq!(ask(&stage, "why a -o json", b"").item()["events"][1]["depth"], 1);
    ask(&stage, "why c --within 5m", b"")
        .refused(1, &["no event has the id \"c\" in the last 300 s"]);
}

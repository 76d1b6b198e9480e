//! Generates the table of APIs in `docs/kafka.md` from what a broker advertises.

use std::fs;

use tidelog_kafka_wire::ApiKey;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/kafka.md");
const HEADER: &str = "| API | Key | Versions |\n|---|---:|---|\n";

#[test]
fn page_lists_the_served_apis() {
    let row = |api: &ApiKey| {
        let (min, max) = api.versions().into_inner();
        let versions = if min == max { min.to_string() } else { format!("{min} to {max}") };
        format!("| {api} | {} | {versions} |\n", api.number())
    };
    let page = fs::read_to_string(PAGE).unwrap();
    let (before, table) = page.split_once(HEADER).unwrap();
    let after: String =
        table.split_inclusive('\n').skip_while(|line| line.starts_with('|')).collect();
    let expected =
        [before, HEADER, &ApiKey::ALL.iter().map(row).collect::<String>(), &after].concat();
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(PAGE, expected).unwrap();
    }
    assert!(page == expected, "docs/kafka.md is out of date: run this test with UPDATE=1");
}

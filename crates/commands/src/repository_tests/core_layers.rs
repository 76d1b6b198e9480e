//! Checks the layers inside `crates/core`, which ARCHITECTURE.md describes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The top modules, lowest first. A module may import only those of earlier lines and of its own.
const LAYERS: &[&[&str]] = &[
    &["docs_test"],
    &["inventory_page"],
    &["endpoint"],
    &["plural"],
    &["config", "limits"],
    &["network"],
    &["outbound"],
    &["request"],
    &["counters"],
    &["tasks"],
    &["maps"],
    &["faults"],
    &["environment"],
    &["identity"],
    &["startup_error"],
    &["auth"],
    &["clients"],
    &["tls"],
    // The partition layer.
    &["cluster"],
    &["partition"],
    &["index"],
    &["gate"],
    // The caller.
    &["session", "security"],
    // The features.
    &["key_placement"],
    &["queue_readers"],
    &["coordinator"],
    &["schemas"],
    &["transactions"],
    &["produce"],
    &["fetch"],
    &["groups"],
    &["queues"],
    &["keys"],
    &["causes"],
    &["preview"],
    &["topics"],
    &["move_reports"],
    &["mirror"],
    &["tiering"],
    &["replicas"],
    &["controller"],
    &["operations"],
    &["admin"],
    &["activity"],
    // What ties them together.
    &["calls"],
    &["audit_writer"],
    &["metrics"],
    &["peer"],
    &["formats"],
    &["bootstrap"],
    &["core"],
];

/// The names that every module may use: the shared state, and a type of `tidelog-proto`.
const SHARED: [&str; 2] = ["Core", "Error"];

/// The methods of `tidelog_raft::Partition` that read its log or propose records.
const LOG_ACCESS: [&str; 13] = [
    ".read_remote(",
    ".read_shared(",
    "partition.read(",
    ".aborted_among(",
    ".offset_at(",
    ".append_time_at(",
    ".term_end(",
    "partition.produce(",
    "partition.enqueue(",
    ".enqueue_at(",
    ".enqueue_mirrored(",
    ".enqueue_transactional(",
    ".append_marker(",
];

/// Each source file by its path below `src`, without its comments and its unit tests.
fn sources() -> BTreeMap<String, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/src");
    let mut pending = vec![root.clone()];
    let mut sources = BTreeMap::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if !path.ends_with("tests.rs") {
            let text = fs::read_to_string(&path).unwrap();
            let product = text.split("#[cfg(test)]\nmod tests").next().unwrap();
            let code = product.lines().map(str::trim).filter(|line| !line.starts_with("//"));
            let name = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
            sources.insert(name, code.collect());
        }
    }
    sources
}

fn first_name(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').find(|name| !name.is_empty()).unwrap()
}

/// The first segment of each path that follows `root`, as in `root::a::B` or `root::{a, b::C}`.
fn names_after<'a>(code: &'a str, root: &str) -> Vec<&'a str> {
    let after = |rest: &'a str| match rest.strip_prefix('{') {
        Some(list) => {
            let items = list.split(';').next().unwrap().trim_end_matches(['}', ',']);
            items.split(',').map(first_name).collect()
        }
        None => vec![first_name(rest)],
    };
    code.split(root).skip(1).flat_map(after).collect()
}

/// The module of each name that `lib.rs` exports.
fn exports(lib: &str) -> BTreeMap<&str, &str> {
    let paths = lib.split("pub use ").skip(1).map(|rest| rest.split(';').next().unwrap());
    let mut exports = BTreeMap::new();
    for path in paths.map(|path| path.trim_start_matches("self::")) {
        let names = path.rsplit("::").next().unwrap().split([',', '{', '}']);
        exports.extend(
            names
                .filter_map(|name| name.split(' ').next_back())
                .map(|name| (name, first_name(path))),
        );
    }
    exports
}

fn layer(module: &str) -> usize {
    let found = LAYERS.iter().position(|modules| modules.contains(&module));
    found.unwrap_or_else(|| panic!("{module} has no layer"))
}

/// The files whose code contains one of `patterns`.
fn files_with(patterns: &[&str]) -> Vec<String> {
    let mut sources = sources();
    sources.retain(|_, code| patterns.iter().any(|pattern| code.contains(pattern)));
    assert!(!sources.is_empty(), "no file contains {patterns:?}");
    sources.into_keys().collect()
}

#[test]
fn no_module_imports_one_above_it() {
    let mut sources = sources();
    let lib = sources.remove("lib.rs").unwrap();
    let exports = exports(&lib);
    let mut upward = Vec::new();
    for (path, code) in &sources {
        let depth = path.trim_end_matches("/mod.rs").split('/').count();
        assert!(!code.contains(&"super::".repeat(depth)), "{path} must name the root as `crate`");
        let code = code.replace("core::Core", "Core");
        for name in names_after(&code, "crate::").into_iter().filter(|name| !SHARED.contains(name))
        {
            let is_module = LAYERS.concat().contains(&name);
            let module = if is_module { name } else { exports.get(name).unwrap_or(&name) };
            if layer(module) > layer(first_name(path)) {
                upward.push(format!("{path} imports {name} of {module}"));
            }
        }
    }
    assert_eq!(upward, [""; 0]);
}

#[test]
fn imports_are_found_in_lists_and_through_exports() {
    let code = "use crate::{Session, keys,};let x = crate::queues::route(a, b);";
    assert_eq!(names_after(code, "crate::"), ["Session", "keys", "queues"]);
    let exports = exports("pub use a::b::{C, d};pub use e::f as g;");
    assert_eq!([exports["C"], exports["d"], exports["g"]], ["a", "a", "e"]);
}

#[test]
fn only_the_partition_layer_reads_the_log_or_proposes_records() {
    let mut files = files_with(&LOG_ACCESS);
    files.retain(|path| !path.starts_with("partition/"));
    assert_eq!(files, [""; 0]);
}

/// A file that looks up a leader and also pauses has its own retry loop. `send_markers` looks up
/// leaders for its caller.
#[test]
fn only_one_loop_retries_at_a_leader() {
    let pausing = files_with(&["sleep(", "sleep_until(", "Backoff"]);
    let mut files = files_with(&["leader_of(", "live_leader(", "send_markers("]);
    files.retain(|path| pausing.contains(path));
    // Health is checked a second time before it fails. A receive chooses among partitions, and calls
    // each through `route`. Markers go to many leaders at once, and have no deadline.
    assert_eq!(
        files,
        [
            "cluster/route.rs",
            "operations/health.rs",
            "queues/relay/receive.rs",
            "transactions/coordinator/completion.rs"
        ]
    );
}

#[test]
fn only_calls_between_brokers_use_tonic() {
    let mut files = files_with(&["tonic::"]);
    files.retain(|path| !path.starts_with("peer/"));
    assert_eq!(files, ["cluster/connections.rs", "cluster/forward.rs"]);
}

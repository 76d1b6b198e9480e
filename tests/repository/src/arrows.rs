//! Checks that the dependencies between crates match the layering in ARCHITECTURE.md.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::crates_below;

/// The crates and the folders of crates that each one may depend on. The first match counts.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("base/types", &[]),
    ("base/remote", &["base/", "state"]),
    ("base/", &["base/types"]),
    ("log", &["base/types"]),
    ("state", &["base/types"]),
    ("proto", &["base/types"]),
    ("metadata", &["base/types", "state"]),
    ("raft", &["base/", "log", "metadata", "proto", "state"]),
    ("core", &["base/", "log", "metadata", "proto", "raft", "state"]),
    ("features/", &["base/", "core", "features/", "log", "metadata", "proto", "raft", "state"]),
    ("listeners/listener", &["base/", "core", "proto"]),
    // Without `core`, a listener reaches partitions only through a session.
    ("listeners/", &["base/", "features/", "listeners/", "proto"]),
    ("broker", &["base/", "core", "features/", "listeners/", "metadata", "proto"]),
    ("client", &["base/tls", "base/types", "proto"]),
    ("testing", &["base/", "broker"]),
    ("workload", &["base/types", "client"]),
    ("terminal", &["base/", "client", "metadata"]),
    ("admin/cluster", &["admin/topics", "base/", "client", "terminal"]),
    ("admin/", &["base/", "client", "metadata", "terminal"]),
    ("lab", &["base/", "client", "core", "terminal", "workload"]),
    ("cli", &["admin/", "base/", "broker", "client", "lab", "log", "terminal"]),
    // The checker verifies the other crates, so it must not share code with them.
    ("checker", &[]),
];

/// Crates that must not depend on an async runtime or on networking.
const WITHOUT_RUNTIME: &[&str] = &[
    "types",
    "state",
    "metadata",
    "log",
    "text",
    "kafka-wire",
    "amqp-wire",
    "auth",
    "schema",
    "checker",
];
const RUNTIME: &[&str] = &["tokio", "tokio-stream", "tonic", "prost", "futures-util", "openraft"];

struct Manifest {
    /// The path below `crates`, such as `base/types`.
    path: String,
    /// The folder's own name, with a prefix for the admin commands.
    folder: String,
    table: toml::Table,
}

impl Manifest {
    fn all() -> Vec<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let read = |folder: PathBuf| {
            let prefix = if folder.parent().unwrap().ends_with("admin") { "admin-" } else { "" };
            let name = format!("{prefix}{}", folder.file_name().unwrap().display());
            let path =
                folder.strip_prefix(root.join("crates")).map(|path| path.display().to_string());
            let table = fs::read_to_string(folder.join("Cargo.toml")).unwrap().parse().unwrap();
            Self { path: path.unwrap_or_else(|_| name.clone()), folder: name, table }
        };
        let checker = root.join("tests/checker");
        crates_below(&root.join("crates")).into_iter().chain([checker]).map(read).collect()
    }

    /// Returns the crate's dependencies, excluding dev-dependencies.
    fn dependencies(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        let sections = ["dependencies", "build-dependencies"];
        let targets = self.table.get("target").and_then(toml::Value::as_table);
        let tables = targets.into_iter().flat_map(|targets| targets.values());
        let tables = tables.filter_map(toml::Value::as_table).chain([&self.table]);
        for table in tables {
            for section in sections {
                let section = table.get(section).and_then(toml::Value::as_table);
                names.extend(section.into_iter().flat_map(|section| section.keys().cloned()));
            }
        }
        names
    }

    fn workspace_dependencies(&self) -> BTreeSet<String> {
        let names = self.dependencies();
        names.iter().filter_map(|name| name.strip_prefix("tidelog-")).map(str::to_owned).collect()
    }

    fn dev_dependencies(&self) -> BTreeSet<String> {
        let section = self.table.get("dev-dependencies").and_then(toml::Value::as_table);
        section.into_iter().flat_map(|section| section.keys().cloned()).collect()
    }
}

fn covers(pattern: &str, path: &str) -> bool {
    pattern == path || pattern.ends_with('/') && path.starts_with(pattern)
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let manifests = Manifest::all();
    for manifest in &manifests {
        let (_, allowed) = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(path, _)| covers(path, &manifest.path))
            .unwrap_or_else(|| panic!("{} is not listed here", manifest.path));
        for name in manifest.workspace_dependencies() {
            let used = &manifests.iter().find(|other| other.folder == name).unwrap().path;
            assert!(
                allowed.iter().any(|pattern| covers(pattern, used)),
                "{} uses {used}",
                manifest.path
            );
        }
    }
}

#[test]
fn packages_are_named_after_their_folders() {
    for manifest in Manifest::all() {
        let name = manifest.table["package"]["name"].as_str().unwrap();
        let expected = match manifest.folder.as_str() {
            "cli" => "tidelog".to_owned(),
            folder => format!("tidelog-{folder}"),
        };
        assert_eq!(name, expected);
    }
}

#[test]
fn pure_and_storage_crates_have_no_async_runtime() {
    for manifest in Manifest::all().iter().filter(|m| WITHOUT_RUNTIME.contains(&&*m.folder)) {
        for name in manifest.dependencies() {
            // The registry needs prost for its users' Protobuf schemas, not for gRPC.
            let is_exempt = (&*manifest.folder, name.as_str()) == ("schema", "prost");
            assert!(
                is_exempt || !RUNTIME.contains(&name.as_str()),
                "{} uses {name}",
                manifest.folder
            );
        }
    }
}

#[test]
fn the_checker_has_no_dependency_on_the_product() {
    let manifests = Manifest::all();
    let checker = manifests.iter().find(|manifest| manifest.folder == "checker").unwrap();
    let is_tidelog = |name: &String| name.starts_with("tidelog");
    assert!(!checker.dependencies().iter().chain(&checker.dev_dependencies()).any(is_tidelog));
}

#[test]
fn openraft_and_sled_are_each_used_by_one_crate() {
    for (name, home) in [("openraft", "raft"), ("sled", "core")] {
        for manifest in Manifest::all().iter().filter(|manifest| manifest.folder != home) {
            assert!(!manifest.dependencies().contains(name), "{} uses {name}", manifest.folder);
        }
    }
}

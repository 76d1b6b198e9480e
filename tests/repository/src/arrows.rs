//! Checks that the dependencies between crates match the layering in ARCHITECTURE.md.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The workspace crates that each crate may depend on.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("log", &["types"]),
    ("state", &["types"]),
    ("proto", &["types"]),
    ("kafka", &[]),
    ("amqp", &[]),
    ("tls", &["types"]),
    ("auth", &["types"]),
    ("schema", &["types"]),
    ("remote", &["state", "tls", "types"]),
    ("raft", &["log", "proto", "remote", "state", "types"]),
    (
        "core",
        &["auth", "kafka", "log", "proto", "raft", "remote", "schema", "state", "tls", "types"],
    ),
    // Without `raft`, `state` and `log`, a front end reaches partitions only through a session.
    ("broker", &["amqp", "auth", "core", "kafka", "proto", "types"]),
    ("client", &["proto", "tls", "types"]),
    ("testing", &["auth", "broker", "tls", "types"]),
    ("workload", &["client", "types"]),
    ("commands", &["auth", "broker", "client", "log", "schema", "tls", "types", "workload"]),
    ("cli", &["commands"]),
    // The checker verifies the other crates, so it must not share code with them.
    ("checker", &[]),
];

/// Crates that must not depend on an async runtime or on networking.
const WITHOUT_RUNTIME: &[&str] =
    &["types", "state", "log", "kafka", "amqp", "auth", "schema", "checker"];
const RUNTIME: &[&str] = &["tokio", "tokio-stream", "tonic", "prost", "futures-util", "openraft"];

struct Manifest {
    folder: String,
    table: toml::Table,
}

impl Manifest {
    fn all() -> Vec<Self> {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let mut folders: Vec<PathBuf> =
            fs::read_dir(crates).unwrap().map(|entry| entry.unwrap().path()).collect();
        folders.push(crates.parent().unwrap().join("tests/checker"));
        folders.sort();
        let read = |folder: PathBuf| Self {
            folder: folder.file_name().unwrap().to_str().unwrap().to_owned(),
            table: fs::read_to_string(folder.join("Cargo.toml")).unwrap().parse().unwrap(),
        };
        folders.into_iter().map(read).collect()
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

#[test]
fn crates_depend_only_on_lower_layers() {
    let manifests = Manifest::all();
    assert_eq!(manifests.len(), ALLOWED_DEPENDENCIES.len(), "every crate must be listed here");
    for manifest in manifests {
        let (_, allowed) = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(folder, _)| *folder == manifest.folder)
            .unwrap_or_else(|| panic!("{} is not listed here", manifest.folder));
        for used in manifest.workspace_dependencies() {
            assert!(allowed.contains(&used.as_str()), "{} uses {used}", manifest.folder);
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

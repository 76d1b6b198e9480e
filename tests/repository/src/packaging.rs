//! Checks what the published crates and the shipped binary are built from.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn workspace() -> toml::Table {
    fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap()
}

#[test]
fn every_crate_has_the_license() {
    let license = fs::read(root().join("LICENSE")).unwrap();
    for folder in crate::crates_below(&root().join("crates")) {
        let path = folder.join("LICENSE");
        assert!(fs::read(&path).is_ok_and(|text| text == license), "{}", path.display());
    }
}

/// A patch applies only inside the workspace, so users of the crates would build other code.
#[test]
fn no_dependency_is_patched() {
    assert!(!workspace().contains_key("patch"));
}

/// `dist` inherits the overrides of `release`, which trade speed for build time.
#[test]
fn the_dist_profile_optimizes_every_crate_fully() {
    let profiles = &workspace()["profile"];
    for (name, overrides) in profiles["release"]["package"].as_table().unwrap() {
        for (key, full) in [("opt-level", 3), ("codegen-units", 1)] {
            let in_dist = profiles["dist"]["package"].get(name).and_then(|own| own.get(key));
            let effective = in_dist.or(overrides.get(key));
            assert!(effective.is_none_or(|value| *value == full.into()), "{key} of {name}");
        }
    }
}

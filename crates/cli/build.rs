//! Sets `TIDELOG_COMMIT` to the commit being built: from the environment variable of that name (for
//! packagers without a repository), else from git, else `unknown`.
//!
//! Only this top-level crate embeds the commit, so that a new commit rebuilds no other crate.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=TIDELOG_COMMIT");
    let given = std::env::var("TIDELOG_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(|| {
        // Git appends to this file whenever HEAD moves. A shallow clone may not have it.
        let moved = git(&["rev-parse", "--path-format=absolute", "--git-path", "logs/HEAD"]);
        if let Some(moved) = moved.filter(|path| std::path::Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={moved}");
        }
        git(&["rev-parse", "--short=12", "HEAD"])
    });
    println!("cargo::rustc-env=TIDELOG_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|o| o.status.success())?;
    let line = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (!line.is_empty()).then_some(line)
}

//! Finds and reads the files, and merges what they declare.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use tidelog_terminal::{Failure, with_sources};
use tidelog_text::{read_text, read_text_from};

use super::file;
use super::plan::Resource;
use crate::apply::declarations::Declarations;

const SEE_HELP: &str = "see the file format: tidelog apply --help";

/// Reads files, folders or stdin.
pub(super) fn read(paths: &[PathBuf]) -> Result<Declarations, Failure> {
    let mut all = Declarations::default();
    paths.iter().try_for_each(|path| all.add(path))?;
    all.check(&Vec::from_iter(paths.iter().map(|path| shown(path))).join(", "))?;
    Ok(all)
}

impl Declarations {
    fn add(&mut self, path: &Path) -> Result<(), Failure> {
        let name = shown(path);
        let unreadable = |error: io::Error| {
            Failure::usage(format!("cannot read {name}: {}", with_sources(&error)))
                .next_step(SEE_HELP)
        };
        let text = match path {
            _ if path == Path::new("-") => read_text_from(io::stdin().lock()),
            _ if path.is_dir() => {
                return entries(path)
                    .map_err(unreadable)?
                    .iter()
                    .try_for_each(|entry| self.add(entry));
            }
            _ => read_text(path),
        };
        file::parse_into(self, &name, &text.map_err(unreadable)?)
    }

    /// Rejects an empty input, and a resource that is declared twice.
    pub(super) fn check(&self, input: &str) -> Result<(), Failure> {
        let resources = (self
            .topics
            .iter()
            .map(|topic| Resource::new("topic", topic.name.as_str(), &topic.location)))
        .chain(self.defaults.iter().map(|(at, _)| Resource::new("defaults", "cluster", at)))
        .chain(self.queues.iter().map(|(at, queue)| {
            Resource::new("queue", &queue.name, at).in_namespace(&queue.namespace)
        }))
        .chain(self.exchanges.iter().map(|(at, exchange)| {
            Resource::new("exchange", &exchange.name, at).in_namespace(&exchange.namespace)
        }))
        .chain(
            self.subjects.iter().map(|(at, subject)| Resource::new("schema", &subject.subject, at)),
        )
        .chain(self.users.iter().map(|(at, user)| Resource::new("user", &user.name, at)))
        .chain(self.quotas.iter().map(|(at, quota)| Resource::new("quota", quota.owner(), at)));
        let mut seen = BTreeMap::new();
        for Resource { kind, name, location } in resources {
            if let (Some(Some(first)), Some(second)) =
                (seen.insert((kind, name.clone()), location.clone()), location)
            {
                return Err(Failure::usage(format!(
                    "{second}: {kind} {name} is already declared {}",
                    first.seen_from(&second)
                )));
            }
        }
        if seen.is_empty() && self.acls.is_empty() {
            return Err(Failure::usage(format!("{input} declares no topic or other resource"))
                .next_step(SEE_HELP));
        }
        Ok(())
    }
}

fn shown(path: &Path) -> String {
    if path == Path::new("-") { "stdin".to_owned() } else { path.display().to_string() }
}

/// A folder's TOML files and subfolders, sorted. Hidden ones are skipped, because a Kubernetes volume
/// has a second copy of each file in a hidden folder.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if !name.starts_with('.') && (name.ends_with(".toml") || entry.path().is_dir()) {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

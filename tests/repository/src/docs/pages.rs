//! Loads documentation and deployment files, and extracts the code from them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A documentation page or deployment file.
pub(super) struct Page {
    /// The path relative to the repository root.
    pub(super) path: String,
    pub(super) text: String,
}

/// The kind of code in a [`Snippet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A line in a shell code block.
    Shell,
    /// A line of configuration.
    Toml,
    /// Inline code in backticks.
    Inline,
    /// A line of a file or code block in another format, such as YAML.
    Plain,
}

/// A line or inline span of code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Snippet {
    /// The line number, starting at 1.
    pub(super) line: usize,
    pub(super) kind: Kind,
    pub(super) text: String,
}

const EXTENSIONS: [&str; 6] = ["md", "yaml", "yml", "toml", "service", "json"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Loads all files to check.
pub(super) fn all() -> Vec<Page> {
    let mut pages: Vec<Page> =
        ["README.md", "SECURITY.md"].into_iter().filter_map(Page::read).collect();
    gather("docs", &["md"], &mut pages);
    gather("deploy", &EXTENSIONS, &mut pages);
    assert!(pages.len() > 10, "the pages were not found below {}", root().display());
    pages
}

fn gather(dir: &str, extensions: &[&str], into: &mut Vec<Page>) {
    let Ok(entries) = fs::read_dir(root().join(dir)) else { return };
    let mut names: Vec<String> =
        entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    names.sort();
    for name in names {
        let path = format!("{dir}/{name}");
        let extension = Path::new(&name).extension().and_then(|extension| extension.to_str());
        if root().join(&path).is_dir() {
            gather(&path, extensions, into);
        } else if extension.is_some_and(|extension| extensions.contains(&extension)) {
            into.extend(Page::read(&path));
        }
    }
}

impl Page {
    /// Reads the page at `path`, if it exists.
    pub(super) fn read(path: &str) -> Option<Self> {
        let text = fs::read_to_string(root().join(path)).ok()?;
        Some(Self { path: path.to_owned(), text })
    }

    #[cfg(test)]
    pub(super) fn of(path: &str, text: &str) -> Self {
        Self { path: path.to_owned(), text: text.to_owned() }
    }

    /// Formats an error as `path:line: what`.
    pub(super) fn at(&self, line: usize, what: &str) -> String {
        format!("{}:{line}: {what}", self.path)
    }

    /// Returns the page's code, in order.
    pub(super) fn snippets(&self) -> Vec<Snippet> {
        match Path::new(&self.path).extension().and_then(|extension| extension.to_str()) {
            Some("md") => markdown(&self.text),
            Some("toml") => self.lines(Kind::Toml),
            _ => self.lines(Kind::Plain),
        }
    }

    fn lines(&self, kind: Kind) -> Vec<Snippet> {
        let numbered = (1..).zip(self.text.lines());
        numbered.map(|(line, text)| Snippet { line, kind, text: text.to_owned() }).collect()
    }
}

fn markdown(text: &str) -> Vec<Snippet> {
    let mut snippets: Vec<Snippet> = Vec::new();
    let mut fence: Option<Option<Kind>> = None;
    for (line, text) in (1..).zip(text.lines()) {
        if let Some(language) = text.trim_start().strip_prefix("```") {
            fence = match fence {
                Some(_) => None,
                None => Some(kind_of(language.trim())),
            };
            continue;
        }
        match fence {
            None => {
                let spans = text.split('`').skip(1).step_by(2);
                let inline =
                    |text: &str| Snippet { line, kind: Kind::Inline, text: text.to_owned() };
                snippets.extend(spans.map(inline));
            }
            Some(None) => {}
            Some(Some(kind)) => match snippets.last_mut() {
                // Join a continuation line to the previous one.
                Some(before) if before.kind == kind && before.text.ends_with('\\') => {
                    before.text.pop();
                    before.text.push_str(text);
                }
                _ => snippets.push(Snippet { line, kind, text: text.to_owned() }),
            },
        }
    }
    snippets
}

fn kind_of(language: &str) -> Option<Kind> {
    match language {
        "sh" | "bash" | "shell" | "console" | "text" | "" => Some(Kind::Shell),
        "toml" => Some(Kind::Toml),
        "yaml" | "yml" | "json" | "ini" => Some(Kind::Plain),
        _ => None,
    }
}

/// Returns the backticked names in the first column of a page's tables.
pub(super) fn first_column(text: &str) -> BTreeSet<String> {
    let cells = text.lines().filter_map(|line| line.strip_prefix("| `"));
    cells.filter_map(|rest| Some(rest.split_once('`')?.0.to_owned())).collect()
}

#[test]
fn code_is_extracted_with_its_line() {
    let text =
        "Say `a b` and `c`.\n```sh\nrun \\\n  this\n```\n```toml\nx = 1\n```\n```rust\nno\n```\n";
    let snippet = |line, kind, text: &str| Snippet { line, kind, text: text.to_owned() };
    assert_eq!(
        Page::of("x.md", text).snippets(),
        [
            snippet(1, Kind::Inline, "a b"),
            snippet(1, Kind::Inline, "c"),
            snippet(3, Kind::Shell, "run   this"),
            snippet(7, Kind::Toml, "x = 1"),
        ]
    );
    let column = first_column("| name | x |\n|---|---|\n| `a.b` | `c` |\n");
    assert_eq!(column.into_iter().collect::<Vec<_>>(), ["a.b"]);
}

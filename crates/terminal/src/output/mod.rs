//! Prints results on stdout, as text for people or as JSON with a stable schema for programs.
//!
//! - `json`: one object, `{"kind": …, "version": 1, "item": {…}}` or `"items": […]`.
//! - `jsonl`: one item per line, without the enclosing object.
//! - `table`, `wide`: aligned columns. `table` is the default on a terminal.
//! - Without a terminal, the default is tab-separated values without headings.
//!
//! The version increases when a field is removed or changes meaning. Fields may be added at any
//! time.

mod page;

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use serde::Serialize;

use crate::{Failure, Zone};
pub use page::{Column, Page};

/// The version of the JSON schema.
const VERSION: u32 = 1;

/// An output format, as selected with `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Aligned columns
    Table,
    /// Aligned columns, including extra details
    Wide,
    /// One JSON object that holds the result, its type and the schema version
    Json,
    /// One JSON object per line
    Jsonl,
}

/// Writes results to stdout in the selected format.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    layout: Layout,
    colored: bool,
    zone: Zone,
}

/// The effective format, after checking whether stdout is a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Table { wide: bool },
    Plain,
    Json,
    Jsonl,
}

#[derive(Serialize)]
struct Items<'a, T> {
    kind: &'static str,
    version: u32,
    items: &'a [T],
}

#[derive(Serialize)]
struct Item<'a, T> {
    kind: &'static str,
    version: u32,
    item: &'a T,
}

impl Output {
    /// Creates the writer. Without a `format`, the default depends on whether stdout is a terminal.
    #[must_use]
    pub fn new(format: Option<Format>, color: Color, zone: Zone) -> Self {
        let terminal = io::stdout().is_terminal();
        let layout = match format {
            Some(Format::Table) => Layout::Table { wide: false },
            Some(Format::Wide) => Layout::Table { wide: true },
            Some(Format::Json) => Layout::Json,
            Some(Format::Jsonl) => Layout::Jsonl,
            None if terminal => Layout::Table { wide: false },
            None => Layout::Plain,
        };
        Self { layout, colored: terminal && color.is_allowed(), zone }
    }

    /// Whether the output is tab-separated text, which lacks some columns.
    pub fn is_plain(&self) -> bool {
        self.layout == Layout::Plain
    }

    /// Returns the time zone for printing times.
    #[must_use]
    pub const fn zone(&self) -> Zone {
        self.zone
    }

    /// Returns whether the format is `json` or `jsonl`.
    #[must_use]
    pub const fn is_json(&self) -> bool {
        matches!(self.layout, Layout::Json | Layout::Jsonl)
    }

    /// Returns whether the format is `jsonl`.
    #[must_use]
    pub const fn is_jsonl(&self) -> bool {
        matches!(self.layout, Layout::Jsonl)
    }

    /// Prints a list. `page` renders it for the text formats.
    ///
    /// # Errors
    /// If writing to stdout fails. A broken pipe is ignored.
    pub fn items<T: Serialize>(
        &self,
        kind: &'static str,
        items: &[T],
        page: impl FnOnce(Zone) -> Page,
    ) -> io::Result<()> {
        self.print(|layout, out| match layout {
            Layout::Json => object(out, &Items { kind, version: VERSION, items }),
            Layout::Jsonl => items.iter().try_for_each(|item| line(out, item)),
            _ => self.draw(out, &page(self.zone)),
        })
    }

    /// Prints a list, which the text formats show as a table with one row of `cells` per item.
    pub fn table<T: Serialize>(
        &self,
        kind: &'static str,
        items: &[T],
        columns: &'static [Column],
        cells: impl Fn(&T) -> Vec<String>,
    ) -> io::Result<()> {
        self.items(kind, items, |_| Page::new().table(columns, items.iter().map(cells)))
    }

    /// Prints a single item. `page` renders it for the text formats.
    ///
    /// # Errors
    /// If writing to stdout fails. A broken pipe is ignored.
    pub fn item<T: Serialize>(
        &self,
        kind: &'static str,
        item: &T,
        page: impl FnOnce(Zone) -> Page,
    ) -> io::Result<()> {
        self.print(|layout, out| match layout {
            Layout::Json => object(out, &Item { kind, version: VERSION, item }),
            Layout::Jsonl => line(out, item),
            _ => self.draw(out, &page(self.zone)),
        })
    }

    fn print(
        &self,
        write: impl FnOnce(Layout, &mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut out = io::BufWriter::new(io::stdout().lock());
        let written = write(self.layout, &mut out).and_then(|()| out.flush());
        match written {
            // The process that reads our stdout, such as `head`, has exited. Ignore that, so that
            // the exit code still reports the command's result.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    }

    fn draw(&self, out: &mut dyn Write, page: &Page) -> io::Result<()> {
        let text = match self.layout {
            Layout::Table { wide } => page.to_table(wide, self.colored),
            _ => page.to_plain(),
        };
        out.write_all(text.as_bytes())
    }
}

/// Serializes an item as [`Output::item`] does with `-o json`.
pub fn json<T: Serialize>(kind: &'static str, item: &T) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    object(&mut bytes, &Item { kind, version: VERSION, item })?;
    Ok(bytes)
}

/// Serializes a list as [`Output::items`] does with `-o json`.
pub fn json_list<T: Serialize>(kind: &'static str, items: &[T]) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    object(&mut bytes, &Items { kind, version: VERSION, items })?;
    Ok(bytes)
}

fn object(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer_pretty(&mut *out, value)?;
    out.write_all(b"\n")
}

fn line(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value)?;
    out.write_all(b"\n")
}

/// Whether terminal output may be colored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Color {
    /// Use colors on a terminal, unless `NO_COLOR` is set (no-color.org).
    Auto,
    /// Never use colors.
    Never,
}

impl Color {
    /// Returns whether colors may be used on a terminal.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        let asked_not_to = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        self == Self::Auto && !asked_not_to
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Thing {
        name: &'static str,
    }

    #[test]
    fn json_says_its_kind_and_version() {
        let mut out = Vec::new();
        let items = [Thing { name: "a" }];
        object(&mut out, &Items { kind: "things", version: VERSION, items: &items }).unwrap();
        let value: serde_json::Value = serde_json::from_slice(&out).unwrap();
        let expected =
            serde_json::json!({"kind": "things", "version": 1, "items": [{"name": "a"}]});
        assert_eq!(value, expected);
    }

    #[test]
    fn jsonl_is_one_item_a_line() {
        let mut out = Vec::new();
        line(&mut out, &Thing { name: "a" }).unwrap();
        assert_eq!(out, b"{\"name\":\"a\"}\n");
    }
}

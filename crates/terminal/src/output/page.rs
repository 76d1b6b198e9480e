//! Human-readable output: headings, sentences, name-value pairs and tables.

use std::fmt::Write;

use anstyle::{AnsiColor, Style};
use comfy_table::{CellAlignment, Table};
use tidelog_text::escape_controls;

/// A column of a table.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    title: &'static str,
    wide: bool,
    plain: bool,
    number: bool,
}

impl Column {
    /// A column of text.
    #[must_use]
    pub const fn text(title: &'static str) -> Self {
        Self { title, wide: false, plain: true, number: false }
    }

    /// A right-aligned column of numbers.
    #[must_use]
    pub const fn number(title: &'static str) -> Self {
        Self { title, wide: false, plain: true, number: true }
    }

    /// Shows the column only with `-o wide`.
    #[must_use]
    pub const fn only_wide(mut self) -> Self {
        self.wide = true;
        self.not_in_plain()
    }

    /// Omits the column from tab-separated output, so that adding it does not break scripts that
    /// expect a fixed set of columns.
    #[must_use]
    pub const fn not_in_plain(mut self) -> Self {
        self.plain = false;
        self
    }
}

/// A command's human-readable output. Sections are printed in the order they were added.
///
/// Control characters in any text are escaped, so a client id cannot forge a row or a column.
#[derive(Clone, Debug, Default)]
pub struct Page {
    sections: Vec<Section>,
}

#[derive(Clone, Debug)]
enum Section {
    Heading(String),
    Sentence { text: String, tone: Tone },
    Properties(Vec<(&'static str, String)>),
    Table { columns: &'static [Column], rows: Vec<Vec<String>> },
}

#[derive(Clone, Copy, Debug)]
enum Tone {
    Good,
    Bad,
    Plain,
}

impl Page {
    /// An empty page.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a heading, preceded by an empty line.
    #[must_use]
    pub fn heading(self, text: impl Into<String>) -> Self {
        self.with(Section::Heading(text.into()))
    }

    /// Adds a sentence.
    #[must_use]
    pub fn sentence(self, text: impl Into<String>) -> Self {
        self.with(Section::Sentence { text: text.into(), tone: Tone::Plain })
    }

    /// Adds a sentence that is green if `good`, and red otherwise.
    #[must_use]
    pub fn verdict(self, good: bool, text: impl Into<String>) -> Self {
        let tone = if good { Tone::Good } else { Tone::Bad };
        self.with(Section::Sentence { text: text.into(), tone })
    }

    /// Adds name-value pairs.
    #[must_use]
    pub fn properties(self, properties: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        self.with(Section::Properties(properties.into_iter().collect()))
    }

    /// Adds a table. Each row has a cell for every column.
    #[must_use]
    pub fn table(
        self,
        columns: &'static [Column],
        rows: impl IntoIterator<Item = Vec<String>>,
    ) -> Self {
        let rows: Vec<_> = rows.into_iter().collect();
        assert!(rows.iter().all(|row| row.len() == columns.len()), "a cell for every column");
        self.with(Section::Table { columns, rows })
    }

    fn with(mut self, mut section: Section) -> Self {
        let escape = |text: &mut String| *text = escape_controls(text).into_owned();
        match &mut section {
            Section::Heading(text) | Section::Sentence { text, .. } => escape(text),
            Section::Properties(properties) => {
                properties.iter_mut().for_each(|(_, value)| escape(value))
            }
            Section::Table { rows, .. } => rows.iter_mut().flatten().for_each(escape),
        }
        self.sections.push(section);
        self
    }

    /// Renders the page with aligned columns, for a terminal.
    pub(super) fn to_table(&self, wide: bool, colored: bool) -> String {
        let paint = |style: Style, text: &str| match colored {
            true => format!("{style}{text}{style:#}"),
            false => text.to_owned(),
        };
        let mut out = String::new();
        for section in &self.sections {
            match section {
                Section::Heading(text) => {
                    let gap = if out.is_empty() { "" } else { "\n" };
                    push(&mut out, &format!("{gap}{}", paint(Style::new().bold(), text)));
                }
                Section::Sentence { text, tone } => push(&mut out, &paint(tone.style(), text)),
                Section::Properties(properties) => {
                    let width =
                        properties.iter().map(|(name, _)| name.len()).max().unwrap_or(0) + 2;
                    for (name, value) in properties {
                        push(&mut out, &format!("{:width$}{value}", format!("{name}:")));
                    }
                }
                Section::Table { columns, rows } => push(&mut out, &aligned(columns, rows, wide)),
            }
        }
        out
    }

    /// Renders the page for `cut`, `awk` and `while read`: tab-separated and without headings.
    pub fn to_plain(&self) -> String {
        let mut out = String::new();
        for section in &self.sections {
            match section {
                Section::Heading(_) => {}
                Section::Sentence { text, .. } => push(&mut out, text),
                Section::Properties(properties) => {
                    for (name, value) in properties {
                        push(&mut out, &format!("{name}\t{value}"));
                    }
                }
                Section::Table { columns, rows } => {
                    for row in rows {
                        let cells = columns.iter().zip(row).filter(|(column, _)| column.plain);
                        let cells: Vec<&str> = cells.map(|(_, cell)| cell.as_str()).collect();
                        push(&mut out, &cells.join("\t"));
                    }
                }
            }
        }
        out
    }
}

impl Tone {
    fn style(self) -> Style {
        match self {
            Self::Good => AnsiColor::Green.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
            Self::Plain => Style::new(),
        }
    }
}

fn push(out: &mut String, line: &str) {
    writeln!(out, "{line}").expect("writing to a String cannot fail");
}

fn aligned(columns: &[Column], rows: &[Vec<String>], wide: bool) -> String {
    let shown = |column: &Column| wide || !column.wide;
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(columns.iter().filter(|c| shown(c)).map(|c| c.title));
    for row in rows {
        let cells = columns.iter().zip(row).filter(|(column, _)| shown(column));
        table.add_row(cells.map(|(_, cell)| cell));
    }
    for (at, column) in columns.iter().filter(|column| shown(column)).enumerate() {
        let column_style = table.column_mut(at).expect("the header defines every column");
        column_style.set_padding((0, 2));
        if column.number {
            column_style.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] =
        &[Column::text("NAME"), Column::number("RECORDS"), Column::text("ID").only_wide()];

    fn page() -> Page {
        let row = |name: &str, records: &str| vec![name.into(), records.into(), "x".into()];
        Page::new()
            .sentence("two topics")
            .table(COLUMNS, [row("orders", "5"), row("payments", "1234567890")])
            .properties([("a", "1".to_owned()), ("long name", "2".to_owned())])
    }

    #[test]
    fn a_table_is_aligned_and_has_titles() {
        let expected = "\
two topics
NAME         RECORDS
orders             5
payments  1234567890
a:         1
long name: 2
";
        assert_eq!(page().to_table(false, false), expected);
        assert!(page().to_table(true, false).contains("RECORDS  ID\n"));
    }

    #[test]
    fn plain_is_tabs_without_titles() {
        assert_eq!(
            page().to_plain(),
            "two topics\norders\t5\npayments\t1234567890\na\t1\nlong name\t2\n"
        );
    }

    #[test]
    fn text_cannot_forge_rows_or_columns() {
        let page = |text: &str| {
            let row = vec![text.to_owned(); 3];
            Page::new()
                .heading(text)
                .sentence(text)
                .properties([("id", text.to_owned())])
                .table(COLUMNS, [row])
        };
        let (forged, shown) = (page("a\tb\nc\u{1b}[2J"), page(r"a\tb\nc\u{1b}[2J"));
        assert_eq!(forged.to_plain(), shown.to_plain());
        assert_eq!(forged.to_table(true, false), shown.to_table(true, false));
    }

    #[test]
    fn colors_come_only_when_asked_for() {
        let page = Page::new().verdict(false, "not healthy");
        assert_eq!(page.to_table(false, false), "not healthy\n");
        assert!(page.to_table(false, true).starts_with("\u{1b}["));
        assert_eq!(page.to_plain(), "not healthy\n");
    }
}

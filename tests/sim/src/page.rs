//! Renders the report from `tests/sim/reliability.md.in`, replacing each `{name}` with a counter.
//!
//! The template is separate from the code so that rewording it does not invalidate hours of cached
//! results.

use std::fs;

use tidelog_types::canary::Canary;

use crate::figures::Figures;
use crate::range::Seeds;

const TEMPLATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/reliability.md.in");

/// Renders the page.
///
/// # Errors
/// Fails if the template cannot be read or names an unknown counter.
pub(crate) fn fill(
    seeds: Seeds,
    seconds: u64,
    commit: &str,
    figures: &Figures,
) -> Result<String, String> {
    let template = fs::read_to_string(TEMPLATE).map_err(|err| format!("{TEMPLATE}: {err}"))?;
    substitute(&template, |name| {
        Some(match name {
            "range" => seeds.to_string(),
            "seconds" => seconds.to_string(),
            "commit" => commit.to_owned(),
            "hours" => format!("{:.1}", figures.get("simulated ms")? as f64 / 3_600_000.0),
            "bugs planted" => Canary::ALL.len().to_string(),
            "bugs caught" => figures.with("bug ").len().to_string(),
            "rows of bugs" => rows(figures, "bug ", bug_row),
            "rows of faults" => rows(figures, "fault ", count_row),
            "rows of workloads" => rows(figures, "workload ", count_row),
            figure => grouped(figures.get(figure)?),
        })
    })
}

fn substitute(template: &str, value: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut pieces = template.split('{');
    let mut page = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (name, text) = piece.split_once('}').ok_or("a brace of the page is not closed")?;
        page += &value(name).ok_or_else(|| format!("nothing counted {name:?}"))?;
        page += text;
    }
    Ok(page)
}

fn rows(figures: &Figures, prefix: &str, row: fn((&str, u64)) -> String) -> String {
    figures.with(prefix).into_iter().map(row).collect::<Vec<_>>().join("\n")
}

fn bug_row((caught, seeds): (&str, u64)) -> String {
    match caught.split_once(" fails test ") {
        Some((bug, test)) => format!("| `{bug}` | `{test}` | a test |"),
        None => format!("| `{}` | {seeds} |", caught.replace(" caught by ", "` | `")),
    }
}

fn count_row((name, times): (&str, u64)) -> String {
    format!("| {name} | {} |", grouped(times))
}

/// Formats `count` with thousands separators.
fn grouped(count: u64) -> String {
    match count / 1_000 {
        0 => count.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), count % 1_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_take_the_places_of_their_names() {
        let page = substitute("0 of {records acked}.", |_| Some(grouped(12_003_400)));
        assert_eq!(page.unwrap(), "0 of 12,003,400.");
    }

    #[test]
    fn a_page_without_a_figure_is_none() {
        let refused = fill("1..3".parse().unwrap(), 60, "abc", &Figures::default()).unwrap_err();
        assert!(refused.starts_with("nothing counted"), "{refused}");
    }
}

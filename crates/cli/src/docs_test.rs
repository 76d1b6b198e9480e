//! No page names what does not exist: commands and flags, configuration keys, variables, metrics and
//! error codes of README, `docs` and `deploy` are looked up in the code, or in the pages made from it.

mod commands;
mod memory;
mod names;
mod pages;

use std::collections::BTreeSet;

use tidelog_types::ErrorCode;

use names::Known;
use pages::{Page, first_column};

/// Fewer than the pages have.
const COMMAND_LINES_MIN: usize = 100;

#[track_caller]
fn assert_none(wrong: &[String]) {
    assert!(wrong.is_empty(), "these do not exist:\n{}", wrong.join("\n"));
}

#[test]
fn every_command_line_can_be_typed() {
    let pages = pages::all();
    let wrong: Vec<String> = pages.iter().flat_map(commands::wrong).collect();
    assert_none(&wrong);
    // Nothing is wrong where nothing is found, either.
    let found: usize = pages.iter().map(commands::count).sum();
    assert!(found > COMMAND_LINES_MIN, "{found} command lines were found");
}

#[test]
fn every_configuration_key_is_one() {
    let known = Known::read();
    let wrong: Vec<String> = pages::all().iter().flat_map(|page| known.wrong_keys(page)).collect();
    assert_none(&wrong);
}

#[test]
fn every_variable_is_read_by_something() {
    let known = Known::read();
    let pages = pages::all();
    let wrong: Vec<String> = pages.iter().flat_map(|page| known.wrong_variables(page)).collect();
    assert_none(&wrong);
}

#[test]
fn every_metric_stands_in_the_page_of_metrics() {
    let metrics = Page::read("docs/metrics.md").map(|page| first_column(&page.text));
    let pages = pages::all();
    let wrong: Vec<String> =
        pages.iter().flat_map(|page| names::wrong_metrics(page, metrics.as_ref())).collect();
    // The page is made elsewhere. Where it is not there yet, nothing can be looked up.
    if metrics.is_some() {
        assert_none(&wrong);
    }
}

#[test]
fn the_page_of_error_codes_has_them_all_and_no_other() {
    // As above.
    let Some(page) = Page::read("docs/errors.md") else { return };
    let is_code = |name: &String| name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let named: BTreeSet<String> = first_column(&page.text).into_iter().filter(is_code).collect();
    let codes: BTreeSet<String> =
        ErrorCode::ALL.iter().map(|code| code.name().to_owned()).collect();
    let unknown: Vec<&String> = named.difference(&codes).collect();
    let missing: Vec<&String> = codes.difference(&named).collect();
    assert!(
        unknown.is_empty() && missing.is_empty(),
        "docs/errors.md: no codes are {unknown:?}, not there are {missing:?}"
    );
}

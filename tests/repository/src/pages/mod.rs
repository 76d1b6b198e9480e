//! The pages of the manual that are generated from the code.

mod cli;
mod inventory;
mod limit_rows;
mod limits;
mod metrics;

use std::path::Path;

/// Fails if the page at `path` differs from `text`. With `UPDATE=1`, rewrites the page instead.
fn assert_page(path: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let page = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(page == text, "{} is out of date: run the tests with UPDATE=1", path.display());
}

#[test]
fn the_page_of_the_configuration_is_up_to_date() {
    assert_page("docs/config.md", &tidelog_core::config::reference());
}

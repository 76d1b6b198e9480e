//! Sorts a list across all its pages. `sort=lag/records` names a field of the rows, and a leading
//! minus sign reverses the order.

use std::cmp::Ordering;

use serde_json::Value;
use tidelog_listener::Error;

use crate::params::{Params, page_of};

impl Params {
    /// Like [`Params::search`], but returns the items of all pages if the list is to be sorted. Pass
    /// their rows to [`Params::sort`].
    pub(crate) fn search_to_sort<T>(
        &self,
        items: Vec<T>,
        name: impl Fn(&T) -> &str,
    ) -> Result<(Vec<T>, Value), Error> {
        if self.text("sort").is_empty() {
            self.search(items, name)
        } else {
            self.matches(items, name)
        }
    }

    /// Returns the requested page of the rows. Unknown values come last in either order.
    pub(crate) fn sort(&self, rows: impl IntoIterator<Item = Value>, pager: &Value) -> Vec<Value> {
        let rows = Vec::from_iter(rows);
        match self.text("sort") {
            "" => rows,
            key => page_of(sorted(rows, key), pager),
        }
    }

    /// Searches, sorts and pages rows that were cheap to build.
    pub(crate) fn list(
        &self,
        rows: Vec<Value>,
        searched: &str,
    ) -> Result<(Vec<Value>, Value), Error> {
        let (rows, pager) =
            self.search_to_sort(rows, |row| row[searched].as_str().unwrap_or_default())?;
        Ok((self.sort(rows, &pager), pager))
    }
}

fn sorted(rows: Vec<Value>, key: &str) -> Vec<Value> {
    let pointer = format!("/{:.100}", key.trim_start_matches('-'));
    let mut keyed = Vec::from_iter(
        rows.into_iter().map(|row| (row.pointer(&pointer).cloned().unwrap_or_default(), row)),
    );
    keyed.sort_by(|(first, _), (second, _)| {
        let order =
            if key.starts_with('-') { compare(second, first) } else { compare(first, second) };
        first.is_null().cmp(&second.is_null()).then(order)
    });
    keyed.into_iter().map(|(_, row)| row).collect()
}

fn compare(first: &Value, second: &Value) -> Ordering {
    let number = |value: &Value| value.as_f64().unwrap_or_default();
    number(first)
        .total_cmp(&number(second))
        .then(first.as_str().cmp(&second.as_str()))
        .then(first.as_bool().cmp(&second.as_bool()))
}

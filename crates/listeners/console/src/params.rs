//! The parameters of a request's path, query and form.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::{Value, json};
use tidelog_listener::{Error, invalid};

use crate::format::url;

/// The rows on one page of a list.
pub(crate) const PAGE_ROWS: usize = 50;

pub(crate) fn page_of<T>(items: Vec<T>, pager: &Value) -> Vec<T> {
    let page = pager["page"].as_u64().unwrap_or(1) as usize;
    items.into_iter().skip((page - 1) * PAGE_ROWS).take(PAGE_ROWS).collect()
}

/// The fields of a request's query and form, and the variables in its path.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub(crate) struct Params(pub(crate) BTreeMap<String, String>);

impl Params {
    /// A field's text, which is empty if the field is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Whether a checkbox is checked.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    /// The choice in a field that has options.
    pub(crate) fn choice<T: FromStr<Err: std::fmt::Display>>(
        &self,
        name: &str,
    ) -> Result<T, Error> {
        self.text(name).parse().map_err(|err| invalid(format!("invalid {name}: {err}")))
    }

    /// A field's number, or `None` if the field is empty.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Error> {
        let text = self.text(name).trim();
        let not_a_number =
            |_| invalid(format!("{name} is \"{text:.40}\", but must be a whole number from 0"));
        (!text.is_empty()).then(|| text.parse().map_err(not_a_number)).transpose()
    }

    /// The `NAME=VALUE` lines of a field.
    pub(crate) fn pairs(&self, name: &str) -> Result<Vec<(&str, &str)>, Error> {
        const LINES_MAX: usize = 1_000;
        if self.text(name).lines().count() > LINES_MAX {
            return Err(invalid(format!("the {name} have more than {LINES_MAX} lines")));
        }
        let lines = (1..).zip(self.text(name).lines()).filter(|(_, line)| !line.trim().is_empty());
        let malformed =
            |number| invalid(format!("line {number} of the {name} must have the form NAME=VALUE"));
        lines.map(|(number, line)| line.split_once('=').ok_or_else(|| malformed(number))).collect()
    }

    /// A query string with those of the fields in `names` that are not empty.
    pub(crate) fn query(&self, names: &[&str]) -> String {
        let fields = names.iter().filter(|name| !self.text(name).is_empty());
        Vec::from_iter(fields.map(|name| format!("{name}={}", url(self.text(name))))).join("&")
    }

    /// Returns the requested page of the items whose name contains the search text, and the variables
    /// of the pager.
    pub(crate) fn search<T>(
        &self,
        items: Vec<T>,
        name: impl Fn(&T) -> &str,
    ) -> Result<(Vec<T>, Value), Error> {
        let (items, pager) = self.matches(items, name)?;
        Ok((page_of(items, &pager), pager))
    }

    /// Like [`Params::search`], with the items of all pages.
    pub(crate) fn matches<T>(
        &self,
        mut items: Vec<T>,
        name: impl Fn(&T) -> &str,
    ) -> Result<(Vec<T>, Value), Error> {
        let wanted = self.text("q").trim().to_lowercase();
        items.retain(|item| name(item).to_lowercase().contains(&wanted));
        let (total, pages) = (items.len(), items.len().div_ceil(PAGE_ROWS).max(1));
        let page = self.number("page")?.unwrap_or(1).clamp(1, pages);
        Ok((items, json!({"total": total, "page": page, "pages": pages})))
    }
}

//! A page with one form, which posts to the page's own URL.

use serde::Serialize;
use serde_json::json;

use crate::call::{Outcome, Reply};
use crate::command::Command;

/// The variables of `form.html`.
#[derive(Default, Serialize)]
pub(crate) struct Form {
    title: String,
    button: &'static str,
    /// Where Cancel leads.
    back: String,
    text: String,
    is_destructive: bool,
    risks: Vec<String>,
    command: Option<String>,
    fields: Vec<Field>,
}

/// An input. After an error, it shows what the user has entered, unless it is a password.
#[derive(Default, Serialize)]
pub(crate) struct Field {
    kind: &'static str,
    name: &'static str,
    label: &'static str,
    placeholder: &'static str,
    is_required: bool,
    value: String,
    options: Vec<String>,
}

impl Form {
    pub(crate) fn new(
        title: impl Into<String>,
        button: &'static str,
        back: impl Into<String>,
    ) -> Self {
        Self { title: title.into(), button, back: back.into(), ..Self::default() }
    }

    pub(crate) fn text(self, text: impl Into<String>) -> Self {
        Self { text: text.into(), ..self }
    }

    /// Explains a change that cannot be undone.
    pub(crate) fn warning(self, text: impl Into<String>) -> Self {
        Self { is_destructive: true, ..self.text(text) }
    }

    /// Lists what the change puts at risk. The form then also posts `confirmed`.
    pub(crate) fn risks(self, risks: Vec<String>) -> Self {
        Self { risks, ..self }
    }

    /// Shows the form with no inputs, and with the command that does the same.
    pub(crate) fn confirm(self, command: &Command) -> Outcome {
        Self { command: Some(command.to_string()), ..self }.ask(Vec::new())
    }

    /// A field in the URL would override the input of its name, so the form's action leaves those out.
    pub(crate) fn ask(self, fields: Vec<Field>) -> Outcome {
        Ok(Reply::Page("form.html", json!({"form": Self { fields, ..self }})))
    }
}

impl Field {
    /// `kind` is the type of an HTML input, or `textarea`.
    pub(crate) fn new(kind: &'static str, name: &'static str, label: &'static str) -> Self {
        Self { kind, name, label, is_required: true, ..Self::default() }
    }

    pub(crate) fn text(name: &'static str, label: &'static str) -> Self {
        Self::new("text", name, label)
    }

    pub(crate) fn select(
        name: &'static str,
        label: &'static str,
        options: &[impl ToString],
    ) -> Self {
        Self {
            options: options.iter().map(ToString::to_string).collect(),
            ..Self::new("select", name, label)
        }
    }

    /// `placeholder` says what an empty field means, or gives an example.
    pub(crate) fn optional(self, placeholder: &'static str) -> Self {
        Self { is_required: false, placeholder, ..self }
    }

    pub(crate) fn value(self, value: impl ToString) -> Self {
        Self { value: value.to_string(), ..self }
    }
}

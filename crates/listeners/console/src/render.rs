//! The templates, and the filters that they use.

use minijinja::value::{Serde, Value};
use minijinja::{Environment, HtmlEscape, UndefinedBehavior, escape_formatter};
use tidelog_listener::Error;
use tidelog_types::ErrorCode;
use tracing::error;

use crate::format;

macro_rules! sources {
    ($($name:literal),* $(,)?) => {
        &[$((concat!($name, ".html"), include_str!(concat!("templates/", $name, ".html")))),*]
    };
}

const SOURCES: &[(&str, &str)] = sources![
    "acls",
    "audit",
    "balancer",
    "broker",
    "causes",
    "config",
    "connections",
    "consumers",
    "delete",
    "error",
    "exchange",
    "exchanges",
    "form",
    "group",
    "groups",
    "history",
    "keys",
    "layout",
    "login",
    "macros",
    "mirrors",
    "moves",
    "new_topic",
    "operations",
    "overview",
    "partitions",
    "produce",
    "queue",
    "queue_config",
    "queues",
    "record",
    "record_rows",
    "records",
    "redrive",
    "remote",
    "reset",
    "schemas",
    "subject",
    "throughput",
    "topic",
    "topics",
    "transactions",
    "trim",
    "users",
];

/// What a filter shows for a value that is not known.
const UNKNOWN: &str = "–";

/// Every name ends with `.html`, so every value is escaped.
pub(crate) fn templates() -> Environment<'static> {
    let mut templates = Environment::new();
    for (name, source) in SOURCES {
        templates.add_template(name, source).expect("the built-in templates are valid");
    }
    templates.set_undefined_behavior(UndefinedBehavior::Chainable);
    templates.set_formatter(|out, state, value| match value.as_str() {
        Some(text) if !value.is_safe() => {
            escape_formatter(out, state, &Value::from(&*format::visible(text)))
        }
        _ => escape_formatter(out, state, value),
    });
    let or_unknown = |filter: fn(f64) -> String| {
        move |number: Option<f64>| number.map_or(UNKNOWN.into(), filter)
    };
    templates.add_filter("count", or_unknown(format::count));
    templates.add_filter("bytes", or_unknown(format::bytes));
    templates.add_filter("duration", or_unknown(format::duration));
    templates.add_filter("time", |ms: Option<i64>| {
        ms.map_or(UNKNOWN.into(), |ms| format::time(ms).replace('T', " ").replace('Z', ""))
    });
    // A form must send back what it got, so its values keep their hidden characters.
    templates.add_filter("field", |text: Option<&str>| {
        Value::from_safe_string(HtmlEscape(text.unwrap_or_default()).to_string())
    });
    templates.add_filter("url", |text: Option<&str>| format::url(text.unwrap_or_default()));
    templates
}

pub(crate) fn page(
    templates: &Environment<'_>,
    name: &str,
    variables: &serde_json::Value,
) -> Result<String, Error> {
    let html = templates.get_template(name).and_then(|template| template.render(Serde(variables)));
    html.map_err(|err| {
        error!(%err, template = name, "cannot render a console page");
        Error::new(ErrorCode::UnknownServerError, format!("cannot render the page: {err}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_template_turns_escaping_off() {
        assert_eq!(templates().templates().count(), SOURCES.len());
        for (name, source) in SOURCES {
            assert!(!source.contains("safe") && !source.contains("autoescape"), "{name}");
        }
    }
}

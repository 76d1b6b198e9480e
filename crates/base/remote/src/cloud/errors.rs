//! Turns the library's errors into one line that names the cause.
//!
//! The library exposes a response's status and code only as text. The rest of a response is left out,
//! because S3 repeats the request's headers in it, with the session token.

use std::fmt::Display;

use crate::Error;

pub(super) const READ: &str = "read from";
pub(super) const WRITE: &str = "write to";
pub(super) const LIST: &str = "list";
pub(super) const DELETE: &str = "delete from";

const NO_BUCKET: &str = "the bucket does not exist: create it, or correct remote.url";

/// Causes, with the words by which stores report them. A full store can respond with 403.
const CAUSES: [(&str, &[&str]); 5] = [
    ("the proxy needs a login: check remote.proxy", &["407 Proxy Authentication"]),
    (NO_BUCKET, &["NoSuchBucket", "ContainerNotFound"]),
    (
        "it is full: free space or raise its quota",
        &[
            "507 Insufficient",
            "StorageFull",
            "QuotaExceeded",
            "quota is",
            "quota exceeded",
            "No space left",
        ],
    ),
    (
        "the bucket is in another region: correct remote.region",
        &["AuthorizationHeaderMalformed", "PermanentRedirect", "redirect without LOCATION"],
    ),
    (
        "access is denied: check remote.credentials and their permissions",
        &["401 Unauthorized", "403 Forbidden", "ExpiredToken", "InvalidToken"],
    ),
];

pub(super) fn unavailable(action: &str, cause: impl Display) -> Error {
    Error::Unavailable(format!("cannot {action} the object store: {cause}"))
}

/// An error of our own, in the library's type. [`explain`] reports it as an outage.
pub(super) fn failure(cause: &str) -> object_store::Error {
    object_store::Error::Generic { store: "client", source: cause.into() }
}

/// `NotFound` is reliable here, because `responses` has refused every other 404.
pub(super) fn explain(action: &str, name: String, err: &object_store::Error) -> Error {
    let text = err.to_string();
    let known = CAUSES.iter().find(|(_, words)| words.iter().any(|word| text.contains(word)));
    let detail = detail(err, &text);
    match (known, err) {
        (Some((cause, _)), _) => unavailable(action, format_args!("{cause} ({detail})")),
        (None, object_store::Error::NotFound { .. }) if matches!(action, READ | DELETE) => {
            Error::Missing(name)
        }
        (None, object_store::Error::NotFound { .. }) => unavailable(action, NO_BUCKET),
        (None, _) => unavailable(action, detail),
    }
}

/// Treats a range that starts beyond the object's end as empty.
pub(super) fn empty_beyond_end<T: Default>(err: object_store::Error) -> object_store::Result<T> {
    let text = format!("{err}: {}", root_cause(&err));
    let is_beyond = ["416 Range Not Satisfiable", "Wanted range starting at"]
        .iter()
        .any(|words| text.contains(words));
    if is_beyond { Ok(T::default()) } else { Err(err) }
}

fn detail(err: &object_store::Error, text: &str) -> String {
    let element = |name| text.split_once(name)?.1.split(['<', '\n']).next();
    let detail = match element("<Code>") {
        Some(code) => format!("{code}: {}", element("<Message>").unwrap_or_default()),
        None => root_cause(err),
    };
    format!("{:.300}", detail.replace(char::is_control, " ").trim_end_matches([' ', ':']))
}

pub(super) fn root_cause(err: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(err.source(), |err| (*err).source()).last().unwrap_or(err).to_string()
}

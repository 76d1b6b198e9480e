//! Finds `TIDELOG_*` environment variables that Tidelog does not read, which are usually typos.

use std::fmt;

use super::keys::{self, KEYS, Key};

const PREFIX: &str = "TIDELOG_";

/// The variables that the CLI reads, without the prefix.
const CLI: [&str; 12] = [
    "BOOTSTRAP",
    "CONFIG",
    "CONTEXT",
    "PASSWORD",
    "PASSWORD_FILE",
    "TLS",
    "TLS_CA",
    "TLS_CERT",
    "TLS_KEY",
    "TOKEN",
    "TOKEN_FILE",
    "USER",
];

/// The variables of our build, tests and deploy scripts, without the prefix.
const TOOLING: [&str; 11] = [
    "BINARY",
    "BLESS",
    "CANARY",
    "COMMIT",
    "FAILPOINT",
    "FAULTS",
    "IMAGE",
    "NODE_MODULES",
    "PYTHON",
    "VALIDATE_VENV",
    "VERSION",
];
const TOOLING_PREFIXES: [&str; 3] = ["E2E_", "FUZZ_", "TEST_"];

/// How similar a known name has to be to be suggested, as a Jaro-Winkler score.
const SIMILARITY_MIN: f64 = 0.8;

/// A `TIDELOG_*` variable that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownVariable {
    /// The name of the variable.
    pub name: String,
    /// The most similar known variable, if one is close.
    pub suggestion: Option<String>,
}

impl fmt::Display for UnknownVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ignoring unknown environment variable {}", self.name)?;
        self.suggestion.iter().try_for_each(|name| write!(f, "; did you mean {name}?"))
    }
}

/// Returns the `TIDELOG_*` variables among `names` that neither the broker nor the CLI reads.
pub fn unknown_variables(names: impl IntoIterator<Item = String>) -> Vec<UnknownVariable> {
    let unknown = |name: String| {
        let rest = name.strip_prefix(PREFIX)?;
        if CLI.contains(&rest)
            || keys::name_of_variable(&name).is_some()
            || is_tooling(rest)
            || is_service_link(&name)
        {
            return None;
        }
        Some(UnknownVariable { suggestion: closest(rest), name })
    };
    names.into_iter().filter_map(unknown).collect()
}

/// Whether a variable sets a broker's config key, and means nothing to the CLI.
#[must_use]
pub fn is_broker_variable(name: &str) -> bool {
    let is_for_cli = name.strip_prefix(PREFIX).is_some_and(|rest| CLI.contains(&rest));
    !is_for_cli && keys::name_of_variable(name).is_some()
}

fn is_tooling(name: &str) -> bool {
    TOOLING.contains(&name) || TOOLING_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether Kubernetes sets this variable for a service whose name starts with `tidelog`, such as
/// `TIDELOG_SERVICE_HOST` or `TIDELOG_CLIENT_PORT_7071_TCP_ADDR`.
pub(super) fn is_service_link(name: &str) -> bool {
    let names_a_port = |(_, rest): (&str, &str)| rest.starts_with(|c: char| c.is_ascii_digit());
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_PORT")
        || name.contains("_SERVICE_PORT_")
        || name.rsplit_once("_PORT_").is_some_and(names_a_port)
}

fn closest(name: &str) -> Option<String> {
    let known = KEYS.iter().map(Key::variable).chain(CLI.map(|name| format!("{PREFIX}{name}")));
    let name = name.to_uppercase();
    let scored = known.map(|one| (strsim::jaro_winkler(&name, &one[PREFIX.len()..]), one));
    let (score, best) = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (score >= SIMILARITY_MIN).then_some(best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_gets_a_suggestion() {
        for (name, suggestion) in [
            ("TIDELOG_BOOTSTAP", Some("TIDELOG_BOOTSTRAP")),
            ("TIDELOG_BOOTSTRAP_SERVERS", Some("TIDELOG_BOOTSTRAP")),
            ("TIDELOG_DATADIR", Some("TIDELOG_DATA_DIR")),
            ("TIDELOG_SEED", Some("TIDELOG_SEEDS")),
            ("TIDELOG_rack", Some("TIDELOG_RACK")),
            ("TIDELOG_XYZ", None),
        ] {
            let suggestion = suggestion.map(str::to_owned);
            let expected = UnknownVariable { name: name.to_owned(), suggestion };
            assert_eq!(unknown_variables([name.to_owned()]), [expected]);
        }
    }

    #[test]
    fn known_variables_and_service_links_are_not_reported() {
        let names = [
            "PATH",
            "TIDELOG_CONTEXT",
            "TIDELOG_RAFT_HEARTBEAT",
            "TIDELOG_BINARY",
            "TIDELOG_E2E_SEED",
            "TIDELOG_PORT",
            "TIDELOG_SERVICE_HOST",
            "TIDELOG_SERVICE_PORT_HTTP",
            "TIDELOG_CLIENT_PORT_7071_TCP_ADDR",
        ];
        assert_eq!(unknown_variables(names.map(str::to_owned)), []);
    }
}

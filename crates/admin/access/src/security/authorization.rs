//! The part of `tidelog security status` about access control: each broker's mode, what enforcing
//! would deny, and whether the next mode is safe.

use std::time::Duration;

use serde::Serialize;
use tidelog_client::Error;
use tidelog_client::security::{Denial, SecurityDescription};
use tidelog_terminal::{Column, Failure, Page, or_dash, plural};

/// The values of `security.authorization`, in the order of a migration.
const MODES: [&str; 3] = ["off", "warn", "enforce"];

const MODE_COLUMNS: &[Column] =
    &[Column::number("BROKER"), Column::text("AUTHORIZATION"), Column::text("PROBLEM")];

const DENIAL_COLUMNS: &[Column] = &[
    Column::number("BROKER"),
    Column::text("PRINCIPAL"),
    Column::text("HOST"),
    Column::text("MISSING"),
    Column::number("COUNT"),
    Column::number("SECONDS-AGO"),
];

/// One broker's access control.
#[derive(Debug, Default, Serialize)]
pub(super) struct Authorization {
    #[serde(skip)]
    broker: u32,
    /// Whether the broker's internal listener allows `enforce`, now or after its next step.
    #[serde(skip)]
    can_enforce: bool,
    mode: Option<String>,
    /// Why the mode is unknown, if it is.
    problem: Option<String>,
    /// In mode `warn`, what `enforce` would have denied.
    denials: Vec<DenialView>,
    warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
struct DenialView {
    principal: String,
    host: Option<String>,
    missing: String,
    count: u64,
    age_ms: u64,
}

/// The next value of `security.authorization`.
#[derive(Debug, Serialize)]
pub(super) struct NextMode {
    mode: &'static str,
    pub(super) safe: bool,
    obstacles: Vec<String>,
}

impl Authorization {
    pub(super) fn new(
        broker: u32,
        can_enforce: bool,
        response: Result<SecurityDescription, Error>,
    ) -> Self {
        let unknown = Self { broker, can_enforce, ..Self::default() };
        match response {
            Ok(it) => Self {
                mode: Some(it.authorization),
                denials: it.denials.into_iter().map(DenialView::from).collect(),
                warnings: it.warnings,
                ..unknown
            },
            Err(error) => Self { problem: Some(Failure::from(error).to_string()), ..unknown },
        }
    }

    pub(super) fn is_known(&self) -> bool {
        self.mode.is_some()
    }

    /// Returns why this broker keeps the cluster from moving to `mode`.
    fn obstacle(&self, mode: &str, recent: Duration) -> Option<String> {
        let id = self.broker;
        let is_recent = |it: &&DenialView| u128::from(it.age_ms) < recent.as_millis();
        match self.denials.iter().filter(is_recent).count() as u64 {
            _ if !self.is_known() => Some(format!("the state of broker {id} is unknown")),
            _ if mode != "enforce" => None,
            _ if !self.can_enforce => {
                Some(format!("the internal listener of broker {id} does not prefer TLS yet"))
            }
            0 => None,
            count => {
                Some(format!("broker {id} would have denied {} of request", plural(count, "kind")))
            }
        }
    }
}

impl From<Denial> for DenialView {
    fn from(denial: Denial) -> Self {
        let Denial { principal, host, missing, count, age, .. } = denial;
        Self { principal, host, missing, count, age_ms: age.as_millis() as u64 }
    }
}

/// Returns `None` if every broker that reported enforces ACLs. Only `recent` denials count, because
/// a broker remembers them after the client was fixed.
pub(super) fn next_mode(brokers: &[&Authorization], recent: Duration) -> Option<NextMode> {
    let rank =
        |it: &&Authorization| MODES.iter().position(|mode| Some(*mode) == it.mode.as_deref());
    let mode = *MODES.get(brokers.iter().filter_map(rank).min()? + 1)?;
    let obstacles: Vec<_> = brokers.iter().filter_map(|it| it.obstacle(mode, recent)).collect();
    Some(NextMode { mode, safe: obstacles.is_empty(), obstacles })
}

/// Adds the modes, the would-be denials, the warnings and the next step to `page`.
pub(super) fn describe(page: Page, brokers: &[&Authorization], next: Option<&NextMode>) -> Page {
    let row = |it: &&Authorization| {
        vec![it.broker.to_string(), or_dash(it.mode.as_ref()), or_dash(it.problem.as_ref())]
    };
    let mut page = page.heading("Access control").table(MODE_COLUMNS, brokers.iter().map(row));
    for broker in brokers {
        let line = |warning| format!("warning: broker {}: {warning}", broker.broker);
        page = broker.warnings.iter().map(line).fold(page, Page::sentence);
    }
    let denials: Vec<_> =
        brokers.iter().flat_map(|it| it.denials.iter().map(|one| one.cells(it.broker))).collect();
    if !denials.is_empty() {
        page = page.heading("Requests that enforce would deny").table(DENIAL_COLUMNS, denials);
    }
    match next {
        Some(next) => next.describe(page),
        None if brokers.iter().all(|it| it.is_known()) => {
            page.verdict(true, "every broker enforces ACLs")
        }
        None => page.verdict(false, "the authorization mode of some brokers is unknown"),
    }
}

impl DenialView {
    fn cells(&self, broker: u32) -> Vec<String> {
        vec![
            broker.to_string(),
            self.principal.clone(),
            or_dash(self.host.as_ref()),
            self.missing.clone(),
            self.count.to_string(),
            (self.age_ms / 1000).to_string(),
        ]
    }
}

impl NextMode {
    fn describe(&self, page: Page) -> Page {
        let step = format!("security.authorization = {}", self.mode);
        let page = match self.safe {
            true => page.verdict(true, format!("safe to set {step}, one broker at a time")),
            false => page
                .verdict(false, format!("not safe to set {step}: {}", self.obstacles.join(", "))),
        };
        page.sentence(match self.mode {
            "warn" => "also set security.admin_token_sha256: `tidelog security admin-token` creates a token",
            _ => "brokers report only the clients that ran since they started: check the others yourself",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(mode: &str, denial_age_ms: Option<u64>) -> Authorization {
        let denial = |age_ms| DenialView { age_ms, ..DenialView::default() };
        let denials = Vec::from_iter(denial_age_ms.map(denial));
        Authorization {
            can_enforce: true,
            mode: Some(mode.to_owned()),
            denials,
            ..Authorization::default()
        }
    }

    fn judge(brokers: &[&Authorization]) -> Option<(&'static str, bool)> {
        next_mode(brokers, Duration::from_secs(1)).map(|next| (next.mode, next.safe))
    }

    #[test]
    fn the_next_mode_follows_the_lowest() {
        assert_eq!(judge(&[&broker("off", None), &broker("warn", Some(0))]), Some(("warn", true)));
        assert_eq!(
            judge(&[&broker("enforce", None), &broker("warn", None)]),
            Some(("enforce", true))
        );
        assert_eq!(judge(&[&broker("enforce", None)]), None);
    }

    #[test]
    fn recent_denials_unknown_brokers_and_a_plaintext_internal_listener_make_enforce_unsafe() {
        assert_eq!(judge(&[&broker("warn", Some(999))]), Some(("enforce", false)));
        assert_eq!(judge(&[&broker("warn", Some(1000))]), Some(("enforce", true)));
        let plaintext = Authorization { can_enforce: false, ..broker("warn", None) };
        assert_eq!(judge(&[&plaintext]), Some(("enforce", false)));
        assert_eq!(
            judge(&[&broker("warn", None), &Authorization::default()]),
            Some(("enforce", false))
        );
    }
}

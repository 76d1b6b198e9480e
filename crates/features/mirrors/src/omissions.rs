//! What a mirror does not copy, and the operator's consent to that.

use serde::{Deserialize, Serialize};
use tidelog_core::cluster::Cluster;
use tidelog_core::request::at_most;
use tidelog_core::{Error, invalid};
use tidelog_metadata::{Ledger, MirrorSettings, Section};
use tidelog_proto::v1::MirrorOmission;
use tidelog_types::inventory::{Kind, Path};
use tidelog_types::{ErrorCode, Tree};

use crate::ledger;

/// What can precede the colon in an item.
const ITEM_TYPES: [&str; 10] = [
    "topic",
    "exchange",
    "user",
    "acl",
    "subject",
    "schemas",
    "group",
    "dead-letters",
    "tombstones",
    "history",
];
const ITEM_BYTES_MAX: usize = 1_024;
const ACCEPTED_MAX: usize = 100_000;

/// One finding of a pass. The ledger stores it as JSON.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Omission {
    pub(crate) severity: Severity,
    pub(crate) kind: String,
    /// Empty if it concerns the whole mirror.
    pub(crate) topic: String,
    pub(crate) description: String,
    /// The item that an operator must accept, or an empty string.
    pub(crate) item: String,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Severity {
    /// A promotion and a failover need consent.
    Consent,
    /// The next pass tries again, and a promotion needs it to succeed.
    Failure,
    /// It makes `verify` fail, but a switch would lack nothing: this cluster has changed its copy.
    Difference,
    /// It follows from the mirror's settings or limits, or was accepted.
    Note,
}

impl Omission {
    /// The findings of the last passes.
    pub(crate) fn all(ledger: &Ledger) -> Vec<Self> {
        let parse = |(_, json)| {
            let mut omission: Self = serde_json::from_str(json).ok()?;
            if ledger.has(Section::Accepted, &omission.item) {
                omission.severity = Severity::Note;
            }
            Some(omission)
        };
        ledger.section(Section::LeftOut).filter_map(parse).collect()
    }

    /// The kinds of state that a promotion could carry, but not with these settings.
    pub(crate) fn of_settings(settings: &MirrorSettings) -> impl Iterator<Item = Self> {
        Kind::ALL.iter().filter_map(|(kind, name, _)| {
            let description = match missing_flag(*kind, settings) {
                Some(flag) if *kind != Kind::SchemaHistory => {
                    format!("{name} are not copied without {flag}")
                }
                None if *kind == Kind::GroupOffsets && settings.groups != ".*" => format!(
                    "{name} are copied only for the groups that match {:.200}",
                    settings.groups
                ),
                _ => return None,
            };
            Some(Self {
                severity: Severity::Note,
                kind: (*name).to_owned(),
                topic: String::new(),
                description,
                item: String::new(),
            })
        })
    }

    /// Whether it matters to a call on `topics`, which are all topics if none is named.
    pub(crate) fn concerns(&self, topics: &[String]) -> bool {
        topics.is_empty() || self.topic.is_empty() || topics.contains(&self.topic)
    }

    /// The topic that is not copied, if it is about one.
    pub(crate) fn topic_left_behind(&self) -> Option<&str> {
        self.item.strip_prefix("topic:")
    }

    /// Whether it is an alarm, because a switch would lack something that the source has.
    pub(crate) fn is_problem(&self) -> bool {
        self.severity <= Severity::Failure
    }

    pub(crate) fn text(&self) -> String {
        match self.severity {
            Severity::Consent if self.topic_left_behind().is_some() => {
                format!("{} (delete it here, or it needs consent: {})", self.description, self.item)
            }
            Severity::Consent => format!("{} (needs consent: {})", self.description, self.item),
            _ => self.description.clone(),
        }
    }

    pub(crate) fn into_proto(self) -> MirrorOmission {
        let Self { severity, kind, topic, description, item } = self;
        let consent = if severity == Severity::Consent { item } else { String::new() };
        MirrorOmission {
            kind,
            description,
            topic,
            consent,
            is_difference: severity != Severity::Note,
        }
    }
}

/// The names of the kinds of state that a mirror with these settings copies.
pub(crate) fn copied_kinds(settings: &MirrorSettings) -> Vec<String> {
    let is_copied =
        |kind: Kind| kind.is_carried_by(Path::Promotion) && missing_flag(kind, settings).is_none();
    Kind::ALL
        .iter()
        .filter(|(kind, ..)| is_copied(*kind))
        .map(|(_, name, _)| (*name).to_owned())
        .collect()
}

fn missing_flag(kind: Kind, settings: &MirrorSettings) -> Option<&'static str> {
    match kind {
        Kind::GroupOffsets if settings.groups.is_empty() => Some("--groups"),
        Kind::Schemas | Kind::SchemaHistory if !settings.copies_schemas => {
            Some("--schemas, which needs a [registry] in the source's file")
        }
        Kind::Users | Kind::Tokens | Kind::Quotas if !settings.copies_users => Some("--users"),
        Kind::Acls if !settings.copies_acls => Some("--acls"),
        _ => None,
    }
}

/// Fails if an omission that concerns `topics` lacks consent.
pub(crate) fn require_consent(omissions: &[Omission], topics: &[String]) -> Result<(), Error> {
    let open =
        Vec::from_iter(omissions.iter().filter(|omission| {
            omission.severity == Severity::Consent && omission.concerns(topics)
        }));
    let Some(first) = open.first() else { return Ok(()) };
    let items = std::collections::BTreeSet::from_items(
        open.iter()
            .map(|omission| format!(" --accept {}", tidelog_types::shell_word(&omission.item))),
    );
    let message = format!(
        "{}. To continue without what is left out, pass{}",
        first.description,
        String::from_iter(items)
    );
    Err(Error::new(ErrorCode::PolicyViolation, message))
}

pub(crate) fn check_items(items: &[String]) -> Result<(), Error> {
    at_most(items.len(), ACCEPTED_MAX, "items")?;
    let is_valid = |item: &&String| {
        item.len() <= ITEM_BYTES_MAX
            && item
                .split_once(':')
                .is_some_and(|(kind, name)| ITEM_TYPES.contains(&kind) && !name.is_empty())
    };
    items.iter().find(|item| !is_valid(item)).map_or(Ok(()), |item| {
        Err(invalid(format!(
            "cannot accept {:?}: an item is one of {}, followed by a colon and a name",
            format!("{item:.100}"),
            ITEM_TYPES.join(", ")
        )))
    })
}

/// Records an operator's consent to checked items.
pub(crate) async fn accept(cluster: &Cluster, name: &str, items: &[String]) -> Result<(), Error> {
    let known = cluster.machine().ledger(name).section(Section::Accepted).count();
    at_most(known + items.len(), ACCEPTED_MAX, "accepted items")?;
    ledger::record(cluster, name, Section::Accepted, ledger::added(items.to_vec())).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn omission(severity: Severity, topic: &str, item: &str) -> Omission {
        let (kind, description) = ("ACLs".to_owned(), "it is left out".to_owned());
        Omission { severity, kind, topic: topic.into(), description, item: item.into() }
    }

    #[test]
    fn only_unaccepted_items_of_the_chosen_topics_need_consent() {
        let orders = ["orders".to_owned()];
        for (why, severity, topic, chosen, is_refused) in [
            ("the chosen topic", Severity::Consent, "orders", &orders[..], true),
            ("the whole mirror", Severity::Consent, "", &orders, true),
            ("all topics are chosen", Severity::Consent, "other", &[], true),
            ("another topic", Severity::Consent, "other", &orders, false),
            ("a difference", Severity::Difference, "orders", &orders, false),
        ] {
            let result = require_consent(&[omission(severity, topic, "acl:a")], chosen);
            assert_eq!(result.is_err(), is_refused, "{why}");
        }
    }

    #[test]
    fn an_accepted_item_becomes_a_note_and_an_open_one_is_quoted_for_a_shell() {
        let mut ledger = Ledger::default();
        for item in ["group:a", "group:it's"] {
            let json = ledger::to_json(&omission(Severity::Consent, "", item));
            ledger.apply(Section::LeftOut, &[(item.to_owned(), Some(json))]);
        }
        ledger.apply(Section::Accepted, &ledger::added(["group:a".to_owned()]));
        let all = Omission::all(&ledger);
        assert_eq!(Vec::from_iter(all.iter().map(Omission::is_problem)), [false, true]);
        let message = require_consent(&all, &[]).unwrap_err().message;
        assert!(message.ends_with(r#"pass --accept "group:it's""#), "{message}");
    }

    #[test]
    fn an_item_has_a_known_type_and_a_name() {
        let long = format!("acl:{}", "x".repeat(ITEM_BYTES_MAX));
        for (item, is_valid) in [
            ("group:a:b", true),
            ("group:", false),
            ("group", false),
            ("queue:a", false),
            (&long, false),
        ] {
            assert_eq!(check_items(&[item.to_owned()]).is_ok(), is_valid, "{item}");
        }
    }
}

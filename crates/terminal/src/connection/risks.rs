//! Shows the cluster's preview of a change, and asks for confirmation.

use tidelog_client::Client;
use tidelog_client::preview::{ChangeSet, Risk};

use crate::{Failure, Globals, confirm, is_interactive, plural, warn};

/// What a change puts at risk.
#[derive(Debug)]
pub enum Risks {
    /// The broker's answer.
    Known(Vec<Risk>),
    /// Why there is no preview.
    Unknown(String),
}

impl Risks {
    /// With consent, a change also works without a preview, as for a caller who may alter what it may not
    /// describe.
    pub async fn of(client: &Client, changes: &ChangeSet) -> Result<Self, Failure> {
        match client.preview(changes).await.map_err(Failure::from) {
            Err(failure) if failure.is_denied() => Ok(Self::Unknown(failure.to_string())),
            risks => risks.map(Self::Known),
        }
    }

    /// Prints the risks of `changes`, or why they are unknown. No error keeps the caller from going on.
    pub async fn show(globals: &Globals, client: &Client, changes: &ChangeSet) {
        Self::of(client, changes)
            .await
            .unwrap_or_else(|failure| Self::Unknown(failure.to_string()))
            .warn(globals);
    }

    /// Prints each risk as a warning.
    pub fn warn(&self, globals: &Globals) {
        match self {
            Self::Known(risks) => {
                risks.iter().for_each(|risk| warn(globals.color(), &risk.message))
            }
            Self::Unknown(why) => {
                warn(globals.color(), &format!("cannot preview the change: {why}"))
            }
        }
    }

    /// Asks for the consent that the change needs.
    pub fn confirm(&self, globals: &Globals) -> Result<(), Failure> {
        self.question().map_or(Ok(()), |summary| confirm(globals, &format!("this {summary}")))
    }

    /// The [`Risks::summary`], if the user must confirm it. A terminal asks about every risk. A script
    /// needs `-y` only if stored records are at risk, or may be.
    pub fn question(&self) -> Option<String> {
        self.summary().filter(|_| is_interactive() || self.may_have(|risk| risk.needs_consent))
    }

    /// Completes "this ...", unless the change is known to be harmless.
    pub fn summary(&self) -> Option<String> {
        match self {
            Self::Known(risks) => (!risks.is_empty()).then(|| {
                format!("has {}, listed above", plural(risks.len() as u64, "destructive effect"))
            }),
            Self::Unknown(_) => Some("may delete records".to_owned()),
        }
    }

    /// Whether a risk may match `test`.
    pub fn may_have(&self, test: impl Fn(&Risk) -> bool) -> bool {
        match self {
            Self::Known(risks) => risks.iter().any(test),
            Self::Unknown(_) => true,
        }
    }
}

//! `tidelog user whoami`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals, Page, Zone};
use tidelog_types::Timestamp;

/// The caller, as a broker sees it.
#[derive(Debug, Serialize)]
struct Caller {
    principal: String,
    groups: Vec<String>,
    method: String,
    admin: bool,
    expires_ms: Option<i64>,
    /// The broker's `security.authorization`.
    authorization: String,
}

pub(super) async fn run(globals: &Globals) -> Result<ExitCode, Failure> {
    let identity = connect(globals).await?.security().who_am_i().await?;
    let caller = Caller {
        principal: identity.principal,
        groups: identity.groups,
        method: identity.method,
        admin: identity.is_admin,
        expires_ms: identity.expires.map(|time| time.0),
        authorization: identity.authorization,
    };
    globals.output().item("user.whoami", &caller, |zone| caller.page(zone))?;
    Ok(ExitCode::SUCCESS)
}

impl Caller {
    fn page(&self, zone: Zone) -> Page {
        let expires = self.expires_ms.map(|time| zone.show(Timestamp(time)));
        let properties = [
            ("principal", self.principal.clone()),
            ("groups", self.groups.join(", ")),
            ("method", self.method.clone()),
            ("administrator", if self.admin { "yes" } else { "no" }.to_owned()),
            ("expires", expires.unwrap_or_default()),
            ("authorization", self.authorization.clone()),
        ];
        Page::new().properties(properties.into_iter().filter(|(_, value)| !value.is_empty()))
    }
}

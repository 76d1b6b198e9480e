//! `tidelog acl check`: asks a broker what a principal may do, and which rule decides.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_client::security::AclCheck;
use tidelog_terminal::connection::connect;
use tidelog_terminal::principal::principal;
use tidelog_terminal::{DENIED, Failure, Globals, Page};
use tidelog_types::acl::{Acl, PatternType, ResourceType};

use super::rights::Rights;
use super::view::AclView;

/// Arguments of `acl check`.
#[derive(Args, Debug)]
pub struct CheckArgs {
    #[command(flatten)]
    rights: Rights,
    /// OIDC group of the principal, such as Group:oidc:ops; can be repeated
    #[arg(long, value_name = "GROUP", value_parser = group)]
    member_of: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Decision {
    operation: &'static str,
    resource_type: &'static str,
    name: String,
    allowed: bool,
    reason: String,
    /// The deciding rule, if there is one.
    acl: Option<AclView>,
}

pub(super) async fn run(globals: &Globals, args: &CheckArgs) -> Result<ExitCode, Failure> {
    let requests = args.rights.acls(PatternType::Literal)?;
    let security = connect(globals).await?.security();
    let mut decisions = Vec::new();
    for Acl { principal, operation, resource_type, name, host, .. } in requests {
        let check =
            AclCheck::new(principal, operation, resource_type, &name).groups(&args.member_of);
        let check = if args.rights.host.is_some() { check.host(host) } else { check };
        let decision = security.check_acl(check).await?;
        decisions.push(Decision {
            operation: operation.name(),
            resource_type: resource_type.name(),
            name,
            allowed: decision.allowed,
            reason: decision.reason,
            acl: decision.acl.map(AclView::from),
        });
    }
    globals.output().items("acl.check", &decisions, |_| {
        decisions.iter().fold(Page::new(), |page, it| page.verdict(it.allowed, it.line()))
    })?;
    Ok(if decisions.iter().all(|it| it.allowed) { ExitCode::SUCCESS } else { DENIED.into() })
}

impl Decision {
    fn line(&self) -> String {
        let Self { operation, resource_type, name, reason, .. } = self;
        let verdict = if self.allowed { "allowed" } else { "denied" };
        match *resource_type == ResourceType::Cluster.name() {
            true => format!("{operation} on {resource_type} is {verdict}: {reason}"),
            false => format!("{operation} on {resource_type} {name:?} is {verdict}: {reason}"),
        }
    }
}

fn group(text: &str) -> Result<String, String> {
    let group = Some(principal(text)?).filter(|it| it.starts_with("Group:"));
    group.ok_or_else(|| "expected Group:oidc:NAME".to_owned())
}

//! `tidelog acl grant`, `deny` and `revoke`.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_client::preview::ChangeSet;
use tidelog_client::{BrokerId, Security};
use tidelog_terminal::connection::{Risks, connect, warn_unconfirmed};
use tidelog_terminal::principal::stored_user;
use tidelog_terminal::{Failure, Globals, Page, confirm, plural, shell_word, warn};
use tidelog_types::acl::{Acl, AclFilter, PatternType, Permission};

use super::rights::Rights;
use super::view::{AclView, COLUMNS};

/// The most rules that a confirmation prompt lists.
const SHOWN_MAX: usize = 5;
/// The most filters that a broker accepts in one request.
const FILTERS_MAX: usize = 1000;

/// Arguments of `acl grant` and `acl deny`.
#[derive(Args, Debug)]
pub struct RuleArgs {
    #[command(flatten)]
    rights: Rights,
    /// Treat each topic and group as the start of a name
    #[arg(long)]
    prefix: bool,
}

/// Arguments of `acl revoke`.
#[derive(Args, Debug)]
pub struct RevokeArgs {
    #[command(flatten)]
    rules: RuleArgs,
    /// Delete all of the principal's allow rules, or with --deny all of its deny rules
    #[arg(long, conflicts_with_all = ["produce", "consume", "operation", "topic", "group", "cluster", "prefix"])]
    all: bool,
    /// Delete deny rules instead of allow rules
    #[arg(long)]
    deny: bool,
}

/// The rules that a command added or deleted.
#[derive(Debug, Serialize)]
struct Changed {
    acls: Vec<AclView>,
    unconfirmed_brokers: Vec<u32>,
}

impl RuleArgs {
    fn acls(&self, permission: Permission) -> Result<Vec<Acl>, Failure> {
        let acls = self.rights.acls(if self.prefix {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        })?;
        Ok(acls.into_iter().map(|acl| acl.with_permission(permission)).collect())
    }
}

pub(super) async fn add(
    globals: &Globals,
    args: &RuleArgs,
    permission: Permission,
) -> Result<ExitCode, Failure> {
    let acls = args.acls(permission)?;
    let client = connect(globals).await?;
    let security = client.security();
    if permission == Permission::Deny {
        Risks::show(globals, &client, ChangeSet::default().create_acls(&acls)).await;
    }
    let applied = security.create_acls(acls.clone()).await?;
    if let Some(name) = unknown_user(&security, &args.rights.principal).await {
        let advice = "check the name, or create it with `tidelog user create`";
        warn(globals.color(), &format!("user {name} does not exist; {advice}"));
    }
    let kind = if permission == Permission::Allow { "acl.grant" } else { "acl.deny" };
    print(globals, kind, acls, &applied.unconfirmed)
}

/// Returns the principal's name if it could be that of a stored user, but is not.
async fn unknown_user<'a>(security: &Security, principal: &'a str) -> Option<&'a str> {
    let name = stored_user(principal)?;
    security.users().await.ok()?.iter().all(|user| user.name != name).then_some(name)
}

pub(super) async fn revoke(globals: &Globals, args: &RevokeArgs) -> Result<ExitCode, Failure> {
    let filters = args.filters()?;
    let client = connect(globals).await?;
    let security = client.security();
    let planned = security.plan_delete_acls(filters).await?;
    if planned.is_empty() {
        let principal = shell_word(&args.rules.rights.principal);
        return Err(Failure::new("no ACL matches, so nothing was deleted")
            .next_step(format!("list the principal's rules: tidelog acl list {principal}")));
    }
    Risks::show(globals, &client, ChangeSet::default().delete_acls(&planned)).await;
    let shown = Vec::from_iter(planned.iter().take(SHOWN_MAX).map(Acl::to_string)).join(", ");
    let more = if planned.len() > SHOWN_MAX { " and more" } else { "" };
    confirm(
        globals,
        &format!("this deletes {}: {shown}{more}", plural(planned.len() as u64, "ACL")),
    )?;
    // Delete only the rules that the user confirmed, even if others match by now.
    let mut unconfirmed = Vec::new();
    for acls in planned.chunks(FILTERS_MAX) {
        unconfirmed = security.delete_acls(acls.to_vec()).await?.unconfirmed;
    }
    print(globals, "acl.revoke", planned, &unconfirmed)
}

impl RevokeArgs {
    fn filters(&self) -> Result<Vec<AclFilter>, Failure> {
        let rights = &self.rules.rights;
        let permission = if self.deny { Permission::Deny } else { Permission::Allow };
        let mut filters = match self.all {
            true => vec![AclFilter::default()],
            false => self.rules.acls(permission)?.into_iter().map(AclFilter::from).collect(),
        };
        for filter in &mut filters {
            filter.principal = Some(rights.principal.clone());
            filter.permission = Some(permission);
            filter.host = rights.host.map(|host| host.to_canonical().to_string());
        }
        Ok(filters)
    }
}

fn print(
    globals: &Globals,
    kind: &'static str,
    acls: Vec<Acl>,
    unconfirmed: &[BrokerId],
) -> Result<ExitCode, Failure> {
    let acls = acls.into_iter().map(AclView::from).collect();
    let changed = Changed { acls, unconfirmed_brokers: warn_unconfirmed(globals, unconfirmed) };
    let page = |_| Page::new().table(COLUMNS, changed.acls.iter().map(AclView::cells));
    globals.output().item(kind, &changed, page)?;
    Ok(ExitCode::SUCCESS)
}

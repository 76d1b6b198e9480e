//! `tidelog acl list`.

use std::process::ExitCode;

use clap::{ArgGroup, Args};
use tidelog_terminal::connection::connect;
use tidelog_terminal::principal::principal;
use tidelog_terminal::{Failure, Globals};
use tidelog_types::acl::{AclFilter, PatternFilter, ResourceType};

use super::view::{AclView, COLUMNS};

/// Arguments of `acl list`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("resource")))]
pub struct ListArgs {
    /// List only the rules that name this principal
    #[arg(value_parser = principal)]
    principal: Option<String>,
    /// List only the rules that apply to this topic, including prefixes and wildcards
    #[arg(long, group = "resource")]
    topic: Option<String>,
    /// List only the rules that apply to this consumer group, including prefixes and wildcards
    #[arg(long, group = "resource")]
    group: Option<String>,
    /// List only the rules for the cluster
    #[arg(long, group = "resource")]
    cluster: bool,
}

pub(super) async fn run(globals: &Globals, args: ListArgs) -> Result<ExitCode, Failure> {
    let mut filter = AclFilter::default();
    filter.principal = args.principal;
    filter.pattern = PatternFilter::Match;
    (filter.resource_type, filter.name) = match (args.topic, args.group) {
        (Some(topic), _) => (Some(ResourceType::Topic), Some(topic)),
        (_, Some(group)) => (Some(ResourceType::Group), Some(group)),
        _ => (args.cluster.then_some(ResourceType::Cluster), None),
    };
    let acls = connect(globals).await?.security().acls(filter).await?;
    let acls: Vec<AclView> = acls.into_iter().map(AclView::from).collect();
    globals.output().table("acl.list", &acls, COLUMNS, AclView::cells)?;
    Ok(ExitCode::SUCCESS)
}

//! `tidelog route`: shows on whose behalf bindings and dead-letter targets move records, and changes that.

pub(crate) mod spec;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::preview::ChangeSet;
use tidelog_client::queue::{Route, RouteKind, RouteUser};
use tidelog_terminal::connection::{Risks, connect};
use tidelog_terminal::principal::user_name;
use tidelog_terminal::{Column, Failure, Globals, Outcomes, confirm, or_dash, plural};

/// The most routes that a prompt lists.
const SHOWN_MAX: usize = 5;

/// List the users of bindings and dead-letter targets, and adopt suspended ones.
#[derive(Debug, Subcommand)]
pub enum RouteCommand {
    /// List the dead-letter targets, bindings and alternate exchanges, with their users
    #[command(visible_alias = "ls")]
    List(Filter),
    /// Give routes to yourself or to another user, whose rights they then have
    Adopt(AdoptArgs),
}

/// Selects the routes that match all its options.
#[derive(Args, Debug, Default, PartialEq)]
pub struct Filter {
    /// Only the routes whose user lacks a right or does not exist
    #[arg(long)]
    suspended: bool,
    /// Only the routes of this user
    #[arg(long, value_name = "USER", value_parser = user_name)]
    of: Option<String>,
    /// Only the routes without a user, which no ACL restricts
    #[arg(long, conflicts_with = "of")]
    no_user: bool,
    /// Only the routes from this queue or exchange
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
}

/// Arguments of `route adopt`.
#[derive(Args, Debug)]
pub struct AdoptArgs {
    #[command(flatten)]
    filter: Filter,
    /// The new user [default: you]
    #[arg(long = "as", value_name = "USER", value_parser = user_name)]
    new_user: Option<String>,
}

#[derive(Debug, Serialize)]
struct Listed {
    kind: &'static str,
    source: String,
    namespace: String,
    description: String,
    user: Option<String>,
    suspended: bool,
    problem: Option<String>,
}

const COLUMNS: &[Column] =
    &[Column::text("ROUTE"), Column::text("USER"), Column::text("STATE"), Column::text("PROBLEM")];

/// Runs a `route` subcommand.
pub async fn run(globals: &Globals, command: RouteCommand) -> Result<ExitCode, Failure> {
    match command {
        RouteCommand::List(filter) => {
            let routes = filter.select(&connect(globals).await?).await?;
            print(globals, "route.list", routes).map(|()| ExitCode::SUCCESS)
        }
        RouteCommand::Adopt(args) => adopt(globals, &args).await,
    }
}

async fn adopt(
    globals: &Globals,
    AdoptArgs { filter, new_user }: &AdoptArgs,
) -> Result<ExitCode, Failure> {
    if *filter == Filter::default() {
        return Err(Failure::usage("no routes are selected")
            .next_step("pass --suspended, --of, --no-user or --source"));
    }
    let client = connect(globals).await?;
    let routes = filter.select(&client).await?;
    if routes.is_empty() {
        return Err(Failure::new("no route that you may describe matches, so nothing was changed")
            .next_step("see: tidelog route list"));
    }
    let mut changes = ChangeSet::default();
    for route in &routes {
        changes.route_user(route, new_user.as_ref().map(RouteUser::new));
    }
    Risks::show(globals, &client, &changes).await;
    let shown =
        Vec::from_iter(routes.iter().take(SHOWN_MAX).map(|route| route.description.as_str()))
            .join("; ");
    let more = if routes.len() > SHOWN_MAX { "; and more" } else { "" };
    let rights =
        new_user.as_ref().map_or("your rights".to_owned(), |name| format!("the rights of {name}"));
    confirm(
        globals,
        &format!(
            "this makes {} act with {rights}: {shown}{more}",
            plural(routes.len() as u64, "route")
        ),
    )?;

    let mut outcomes = Outcomes::default();
    for route in &routes {
        let result = client.set_route_user(route, new_user.as_ref().map(RouteUser::new)).await;
        outcomes.record(result.map_err(|error| {
            Failure::from(error).at(|why| format!("{}: {why}", route.description))
        }));
    }
    let now = spec::Routes::load(&client).await?;
    let adopted = routes
        .into_iter()
        .filter_map(|route| now.find(&route.namespace, &route.source, route.kind).cloned());
    print(globals, "route.adopt", adopted.collect())?;
    outcomes.finish()
}

fn print(globals: &Globals, kind: &'static str, routes: Vec<Route>) -> Result<(), Failure> {
    let routes = Vec::from_iter(routes.into_iter().map(Listed::from));
    Ok(globals.output().table(kind, &routes, COLUMNS, |route| {
        let state = if route.suspended { "suspended" } else { "active" };
        vec![
            route.description.clone(),
            or_dash(route.user.as_ref()),
            state.to_owned(),
            or_dash(route.problem.as_ref()),
        ]
    })?)
}

impl Filter {
    async fn select(&self, client: &Client) -> Result<Vec<Route>, Failure> {
        let mut routes = client.routes().await?;
        routes.retain(|route| {
            (!self.suspended || route.problem.is_some())
                && (!self.no_user || route.user.name.is_empty())
                && self.of.as_ref().is_none_or(|user| *user == route.user.name)
                && self.source.as_ref().is_none_or(|source| *source == route.source)
        });
        Ok(routes)
    }
}

impl From<Route> for Listed {
    fn from(
        Route { kind, source, namespace, description, user, problem, is_suspended, .. }: Route,
    ) -> Self {
        let kind = match kind {
            RouteKind::DeadLetters => "dead-letters",
            RouteKind::Alternate => "alternate",
            RouteKind::Binding(_) => "binding",
            _ => "unknown",
        };
        let user = Some(user.name).filter(|name| !name.is_empty());
        Self { kind, source, namespace, description, user, suspended: is_suspended, problem }
    }
}

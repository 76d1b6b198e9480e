//! `tidelog token`: creates, lists and revokes API tokens.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_auth::token::{ApiToken, PREFIX, parse_id};
use tidelog_client::security::TokenDescription;
use tidelog_terminal::connection::{connect, warn_unconfirmed};
use tidelog_terminal::moment::now;
use tidelog_terminal::{Column, Failure, Globals, Page, Zone, confirm, parse_duration};
use tidelog_text::escape_controls;
use tidelog_types::{ErrorCode, Timestamp};

use crate::user::{LIST_USERS, stored_name};

/// Create, list and revoke API tokens.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token that authenticates as a user, and print it
    Create(CreateArgs),
    /// List tokens, without their secrets
    #[command(visible_alias = "ls")]
    List {
        /// List only the tokens of this user
        #[arg(value_name = "USER", value_parser = stored_name)]
        owner: Option<String>,
    },
    /// Revoke a token, which logs out the clients that use it
    #[command(visible_alias = "rm")]
    Delete {
        /// ID of the token: the 16 digits after tl_
        #[arg(value_parser = token_id)]
        id: String,
    },
}

/// Arguments of `token create`.
#[derive(Args, Debug)]
#[command(after_help = "Brokers store only a hash of the token, so it is shown only once.\n\n\
    Example:\n  (umask 077; tidelog token create billing --expires 90d > billing.token)")]
pub struct CreateArgs {
    /// User that the token authenticates as
    #[arg(value_name = "USER", value_parser = stored_name)]
    owner: String,
    /// How long the token is valid, such as 12h or 30d [default: forever]
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    expires: Option<Duration>,
    /// Note for `token list`, up to 100 bytes
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

#[derive(Debug, Serialize)]
struct View {
    id: String,
    user: String,
    description: String,
    created_ms: i64,
    expires_ms: Option<i64>,
}

#[derive(Serialize)]
struct Created<'a> {
    #[serde(flatten)]
    token: &'a View,
    secret: &'a str,
    unconfirmed_brokers: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct Deleted<'a> {
    id: &'a str,
    unconfirmed_brokers: Vec<u32>,
}

const COLUMNS: &[Column] = &[
    Column::text("ID"),
    Column::text("USER"),
    Column::text("STATE"),
    Column::text("CREATED"),
    Column::text("EXPIRES"),
    Column::text("DESCRIPTION"),
];

/// Runs a `token` subcommand.
pub async fn run(globals: &Globals, command: TokenCommand) -> Result<ExitCode, Failure> {
    let (result, if_not_found) = match command {
        TokenCommand::Create(args) => (create(globals, &args).await, LIST_USERS),
        TokenCommand::List { owner } => (list(globals, owner.as_deref()).await, LIST_USERS),
        TokenCommand::Delete { id } => {
            (delete(globals, &id).await, "list the tokens: tidelog token list")
        }
    };
    result.map_err(|failure| failure.next_step_for(ErrorCode::ResourceNotFound, if_not_found))
}

async fn create(globals: &Globals, args: &CreateArgs) -> Result<ExitCode, Failure> {
    let security = connect(globals).await?.security();
    let description = args.description.as_deref().unwrap_or_default();
    let new = security.create_token(&args.owner, args.expires, description).await?;
    let token = View::from(new.token.clone());
    let (id, user, expires) =
        (&token.id, escape_controls(&token.user), token.expires(globals.zone()));
    writeln!(io::stderr(), "created token {id} for user {user}; expires: {expires}")?;
    let unconfirmed_brokers = warn_unconfirmed(globals, &new.unconfirmed);
    let created = Created { token: &token, secret: new.secret(), unconfirmed_brokers };
    globals.output().item("token.create", &created, |_| Page::new().sentence(new.secret()))?;
    Ok(ExitCode::SUCCESS)
}

async fn list(globals: &Globals, user: Option<&str>) -> Result<ExitCode, Failure> {
    let tokens = connect(globals).await?.security().tokens(user).await?;
    let tokens: Vec<View> = tokens.into_iter().map(View::from).collect();
    globals.output().table("token.list", &tokens, COLUMNS, |token| token.cells(globals.zone()))?;
    Ok(ExitCode::SUCCESS)
}

async fn delete(globals: &Globals, id: &str) -> Result<ExitCode, Failure> {
    let security = connect(globals).await?.security();
    confirm(globals, &format!("this revokes token {id}, and logs out the clients that use it"))?;
    let applied = security.delete_token(id).await?;
    let deleted =
        Deleted { id, unconfirmed_brokers: warn_unconfirmed(globals, &applied.unconfirmed) };
    let page = |_| Page::new().sentence(format!("revoked token {id}"));
    globals.output().item("token.delete", &deleted, page)?;
    Ok(ExitCode::SUCCESS)
}

/// Also accepts a whole token, which an operator has at hand after it leaked. Only its id is kept.
fn token_id(text: &str) -> Result<String, String> {
    let id = ApiToken::parse(text).map(|token| token.id());
    let id = id.or_else(|| parse_id(text.strip_prefix(PREFIX).unwrap_or(text)));
    id.map(|id| format!("{id:016x}")).ok_or_else(|| "expected 16 hexadecimal digits".to_owned())
}

/// Rejects zero, which the protocol reads as forever.
fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = Some(parse_duration(text)?).filter(|it| it.as_millis() > 0);
    lifetime
        .ok_or_else(|| "must be positive; omit --expires for a token that never expires".to_owned())
}

impl From<TokenDescription> for View {
    fn from(token: TokenDescription) -> Self {
        Self {
            id: token.id,
            user: token.user,
            description: token.description,
            created_ms: token.created.0,
            expires_ms: token.expires.map(|time| time.0),
        }
    }
}

impl View {
    fn expires(&self, zone: Zone) -> String {
        self.expires_ms.map_or("never".to_owned(), |time| zone.show(Timestamp(time)))
    }

    fn cells(&self, zone: Zone) -> Vec<String> {
        let has_expired = self.expires_ms.is_some_and(|time| time <= now().0);
        vec![
            self.id.clone(),
            self.user.clone(),
            if has_expired { "expired" } else { "valid" }.to_owned(),
            zone.show(Timestamp(self.created_ms)),
            self.expires(zone),
            self.description.clone(),
        ]
    }
}

//! `tidelog user`: manages the users that log in with a password or a token.

mod password;
mod whoami;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_client::BrokerId;
use tidelog_client::preview::ChangeSet;
use tidelog_client::security::UserDescription;
use tidelog_terminal::connection::{Risks, can_log_in, connect, warn_unconfirmed};
use tidelog_terminal::principal::user_name;
use tidelog_terminal::{Column, Failure, Globals, Page, confirm};
use tidelog_types::ErrorCode;
use tidelog_types::user::validate_user_name;

use self::password::PasswordArgs;

/// The next step after an unknown user.
pub(crate) const LIST_USERS: &str = "list the users: tidelog user list";

/// Manage users and their passwords, and show who you are.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user, which has no permissions until `acl grant` gives it some
    #[command(after_help = "Examples:\n  tidelog user create alice\n  \
        tidelog user create alice --password-file alice.txt\n  \
        tidelog user create billing --no-password")]
    Create(CreateArgs),
    /// Replace or remove a user's password, which logs out the clients that used the old one
    SetPassword(ChangeArgs),
    /// Delete a user with its password, tokens, ACLs and quotas, and take over its routes
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the user
        #[arg(value_parser = stored_name)]
        name: String,
    },
    /// List all users
    #[command(visible_alias = "ls")]
    List,
    /// Show the principal that your credentials authenticate as
    Whoami,
}

/// Arguments of `user create`.
#[derive(Args, Debug)]
pub struct CreateArgs {
    #[command(flatten)]
    user: ChangeArgs,
    /// If the user exists, succeed, and set the given password unless the user already has it
    #[arg(long)]
    or_update: bool,
}

/// Arguments of `user create` and `user set-password`.
#[derive(Args, Debug)]
pub struct ChangeArgs {
    /// Name of the user
    #[arg(value_parser = stored_name)]
    name: String,
    #[command(flatten)]
    password: PasswordArgs,
}

#[derive(Debug, Serialize)]
struct Changed<'a> {
    user: &'a str,
    unconfirmed_brokers: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct Listed {
    name: String,
    /// The SCRAM mechanisms for which the user has a password.
    mechanisms: Vec<String>,
    tokens: u32,
}

const COLUMNS: &[Column] =
    &[Column::text("NAME"), Column::text("PASSWORD"), Column::number("TOKENS")];

/// Runs a `user` subcommand.
pub async fn run(globals: &Globals, command: UserCommand) -> Result<ExitCode, Failure> {
    let result = match command {
        UserCommand::Create(args) => create(globals, &args).await,
        UserCommand::SetPassword(args) => set_password(globals, &args).await,
        UserCommand::Delete { name } => delete(globals, &name).await,
        UserCommand::List => list(globals).await,
        UserCommand::Whoami => whoami::run(globals).await,
    };
    result.map_err(|failure| {
        failure.next_step_for(ErrorCode::ResourceNotFound, LIST_USERS).next_step_for(
            ErrorCode::DuplicateResource,
            "change it with `tidelog user set-password`",
        )
    })
}

/// Parses the name of a user that the cluster can store.
pub(crate) fn stored_name(text: &str) -> Result<String, String> {
    let name = user_name(text)?;
    validate_user_name(&name).map_err(|err| err.to_string())?;
    Ok(name)
}

async fn create(globals: &Globals, args: &CreateArgs) -> Result<ExitCode, Failure> {
    let name = &args.user.name;
    let (password, globals) = args.user.password.read(globals)?;
    let security = connect(&globals).await?.security();
    let exists = args.or_update && security.users().await?.iter().any(|user| user.name == *name);
    let (done, unconfirmed) = match password.as_deref() {
        password if !exists => ("created", security.create_user(name, password).await?.unconfirmed),
        // Setting the same password again would log out the user's clients.
        Some(password) if !can_log_in(&globals, name, password).await => {
            ("set the password of", security.set_password(name, Some(password)).await?.unconfirmed)
        }
        _ => ("kept", Vec::new()),
    };
    print(&globals, "user.create", done, name, &unconfirmed)
}

async fn set_password(globals: &Globals, args: &ChangeArgs) -> Result<ExitCode, Failure> {
    let (password, globals) = args.password.read(globals)?;
    let security = connect(&globals).await?.security();
    if password.is_none() {
        confirm(&globals, &format!("this removes the password of user {}", args.name))?;
    }
    let applied = security.set_password(&args.name, password.as_deref()).await?;
    let done = if password.is_some() { "set the password of" } else { "removed the password of" };
    print(&globals, "user.set-password", done, &args.name, &applied.unconfirmed)
}

async fn delete(globals: &Globals, name: &str) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let security = client.security();
    Risks::show(globals, &client, ChangeSet::default().delete_user(name)).await;
    let consequence = "with its password, tokens, ACLs and quotas, and logs out its clients";
    confirm(globals, &format!("this deletes user {name} {consequence}"))?;
    print(globals, "user.delete", "deleted", name, &security.delete_user(name).await?.unconfirmed)
}

fn print(
    globals: &Globals,
    kind: &'static str,
    done: &str,
    user: &str,
    unconfirmed: &[BrokerId],
) -> Result<ExitCode, Failure> {
    let changed = Changed { user, unconfirmed_brokers: warn_unconfirmed(globals, unconfirmed) };
    globals
        .output()
        .item(kind, &changed, |_| Page::new().sentence(format!("{done} user {user}")))?;
    Ok(ExitCode::SUCCESS)
}

async fn list(globals: &Globals) -> Result<ExitCode, Failure> {
    let users = connect(globals).await?.security().users().await?;
    let users: Vec<Listed> = users.into_iter().map(Listed::from).collect();
    globals.output().table("user.list", &users, COLUMNS, Listed::cells)?;
    Ok(ExitCode::SUCCESS)
}

impl From<UserDescription> for Listed {
    fn from(user: UserDescription) -> Self {
        let mechanisms = user.passwords.into_iter().map(|it| it.mechanism).collect();
        Self { name: user.name, mechanisms, tokens: user.tokens }
    }
}

impl Listed {
    fn cells(&self) -> Vec<String> {
        let mechanisms =
            if self.mechanisms.is_empty() { "-".to_owned() } else { self.mechanisms.join(",") };
        vec![self.name.clone(), mechanisms, self.tokens.to_string()]
    }
}

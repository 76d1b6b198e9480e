//! `tidelog security admin-token`: creates an administrator's token for any cluster.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_terminal::certificates::create_admin_token;
use tidelog_terminal::{Failure, Globals, Page};

use super::quoted;

/// Arguments of `security admin-token`.
#[derive(Args, Debug)]
#[command(
    after_help = "The token authenticates as User:admin, to whom ACLs don't apply. To replace \
    a token, add the new hash on all brokers, switch the clients, and then remove the old hash."
)]
pub struct AdminTokenArgs {
    /// File to write the token to, with mode 0600; it must not exist
    file: PathBuf,
}

#[derive(Debug, Serialize)]
struct Created {
    file: String,
    /// The entry for `security.admin_token_sha256`.
    sha256: String,
}

pub(super) fn run(globals: &Globals, args: &AdminTokenArgs) -> Result<ExitCode, Failure> {
    let sha256 = create_admin_token(&args.file)?.to_string();
    let created = Created { file: args.file.display().to_string(), sha256 };
    let file = quoted(&args.file);
    let page = Page::new()
        .sentence(format!("wrote a new administrator's token to {file}"))
        .sentence("add its hash to the [security] section of each broker, and restart the broker:")
        .sentence(format!("  admin_token_sha256 = [\"{}\"]", created.sha256))
        .sentence(format!("then connect with: --token-file {file}"));
    globals.output().item("security.admin-token", &created, |_| page)?;
    Ok(ExitCode::SUCCESS)
}

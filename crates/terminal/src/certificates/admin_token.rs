//! The administrator's token, and the part of a broker's configuration that accepts it.
//!
//! Neither a token's file nor its hash's file ends with a line break. So `sha256sum` prints the
//! token's hash, and Kubernetes can pass either file as an environment variable.

use std::path::{Path, PathBuf};

use tidelog_auth::token::{ApiToken, TokenHash};
use toml::{Table, Value};

use super::files::{self, Files};
use super::{ADMIN, Directory, principal};
use crate::{Failure, TlsOptions, shell_word};

/// Writes a new token to `path`, which must not exist, and returns its hash.
pub fn create_admin_token(path: &Path) -> Result<TokenHash, Failure> {
    let path = std::path::absolute(path)?;
    if path.symlink_metadata().is_ok() {
        return Err(Failure::new(format!("{} already exists", path.display()))
            .next_step("name a new file: the token in this one may still be in use"));
    }
    let mut files = Files::default();
    let hash = generate(path, &mut files);
    files.add_to_directories().map(|()| hash)
}

/// Adds a new token to `files`, and returns its hash.
pub(super) fn generate(path: PathBuf, files: &mut Files) -> TokenHash {
    let token = ApiToken::generate(rand::random);
    files.secret(path, token.expose_secret().to_owned());
    token.hash()
}

impl Directory {
    /// The file of the administrator's token.
    pub fn admin_token_file(&self) -> PathBuf {
        self.client_dir(ADMIN).join("token")
    }

    /// The flags with which the administrator connects.
    pub fn admin_flags(&self) -> String {
        let tls = TlsOptions { ca: self.client_options(ADMIN).ca, ..TlsOptions::default() };
        format!("{tls} --token-file {}", shell_word(&self.admin_token_file().to_string_lossy()))
    }

    /// Returns the hash of the administrator's token, or `None` if its file was removed.
    pub fn admin_token_hash(&self) -> Result<Option<TokenHash>, Failure> {
        let path = self.admin_token_file();
        if !path.exists() {
            return Ok(None);
        }
        let token = ApiToken::parse(files::read(&path)?.trim()).ok_or_else(|| {
            Failure::usage(format!("{} does not hold a token", path.display()))
                .next_step("restore the file, or replace it with `tidelog security admin-token`")
        })?;
        Ok(Some(token.hash()))
    }
}

/// Returns the `security` section of a broker that enforces ACLs. The administrator authenticates
/// with the token or with the certificate.
pub fn security_section(admin_token: Option<TokenHash>) -> Table {
    let hashes = Vec::from_iter(admin_token.map(|hash| hash.to_string()));
    Table::from_iter([
        ("authorization".to_owned(), Value::from("enforce")),
        ("admin_token_sha256".to_owned(), hashes.into()),
        ("admins".to_owned(), vec![principal(ADMIN)].into()),
    ])
}

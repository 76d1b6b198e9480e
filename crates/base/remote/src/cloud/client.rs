//! Builds the library's client, and builds it again when the credentials change. These calls block.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::time::{Duration, Instant};

use object_store::local::LocalFileSystem;
use object_store::path::Path;

use super::backend::Backend;
use super::config::{Address, CloudConfig, Provider};
use super::credentials::Credentials;
use super::providers;

/// How often the credentials are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// The age from which a temporary file cannot belong to a running upload.
const UPLOAD_AGE_MAX: Duration = Duration::from_secs(3_600);

#[derive(derive_more::Debug)]
#[debug("{}", self.config.url)]
pub(super) struct Client {
    config: CloudConfig,
    current: Option<(Credentials, Backend)>,
    read_at: Instant,
}

impl Client {
    pub(super) fn new(config: CloudConfig) -> Self {
        Self { config, current: None, read_at: Instant::now() }
    }

    /// Returns the library's client, and its path for the object or folder `name`.
    pub(super) fn open(&mut self, name: &str) -> Result<(Backend, Path), String> {
        let (provider, bucket, prefix) = match self.config.address()? {
            Address::Directory(root) => return Ok((directory(root)?, Path::from(name))),
            Address::Cloud { provider, bucket, prefix } => (provider, bucket, prefix),
        };
        let credentials = match &self.current {
            Some((credentials, _)) if self.read_at.elapsed() < RELOAD_INTERVAL => {
                credentials.clone()
            }
            _ => Credentials::read(&self.config, provider)
                .inspect(|_| self.read_at = Instant::now())?,
        };
        let store = match self.current.take() {
            Some((known, store)) if known == credentials => store,
            _ => build(&self.config, provider, bucket, credentials.clone())
                .map_err(|err| err.to_string())?,
        };
        self.current = Some((credentials, store.clone()));
        Ok((store, Path::from(format!("{prefix}/{name}"))))
    }

    /// In a directory, keeps other users from reading the object `name`, which is about to be written.
    /// The directory itself is the operator's, so this restricts the cluster's folder in it.
    pub(super) fn make_private(&self, name: &str) -> Result<(), String> {
        let (Address::Directory(root), Some((folder, _))) =
            (self.config.address()?, name.split_once('/'))
        else {
            return Ok(());
        };
        make_private(root, folder)
            .map_err(|err| format!("cannot create {}: {err}", root.join(folder).display()))
    }

    /// In a directory, a killed broker leaves the file `NAME#1`, which the library never lists. A file
    /// that cannot be removed now is tried again with the next listing.
    pub(super) fn remove_unfinished_uploads(&self, folder: &str) {
        let Ok(Address::Directory(root)) = self.config.address() else { return };
        for entry in std::fs::read_dir(root.join(folder)).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let id = name
                .to_str()
                .and_then(|name| tidelog_state::archive::ObjectId::parse(name.split_once('#')?.0));
            let age = id.and_then(|_| entry.metadata().ok()?.modified().ok()?.elapsed().ok());
            if age > Some(UPLOAD_AGE_MAX) {
                _ = std::fs::remove_file(entry.path());
            }
        }
    }
}

/// Creates `folder` in `root` for this user alone, or restricts it if it exists.
fn make_private(root: &std::path::Path, folder: &str) -> io::Result<()> {
    let path = root.join(folder);
    match DirBuilder::new().mode(0o700).create(&path) {
        Ok(()) => return fs::File::open(root)?.sync_all(),
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
        Err(err) => return Err(err),
    }
    let mode = fs::metadata(&path)?.permissions().mode();
    if mode & 0o077 == 0 {
        return Ok(());
    }
    match fs::set_permissions(&path, Permissions::from_mode(mode & !0o077)) {
        // The folder belongs to another user, who has chosen to share it with this broker.
        Err(err) if err.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        restricted => restricted,
    }
}

/// Never creates the directory: if a mount is missing, that would put the objects on the local disk.
fn directory(root: &std::path::Path) -> Result<Backend, String> {
    if !root.is_dir() {
        return Err(format!("the directory {} does not exist: create or mount it", root.display()));
    }
    let store = LocalFileSystem::new_with_prefix(root).map_err(|err| err.to_string())?;
    Ok(Backend::directory(store.with_fsync(true).with_automatic_cleanup(true)))
}

fn build(
    config: &CloudConfig,
    provider: Provider,
    bucket: &str,
    credentials: Credentials,
) -> object_store::Result<Backend> {
    match provider {
        Provider::S3 => providers::s3(config, bucket, credentials),
        Provider::Azure => providers::azure(config, bucket, credentials),
        Provider::Gcs => providers::gcs(config, bucket, credentials),
    }
}

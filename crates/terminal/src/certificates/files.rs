//! Writes a set of files, each of them atomically.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use crate::Failure;

/// The files that a command is going to write, in order.
#[derive(Default)]
pub(super) struct Files(Vec<Planned>);

struct Planned {
    path: PathBuf,
    text: String,
    mode: u32,
}

impl Files {
    /// Adds a file that everyone may read.
    pub(super) fn public(&mut self, path: PathBuf, text: String) {
        self.0.push(Planned { path, text, mode: 0o644 });
    }

    /// Adds a file that only its owner may read.
    pub(super) fn secret(&mut self, path: PathBuf, text: String) {
        self.0.push(Planned { path, text, mode: 0o600 });
    }

    /// Writes the files, unless one of them or of their directories exists.
    pub(super) fn create(self) -> Result<(), Failure> {
        let mut directories = self.0.iter().map(Planned::directory);
        if let Some(found) = directories.find(|path| path.symlink_metadata().is_ok()) {
            return Err(Failure::new(format!("{} already exists", found.display())).next_step(
                "choose another directory, or renew certificates with `tidelog security issue`",
            ));
        }
        self.add_to_directories()
    }

    /// Writes the files to directories that may exist. Fails at the first file that exists.
    pub(super) fn add_to_directories(self) -> Result<(), Failure> {
        self.write(|staged, path| staged.persist_noclobber(path))
    }

    /// Writes the files, replacing those that exist.
    pub(super) fn replace(self) -> Result<(), Failure> {
        self.write(|staged, path| staged.persist(path))
    }

    fn write(
        self,
        rename: impl Fn(NamedTempFile, &Path) -> Result<fs::File, tempfile::PersistError>,
    ) -> Result<(), Failure> {
        // Write everything before the first rename, so that a full disk cannot separate a
        // certificate from its key.
        let staged = self.0.iter().map(|file| file.stage().map_err(|err| file.failed(&err)));
        for (staged, file) in staged.collect::<Result<Vec<_>, _>>()?.into_iter().zip(&self.0) {
            rename(staged, &file.path).map_err(|err| file.failed(&err.error))?;
        }
        self.0.iter().try_for_each(|file| {
            let synced = fs::File::open(file.directory()).and_then(|it| it.sync_all());
            synced.map_err(|err| file.failed(&err))
        })
    }
}

impl Planned {
    fn directory(&self) -> &Path {
        self.path.parent().expect("every file is inside the directory")
    }

    /// Writes the text to a temporary file, which is created with mode 0600.
    fn stage(&self) -> io::Result<NamedTempFile> {
        fs::create_dir_all(self.directory())?;
        let mut staged = NamedTempFile::new_in(self.directory())?;
        staged.write_all(self.text.as_bytes())?;
        let file = staged.as_file();
        // A broker that runs as another user must still be able to read a key that root renewed.
        // Only root may change the owner, so a failure is expected for other users.
        if let Ok(old) = fs::metadata(&self.path) {
            let _ = fchown(file, Some(old.uid()), Some(old.gid()));
        }
        file.set_permissions(Permissions::from_mode(self.mode))?;
        file.sync_all()?;
        Ok(staged)
    }

    fn failed(&self, err: &io::Error) -> Failure {
        Failure::because(format!("cannot write {}", self.path.display()), err)
    }
}

pub(super) fn read(path: &Path) -> Result<String, Failure> {
    tidelog_text::read_text(path)
        .map_err(|err| Failure::because(format!("cannot read {}", path.display()), &err))
}

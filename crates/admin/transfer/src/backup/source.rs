//! The input file of an import. The import reads it several times: first to verify it, and later to
//! produce its records.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read, Seek};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use tidelog_terminal::Failure;
use tidelog_text::{TextReader, expand_home};

use super::target::{failed, is_stdio};

const BUFFER_BYTES: usize = 256 << 10;

/// A backup that can be read from its start any number of times.
#[derive(Debug)]
pub(super) struct Source(File);

impl Source {
    /// Opens `path`. Stdin (`-`) and pipes are first copied to an unnamed temporary file.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        if is_stdio(path) {
            if io::stdin().is_terminal() {
                return Err(Failure::usage(
                    "cannot read a backup from stdin, because stdin is a terminal",
                )
                .next_step("pipe a backup into the command, or name a file"));
            }
            return Self::spool(io::stdin().lock());
        }
        let cannot_open = |error: io::Error| failed("open", path, &error);
        let file = File::open(expand_home(path)).map_err(cannot_open)?;
        match file.metadata().map_err(cannot_open)?.file_type() {
            kind if kind.is_file() => Ok(Self(file)),
            kind if kind.is_fifo() => Self::spool(file),
            _ => Err(Failure::usage(format!("{} is not a regular file", path.display()))
                .next_step("name a backup file, or - for stdin")),
        }
    }

    fn spool(mut input: impl Read) -> Result<Self, Failure> {
        let copied = tempfile::tempfile().and_then(|mut file| {
            io::copy(&mut input, &mut file)?;
            Ok(Self(file))
        });
        copied.map_err(|error| {
            Failure::because("cannot copy the backup to a temporary file", &error)
                .next_step("set TMPDIR to a directory with enough space, or import from a file")
        })
    }

    /// Reads the backup from its start, as UTF-8 without a BOM.
    pub(super) fn lines(&self) -> io::Result<BufReader<TextReader<&File>>> {
        let mut file = &self.0;
        file.rewind()?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, TextReader::new(file)?))
    }
}

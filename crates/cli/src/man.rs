//! `tidelog man`: generates man pages for packagers.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use tidelog_terminal::Failure;

/// Arguments of `tidelog man`.
#[derive(Args, Debug)]
pub(crate) struct ManArgs {
    /// Directory for tidelog.1, tidelog-topic.1 and so on; created if missing
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Writes the man pages of `root` and its subcommands.
pub(crate) fn run(args: &ManArgs, root: Command) -> Result<ExitCode, Failure> {
    // Omit the `help` subcommands, which would each get a redundant page.
    let root = root.disable_help_subcommand(true);
    let written =
        fs::create_dir_all(&args.dir).and_then(|()| clap_mangen::generate_to(root, &args.dir));
    match written {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => {
            let doing = format!("cannot write man pages to {}", args.dir.display());
            Err(Failure::because(doing, &error).next_step("choose a writable directory"))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    fn names(command: &clap::Command, name: &str, into: &mut BTreeSet<String>) {
        into.insert(format!("{name}.1"));
        for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
            names(sub, &format!("{name}-{}", sub.get_name()), into);
        }
    }

    #[test]
    fn every_command_has_a_page_and_every_page_a_command() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("man1");
        let code = run(&ManArgs { dir: dir.clone() }, Cli::command()).unwrap();
        assert_eq!(code, ExitCode::SUCCESS);
        let mut expected = BTreeSet::new();
        names(&Cli::command(), "tidelog", &mut expected);
        let written = fs::read_dir(&dir).unwrap();
        let written: BTreeSet<String> =
            written.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        assert_eq!(written, expected);
        let page = fs::read_to_string(dir.join("tidelog-cluster-can-stop.1")).unwrap();
        for words in ["TIDELOG_BROKER_ID", "SYNOPSIS", "ID of the broker to stop"] {
            assert!(page.contains(words), "{words} is not in\n{page}");
        }
    }

    #[test]
    fn an_unwritable_directory_gives_a_one_line_error() {
        let failure = run(&ManArgs { dir: "/proc/nowhere/man".into() }, Cli::command())
            .unwrap_err()
            .to_string();
        assert!(failure.contains("/proc/nowhere/man") && !failure.contains('\n'), "{failure}");
    }
}

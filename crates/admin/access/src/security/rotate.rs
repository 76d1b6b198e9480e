//! `tidelog security rotate-ca`: runs one step of a CA rotation, and says what to do before the
//! next.

use std::path::PathBuf;

use clap::Args;
use tidelog_terminal::Failure;
use tidelog_terminal::certificates::{Directory, Step};
use tidelog_tls::RELOAD_INTERVAL;

use super::{Written, quoted};

/// Arguments of `security rotate-ca`.
#[derive(Args, Debug)]
pub struct RotateArgs {
    /// Directory that `security init` created
    dir: PathBuf,
    /// The step to run. Copy the changed files to all brokers and clients before the next one
    step: Step,
}

const BUNDLES: &str = "clients-ca.pem and brokers-ca.pem to each broker, and ca.pem to each client";
const CERTIFICATES: &str = "server.pem, server.key, broker.pem and broker.key to each broker, and \
                            client.pem, client.key and keystore.pem to each client";

pub(super) fn run(args: &RotateArgs) -> Result<Written, Failure> {
    let mut directory = Directory::open(&args.dir)?;
    directory.rotate(args.step)?;
    let (done, changed, next) = match args.step {
        Step::Add => ("added the new CAs to every bundle", BUNDLES, Some("reissue")),
        Step::Reissue => ("reissued every certificate", CERTIFICATES, Some("retire")),
        Step::Retire => ("removed the old CAs from every bundle, and deleted them", BUNDLES, None),
    };
    let (root, seconds) = (quoted(directory.root()), RELOAD_INTERVAL.as_secs());
    let mut lines = vec![
        done.to_owned(),
        format!("copy {changed}"),
        format!(
            "wait {seconds} s for the brokers to reload, and restart clients that don't reload"
        ),
        "check that `tidelog security status` shows no problem".to_owned(),
    ];
    lines.extend(next.map(|step| format!("then run: tidelog security rotate-ca {root} {step}")));
    Ok(Written::new(directory.root(), lines))
}

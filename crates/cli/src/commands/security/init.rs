//! `tidelog security init`: creates everything that a cluster needs to require TLS and enforce ACLs.

use std::path::PathBuf;

use clap::{Args, value_parser};

use super::{DAYS_MAX, Written, quoted, start_command};
use crate::certificates::{ADMIN, BrokerSpec, DEFAULT_DAYS, DEFAULT_NAME, Directory};
use crate::terminal::{Failure, shell_word};

/// Arguments of `security init`.
#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    /// Directory for the new files; nothing in it is overwritten
    dir: PathBuf,
    /// The 1, 3 or 5 brokers that form the cluster, comma-separated. PORT is the internal port;
    /// ports start at 7071 (client), 7171 (internal), 8071 (HTTP) and 9092 (Kafka) on each host
    // `--brokers` is also an alias of the global `--bootstrap`. Using its id hides that option here.
    #[arg(
        id = "bootstrap",
        long = "brokers",
        required = true,
        value_name = "ID@HOST[:PORT]",
        value_delimiter = ','
    )]
    brokers: Vec<String>,
    /// Name of the cluster in the brokers' certificates: a-z A-Z 0-9 . -
    #[arg(long, value_name = "CLUSTER", default_value = DEFAULT_NAME)]
    name: String,
    /// Lifetime of the certificates in days; the CAs last at least ten years
    #[arg(
        long,
        value_name = "N",
        default_value_t = DEFAULT_DAYS,
        value_parser = value_parser!(u32).range(1..=DAYS_MAX)
    )]
    days: u32,
}

pub(super) fn run(args: &InitArgs) -> Result<Written, Failure> {
    let parse = |text: &String| {
        text.parse().map_err(|why| Failure::usage(format!("invalid broker {text:?}: {why}")))
    };
    let brokers: Vec<BrokerSpec> = args.brokers.iter().map(parse).collect::<Result<_, _>>()?;
    let directory = Directory::init(&args.dir, &args.name, &brokers, args.days)?;
    let (root, name) = (directory.root(), directory.name());
    let bootstrap = Vec::from_iter(directory.brokers().map(|(_, address)| address)).join(",");
    let mut lines = vec![
        format!("created the certificates of cluster {name} in {}", root.display()),
        format!("keep {} private: its keys can admit anyone", quoted(&root.join("ca"))),
        "copy each broker's directory to the same path on its host, and start it:".to_owned(),
    ];
    lines.extend(directory.brokers().map(|(id, _)| start_command(&directory.broker_dir(id))));
    lines.push("then connect as the administrator:".to_owned());
    let (bootstrap, tls) = (shell_word(&bootstrap), directory.client_options(ADMIN));
    lines.push(format!("  tidelog context add {name} -b {bootstrap} {tls}"));
    Ok(Written::new(root, lines))
}

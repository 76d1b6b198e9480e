//! `tidelog security init`: creates everything that a cluster needs to require TLS and enforce ACLs.

use std::path::PathBuf;

use clap::{Args, value_parser};
use tidelog_terminal::certificates::{
    BrokerSpec, DEFAULT_DAYS, DEFAULT_NAME, Directory, Namespace,
};
use tidelog_terminal::{Failure, shell_word};

use super::{DAYS_MAX, Written, quoted, start_command};

/// Arguments of `security init`.
#[derive(Args, Debug)]
pub struct InitArgs {
    /// Directory for the new files; nothing in it is overwritten
    dir: PathBuf,
    /// The 1, 3 or 5 brokers that form the cluster, comma-separated. PORT is the internal port;
    /// ports start at 7071 (client), 7171 (internal), 8071 (HTTP), 9092 (Kafka), 5672 (AMQP), 9324
    /// (SQS), 8080 (console) and 8081 (registry) on each host
    // `--brokers` is also an alias of the global `--bootstrap`. Using its id hides that option here.
    #[arg(
        id = "bootstrap",
        long = "brokers",
        required_unless_present = "kubernetes",
        value_name = "ID@HOST[:PORT]",
        value_delimiter = ','
    )]
    brokers: Vec<String>,
    /// Also write secrets.yaml, the Secrets for deploy/kubernetes in this namespace. --brokers then
    /// takes only ids, and defaults to 1,2,3. On an existing directory, add any new brokers and
    /// rewrite secrets.yaml
    #[arg(long, value_name = "NAMESPACE", value_parser = Namespace::parse)]
    kubernetes: Option<Namespace>,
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
    if let Some(namespace) = &args.kubernetes {
        let (directory, lines) = namespace.init(&args.dir, &args.name, &brokers, args.days)?;
        return Ok(Written::new(directory.root(), lines));
    }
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
    let (bootstrap, flags) = (shell_word(&bootstrap), directory.admin_flags());
    lines.push(format!("  tidelog context add {name} -b {bootstrap} {flags}"));
    Ok(Written::new(root, lines))
}

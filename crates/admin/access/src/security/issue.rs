//! `tidelog security issue`: adds a broker or client, or renews its certificates.

use std::path::PathBuf;

use clap::{ArgGroup, Args, value_parser};
use tidelog_terminal::Failure;
use tidelog_terminal::certificates::{ADMIN, BrokerSpec, Directory, client_name, principal};
use tidelog_tls::{RELOAD_INTERVAL, format_time};

use super::{DAYS_MAX, Written, quoted, start_command};

/// Arguments of `security issue`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("owner").required(true)))]
pub struct IssueArgs {
    /// Directory that `security init` created
    dir: PathBuf,
    /// Broker to add or renew; a new one needs a host, and may have an internal port
    #[arg(long, group = "owner", value_name = "ID[@HOST[:PORT]]")]
    broker: Option<BrokerSpec>,
    /// Client to add or renew: a-z A-Z 0-9 . _ -
    #[arg(long, group = "owner", value_name = "NAME", value_parser = client_name)]
    client: Option<String>,
    /// Further DNS name or IP address under which clients reach the broker; can be repeated
    #[arg(long, value_name = "HOST", conflicts_with = "client")]
    host: Vec<String>,
    /// Lifetime in days [default: as given to `security init`]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=DAYS_MAX))]
    days: Option<u32>,
}

pub(super) fn run(args: &IssueArgs) -> Result<Written, Failure> {
    let mut directory = Directory::open(&args.dir)?;
    match &args.broker {
        Some(spec) => broker(&mut directory, spec, args),
        None => client(&directory, args.client.as_deref().unwrap_or_default(), args.days),
    }
}

fn broker(
    directory: &mut Directory,
    spec: &BrokerSpec,
    args: &IssueArgs,
) -> Result<Written, Failure> {
    let (id, dir) = (spec.id, directory.broker_dir(spec.id));
    let is_known = directory.brokers().any(|(known, _)| known == id);
    let expires = format_time(directory.issue_broker(spec, &args.host, args.days)?);
    let mut lines = vec![format!("issued the certificates of broker {id}, valid until {expires}")];
    if is_known {
        let (from, seconds) = (quoted(&dir), RELOAD_INTERVAL.as_secs());
        lines.push(format!(
            "copy server.pem, server.key, broker.pem and broker.key from {from} to the broker, \
             which reloads them within {seconds} s"
        ));
        if spec.host.is_some() {
            lines.push("if the broker has moved, update the addresses in its tidelog.toml".into());
        }
    } else {
        lines.push("copy its directory to the same path on its host, and start it:".to_owned());
        lines.push(start_command(&dir));
        if directory.admin_token_hash()?.is_none() {
            lines.push(format!(
                "{} is missing: copy security.admin_token_sha256 from another broker",
                quoted(&directory.admin_token_file())
            ));
        }
    }
    Ok(Written::new(&dir, lines))
}

fn client(directory: &Directory, name: &str, days: Option<u32>) -> Result<Written, Failure> {
    let expires = format_time(directory.issue_client(name, days)?);
    let principal = principal(name);
    let rights = match name {
        ADMIN => "an administrator".to_owned(),
        _ => format!("which needs ACLs: tidelog acl grant {principal} --produce TOPIC"),
    };
    let lines = vec![
        format!("issued the certificate of client {name}, valid until {expires}"),
        format!("it authenticates as {principal}, {rights}"),
        format!("connect with: {}", directory.client_options(name)),
        "Kafka's Java client takes keystore.pem as its PEM keystore, and ca.pem as its truststore"
            .to_owned(),
    ];
    Ok(Written::new(&directory.client_dir(name), lines))
}

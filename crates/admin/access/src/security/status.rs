//! `tidelog security status`: shows the TLS state of every listener, and judges the next step of a
//! migration to TLS and to enforced ACLs.

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::Args;
use futures_util::future::join_all;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::admin::{BrokerDescription, ListenerTls};
use tidelog_terminal::certificates::is_loopback;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{
    Column, Exit, Failure, Globals, Page, Target, or_dash, parse_duration, plural,
};
use tidelog_text::ListenerId;
use tidelog_tls::format_time;

use super::authorization::{self, Authorization, NextMode, next_mode};

/// The modes, in the order of a migration.
const MODES: [&str; 4] = ["off", "accept", "prefer", "require"];

const COLUMNS: &[Column] = &[
    Column::number("BROKER"),
    Column::text("LISTENER"),
    Column::text("MODE"),
    Column::text("CLIENT-AUTH"),
    Column::text("EXPIRES"),
    Column::number("PLAINTEXT"),
    Column::text("PROBLEM"),
];

/// Arguments of `security status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    /// Call `enforce` unsafe if it would have denied a request this recently
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    within: Duration,
}

#[derive(Debug, Serialize)]
struct Status {
    brokers: Vec<BrokerStatus>,
    /// The next step of each listener that does not require TLS on all brokers that reported.
    next_steps: Vec<NextStep>,
    /// The next authorization mode, unless all brokers that reported enforce ACLs.
    next_authorization: Option<NextMode>,
}

#[derive(Debug, Serialize)]
struct BrokerStatus {
    id: u32,
    /// Why the broker's listeners are unknown, if they are.
    problem: Option<String>,
    listeners: Vec<ListenerStatus>,
    authorization: Authorization,
}

#[derive(Debug, Default, Serialize)]
struct ListenerStatus {
    listener: String,
    mode: String,
    client_auth: String,
    expires: Option<String>,
    expired: bool,
    plaintext_connections: Option<u64>,
    reload_problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct NextStep {
    listener: String,
    /// The mode that follows the lowest mode of any broker.
    mode: &'static str,
    safe: bool,
    obstacles: Vec<String>,
}

pub(super) async fn run(globals: &Globals, args: &StatusArgs) -> Result<ExitCode, Failure> {
    let uses_tls = Target::find(globals)?.tls.is_some();
    let client = connect(globals).await?;
    let cluster = client.admin().cluster().await?;
    let brokers = join_all(cluster.brokers.iter().map(|broker| ask(&client, broker))).await;
    let brokers = brokers.into_iter().collect::<Result<Vec<_>, _>>()?;
    let next_authorization = next_mode(&authorizations(&brokers), args.within);
    let next_steps =
        names(&brokers).into_iter().filter_map(|name| next_step(name, &brokers)).collect();
    let status = Status { brokers, next_steps, next_authorization };
    globals.output().item("security.status", &status, |_| {
        let (brokers, next) = (authorizations(&status.brokers), status.next_authorization.as_ref());
        authorization::describe(status.page(uses_tls), &brokers, next)
    })?;
    Ok(if status.is_safe() { ExitCode::SUCCESS } else { Exit::Unhealthy.into() })
}

/// The listeners that any broker has, in the order in which the brokers report them.
fn names(brokers: &[BrokerStatus]) -> Vec<&str> {
    let mut seen = std::collections::BTreeSet::new();
    let all = brokers.iter().flat_map(|broker| &broker.listeners).map(|it| it.listener.as_str());
    all.filter(|name| seen.insert(*name)).collect()
}

fn authorizations(brokers: &[BrokerStatus]) -> Vec<&Authorization> {
    brokers.iter().map(|broker| &broker.authorization).collect()
}

/// Fails only if the caller may not see the broker's state.
async fn ask(client: &Client, broker: &BrokerDescription) -> Result<BrokerStatus, Failure> {
    let (listeners, problem) = match client.admin().tls_at(&broker.address).await {
        Ok(listeners) if listeners.is_empty() => {
            (listeners, Some("this version does not support TLS: upgrade it".to_owned()))
        }
        Ok(listeners) => (listeners, None),
        Err(error) if error.is_access_denied() => return Err(error.into()),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    // From `prefer`, one restart sets both `require` and `enforce`.
    let is_ready = |it: &ListenerTls| ["prefer", "require"].contains(&it.mode.as_str());
    let can_enforce = listeners.iter().any(|it| it.listener == "internal" && is_ready(it))
        || broker.listeners.iter().any(|it| it.name == "internal" && is_loopback(&it.host));
    let described = client.security().describe_at(&broker.address).await;
    let authorization = Authorization::new(broker.id.0, can_enforce, described);
    let listeners = listeners.into_iter().map(ListenerStatus::from).collect();
    Ok(BrokerStatus { id: broker.id.0, problem, listeners, authorization })
}

/// Returns `None` if the listener requires TLS on every broker that reported it.
fn next_step(name: &str, brokers: &[BrokerStatus]) -> Option<NextStep> {
    let listeners = brokers.iter().flat_map(|it| &it.listeners).filter(|it| it.listener == name);
    let ranks = listeners.filter_map(|it| MODES.iter().position(|mode| *mode == it.mode));
    let mode = *MODES.get(ranks.min()? + 1)?;
    let obstacles: Vec<_> = brokers.iter().filter_map(|it| it.obstacle(name, mode)).collect();
    Some(NextStep { listener: name.to_owned(), mode, safe: obstacles.is_empty(), obstacles })
}

impl BrokerStatus {
    /// Returns why this broker keeps the cluster from moving a listener to `mode`.
    fn obstacle(&self, name: &str, mode: &str) -> Option<String> {
        let id = self.id;
        if self.problem.is_some() {
            return Some(format!("the state of broker {id} is unknown"));
        }
        let listener = self.listeners.iter().find(|it| it.listener == name)?;
        if listener.problem().is_some() {
            return Some(format!("broker {id} could not restart with its certificate files"));
        }
        let open = listener.plaintext_connections.filter(|open| *open > 0 && mode == "require")?;
        Some(format!("broker {id} has {}", plural(open, "plaintext connection")))
    }

    fn rows(&self) -> Vec<Vec<String>> {
        if let Some(problem) = &self.problem {
            let unknown = std::iter::repeat_n("-".to_owned(), COLUMNS.len() - 2);
            let cells = [self.id.to_string()].into_iter().chain(unknown).chain([problem.clone()]);
            return vec![cells.collect()];
        }
        let row = |it: &ListenerStatus| {
            vec![
                self.id.to_string(),
                it.listener.clone(),
                it.mode.clone(),
                it.client_auth.clone(),
                or_dash(it.expires.as_ref()),
                or_dash(it.plaintext_connections),
                or_dash(it.problem()),
            ]
        };
        self.listeners.iter().map(row).collect()
    }
}

impl ListenerStatus {
    fn problem(&self) -> Option<&str> {
        self.reload_problem.as_deref().or(self.expired.then_some("the certificate has expired"))
    }
}

impl From<ListenerTls> for ListenerStatus {
    fn from(tls: ListenerTls) -> Self {
        Self {
            listener: tls.listener,
            mode: tls.mode,
            client_auth: tls.client_auth,
            expires: tls.expires.map(format_time),
            expired: tls.expires.is_some_and(|time| time < SystemTime::now()),
            plaintext_connections: tls.plaintext_connections,
            reload_problem: tls.reload_problem,
        }
    }
}

impl Status {
    /// Whether the next restart is safe.
    fn is_safe(&self) -> bool {
        let is_known = |it: &BrokerStatus| it.problem.is_none() && it.authorization.is_known();
        // If the next restart sets the internal listener to `prefer`, the operator does not enforce
        // ACLs yet. Obstacles to `enforce` then don't make that restart unsafe.
        let prefers_next = |step: &NextStep| (&*step.listener, step.mode) == ("internal", "prefer");
        self.brokers.iter().all(is_known)
            && self.next_steps.iter().all(|step| step.safe)
            && (self.next_authorization.iter().all(|next| next.safe)
                || self.next_steps.iter().any(prefers_next))
    }

    fn page(&self, uses_tls: bool) -> Page {
        let mut page = Page::new().table(COLUMNS, self.brokers.iter().flat_map(BrokerStatus::rows));
        for NextStep { listener, mode, safe, obstacles } in &self.next_steps {
            let section = ListenerId::parse(listener)
                .map_or_else(|| format!("listener.{listener}"), |id| id.section());
            let step = format!("{section}.tls.mode = {mode}");
            page = match safe {
                true => page.verdict(true, format!("safe to set {step}, one broker at a time")),
                false => {
                    page.verdict(false, format!("not safe to set {step}: {}", obstacles.join(", ")))
                }
            };
            page = match (listener.as_str(), *mode) {
                ("client", "require") if !uses_tls => {
                    page.sentence("this command's own connections count too: run it with --tls")
                }
                ("internal", "prefer") => {
                    page.sentence("security.authorization = enforce can follow only after this step")
                }
                ("internal", "require") => {
                    page.sentence("security.authorization = enforce needs this, in the same restart or an earlier one")
                }
                ("http", "require") => {
                    page.sentence("probes and scrapers connect only briefly: check them yourself")
                }
                _ => page,
            };
        }
        match (self.next_steps.is_empty(), self.brokers.iter().all(|it| it.problem.is_none())) {
            (true, true) => page.verdict(true, "every listener requires TLS"),
            (true, false) => page.verdict(false, "the state of some brokers is unknown"),
            (false, _) => page,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(id: u32, mode: &str, plaintext: u64) -> BrokerStatus {
        let listener = ListenerStatus {
            listener: "internal".to_owned(),
            mode: mode.to_owned(),
            plaintext_connections: Some(plaintext),
            ..ListenerStatus::default()
        };
        BrokerStatus {
            id,
            problem: None,
            listeners: vec![listener],
            authorization: Authorization::default(),
        }
    }

    fn judge(brokers: &[BrokerStatus]) -> Option<(&'static str, bool)> {
        next_step("internal", brokers).map(|step| (step.mode, step.safe))
    }

    #[test]
    fn the_next_step_follows_the_lowest_mode() {
        assert_eq!(judge(&[broker(1, "accept", 2), broker(2, "off", 0)]), Some(("accept", true)));
        assert_eq!(
            judge(&[broker(1, "accept", 2), broker(2, "prefer", 2)]),
            Some(("prefer", true))
        );
        assert_eq!(judge(&[broker(1, "prefer", 0)]), Some(("require", true)));
        assert_eq!(judge(&[broker(1, "require", 0)]), None);
    }

    #[test]
    fn plaintext_connections_unknown_brokers_and_bad_files_make_a_step_unsafe() {
        assert_eq!(judge(&[broker(1, "prefer", 1)]), Some(("require", false)));
        let down = BrokerStatus {
            problem: Some("down".to_owned()),
            listeners: Vec::new(),
            ..broker(2, "off", 0)
        };
        assert_eq!(judge(&[broker(1, "accept", 0), down]), Some(("prefer", false)));
        let mut broken = broker(1, "accept", 0);
        broken.listeners[0].reload_problem = Some("truncated".to_owned());
        assert_eq!(judge(&[broken]), Some(("prefer", false)));
    }
}

//! One broker that enforces ACLs, and the command line to use it with.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tidelog::local::free_ports;

use crate::command::{Ended, run, run_command, tidelog};
use crate::stage::Stage;

/// The flag that logs in as the administrator.
pub(crate) const ADMIN: &str = "--token-file certs/clients/admin/token";

/// A broker on loopback. Its client listener accepts both plaintext and TLS.
pub(crate) struct Secured {
    pub(crate) stage: Stage,
    pub(crate) kafka: String,
}

impl Secured {
    pub(crate) async fn start(log_level: &str) -> Self {
        let mut stage = Stage::with(1, |_| ()).await;
        let certs = stage.dir().join("certs");
        run(&["security", "init", certs.to_str().unwrap(), "--brokers", "1@127.0.0.1"]).succeeded();
        let file = |name| certs.join("broker-1").join(name).display().to_string();
        let kafka = format!("127.0.0.1:{}", free_ports(1).unwrap()[0]);
        let variables = [
            ("LOG_LEVEL", log_level.to_owned()),
            ("SECURITY_AUTHORIZATION", "enforce".to_owned()),
            (
                "SECURITY_ADMIN_TOKEN_SHA256",
                fs::read_to_string(file("admin-token.sha256")).unwrap(),
            ),
            ("LISTENER_KAFKA_BIND", kafka.clone()),
            ("LISTENER_CLIENT_TLS_MODE", "accept".to_owned()),
            ("LISTENER_CLIENT_TLS_CERT", file("server.pem")),
            ("LISTENER_CLIENT_TLS_KEY", file("server.key")),
            ("LISTENER_CLIENT_TLS_CLIENT_CA", file("clients-ca.pem")),
            ("LISTENER_CLIENT_TLS_CLIENT_AUTH", "optional".to_owned()),
        ];
        let variables = variables.map(|(name, value)| (format!("TIDELOG_{name}"), value));
        stage.cluster.broker_mut(1).set_variables(BTreeMap::from(variables));
        stage.start_all().await;
        Self { stage, kafka }
    }

    /// The path of a file in the directory that commands run in.
    pub(crate) fn file(&self, name: impl AsRef<Path>) -> PathBuf {
        self.stage.dir().join(name)
    }

    /// Builds a command for the broker from the words of `line`.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = tidelog(&Vec::from_iter(line.split_whitespace()));
        command
            .current_dir(self.stage.dir())
            .env("TIDELOG_BOOTSTRAP", &self.stage.cluster.bootstrap()[0]);
        command
    }

    pub(crate) fn run(&self, line: &str) -> Ended {
        self.run_with(line, "")
    }

    pub(crate) fn run_with(&self, line: &str, input: &str) -> Ended {
        run_command(self.command(line), input.as_bytes())
    }

    pub(crate) fn admin(&self, line: &str) -> Ended {
        self.run(&format!("{line} {ADMIN}"))
    }
}

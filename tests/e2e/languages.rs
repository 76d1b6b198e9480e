//! Clients in other languages, against a real broker: every RPC's error path, and the examples.
//!
//! These tests need other toolchains, so they are ignored by default and fail if one is missing:
//!
//! ```text
//! examples/shop/install DIR
//! TIDELOG_PYTHON=DIR/python/bin/python TIDELOG_NODE_MODULES=DIR/node/node_modules \
//!     cargo test --workspace --test e2e -- --ignored languages::
//! ```

use std::future::ready;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::Empty;
use tempfile::TempDir;
use tidelog_proto::framing::PRODUCE;
use tonic::Status;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::command::run;
use crate::stage::Stage;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python with grpcio: see examples/shop/install"]
async fn python_sees_the_error_of_every_rpc() {
    let settings = "limits.calls = 32".parse().unwrap();
    let mut stage = Stage::with(1, |setup| setup.settings = settings).await;
    stage.start_all().await;
    let mut test = python();
    test.arg("tests/clients/python/test_errors.py");
    test.env("TIDELOG_BOOTSTRAP", stage.cluster.bootstrap().join(","));
    succeed(test).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python with grpcio: see examples/shop/install"]
async fn python_example_reads_what_it_produced() {
    let stubs = python_stubs().await;
    let mut example = python();
    example.env("PYTHONPATH", stubs.path()).arg("examples/languages/python/example.py");
    run_example(example, Bootstrap::Variable).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python with grpcio: see examples/shop/install"]
async fn python_services_keep_the_stock_right() {
    let stubs = python_stubs().await;
    let mut test = python();
    test.env("PYTHONPATH", stubs.path()).arg("examples/shop/python/smoke_test.py");
    run_example(test, Bootstrap::Argument).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node with @grpc/grpc-js: see examples/shop/install"]
async fn node_example_reads_what_it_produced() {
    let mut example = node();
    example.args(["examples/languages/node/example.js", "proto"]);
    run_example(example, Bootstrap::Variable).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node with @grpc/grpc-js: see examples/shop/install"]
async fn node_service_tells_each_order_once() {
    let mut test = node();
    test.arg("examples/shop/node/smoke_test.js");
    run_example(test, Bootstrap::Argument).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python with grpcio and Node with @grpc/grpc-js: see examples/shop/install"]
async fn examples_connect_with_tls_and_a_token() {
    let (stubs, (stage, admin)) = tokio::join!(python_stubs(), start_secured_broker());
    let (mut python, mut node) = (python(), node());
    python.env("PYTHONPATH", stubs.path()).arg("examples/languages/python/example.py");
    python.env("TIDELOG_TOKEN_FILE", admin.join("token"));
    node.args(["examples/languages/node/example.js", "proto"]);
    node.env("TIDELOG_TOKEN", std::fs::read_to_string(admin.join("token")).unwrap());
    for example in [&mut python, &mut node] {
        example.env("TIDELOG_BOOTSTRAP", stage.cluster.bootstrap().join(","));
        example.env("TIDELOG_TLS_CA", admin.join("ca.pem"));
    }
    tokio::join!(succeed(python), succeed(node));
}

/// Starts one broker that requires TLS and credentials from its clients. Also returns the
/// directory of the administrator's files.
async fn start_secured_broker() -> (Stage, PathBuf) {
    let mut stage = Stage::with(1, |_| ()).await;
    let certs = stage.dir().join("certs");
    run(&["security", "init", certs.to_str().unwrap(), "--brokers", "1@127.0.0.1"]).succeeded();
    let file = |name: &str| certs.join("broker-1").join(name).display().to_string();
    let hash = std::fs::read_to_string(file("admin-token.sha256")).unwrap();
    let variables = [
        ("TIDELOG_LISTENER_CLIENT_TLS_MODE", "require".to_owned()),
        ("TIDELOG_LISTENER_CLIENT_TLS_CERT", file("server.pem")),
        ("TIDELOG_LISTENER_CLIENT_TLS_KEY", file("server.key")),
        ("TIDELOG_SECURITY_AUTHORIZATION", "enforce".to_owned()),
        ("TIDELOG_SECURITY_ADMIN_TOKEN_SHA256", hash),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value));
    stage.cluster.broker_mut(1).set_variables(variables.into());
    stage.start_all().await;
    (stage, certs.join("clients/admin"))
}

/// How an example receives its bootstrap addresses.
enum Bootstrap {
    Variable,
    Argument,
}

/// Runs an example that checks its own results, including a record above 4 MiB. Its first bootstrap
/// address fails every call with CANCELLED, so the example must move on to the real brokers.
async fn run_example(mut example: Command, passed_as: Bootstrap) {
    let stage = Stage::ready().await;
    let (cancelling, cancelled) = start_cancelling_server();
    let bootstrap = format!("{cancelling},{}", stage.cluster.bootstrap().join(","));
    match passed_as {
        Bootstrap::Variable => example.env("TIDELOG_BOOTSTRAP", bootstrap),
        Bootstrap::Argument => example.arg(bootstrap),
    };
    succeed(example).await;
    assert!(cancelled.load(Ordering::Relaxed) > 0, "the example never saw CANCELLED");
}

/// Starts a server that fails every call as tonic does when a deadline expires. Returns its address
/// and its count of calls.
fn start_cancelling_server() -> (String, Arc<AtomicUsize>) {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = incoming.local_addr().unwrap().to_string();
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    // Without a router in front, this service receives the calls of all methods.
    let service = PRODUCE.served_by(0, move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        ready(Err::<Empty<_>, _>(Status::cancelled("Timeout expired")))
    });
    tokio::spawn(Server::builder().serve_with_incoming(service, incoming));
    (address, calls)
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

fn python() -> Command {
    let mut python = Command::new(std::env::var_os("TIDELOG_PYTHON").unwrap_or("python3".into()));
    python.current_dir(root()).env("PYTHONDONTWRITEBYTECODE", "1");
    python
}

fn node() -> Command {
    let modules = std::env::var_os("TIDELOG_NODE_MODULES").unwrap_or_default();
    let mut node = Command::new("node");
    node.current_dir(root()).env("NODE_PATH", modules);
    node
}

async fn python_stubs() -> TempDir {
    let stubs = tempfile::tempdir().unwrap();
    let proto = root().join("proto");
    let mut generate = python();
    generate.args(["-m", "grpc_tools.protoc", "-I"]).arg(&proto);
    for option in ["--python_out", "--grpc_python_out"] {
        generate.arg(format!("{option}={}", stubs.path().display()));
    }
    for file in std::fs::read_dir(proto.join("tidelog/v1")).unwrap() {
        generate.arg(file.unwrap().path());
    }
    succeed(generate).await;
    stubs
}

/// Runs a command to its end and fails the test unless it succeeds.
async fn succeed(mut command: Command) {
    let shown = format!("{command:?}");
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap();
    let output = output.unwrap_or_else(|err| panic!("cannot run {shown}: {err}"));
    println!("{}", String::from_utf8_lossy(&output.stdout));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{shown}: {}\n{stderr}", output.status);
}

//! `tidelog user`, `token`, `acl` and `quota`, and the other commands with ordinary rights.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::command::run_command;
use crate::secured::{ADMIN, Secured};

const FAILED: i32 = 1;
const USAGE: i32 = 2;
const UNAUTHENTICATED: i32 = 5;
const DENIED: i32 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_manages_users_tokens_acls_and_quotas() {
    let broker = Secured::start("info").await;
    broker.run("topic list").refused(UNAUTHENTICATED, &["--token-file"]);
    broker.run_with(&format!("user create alice {ADMIN}"), "first password\n").succeeded();
    broker.admin("user create alice --no-password").refused(FAILED, &["user set-password"]);
    let whoami =
        |password| broker.run_with("user whoami -o json --user alice --password-file -", password);
    assert_eq!(whoami("first password").item()["principal"], "User:alice");
    fs::write(broker.file("new"), "\u{feff}second password\r\n").unwrap();
    broker.admin("user set-password User:alice --password-file new").succeeded();
    whoami("first password").refused(UNAUTHENTICATED, &[]);
    whoami("second password").succeeded();
    broker
        .run("user create bob --user alice --password-file new")
        .refused(USAGE, &["--new-password-file"]);
    broker.run("user list --user alice --password-file new").refused(DENIED, &["acl grant"]);

    let token =
        broker.admin("token create alice --expires 30d --description ci").succeeded().stdout;
    let with_token = || {
        let mut command = broker.command("user whoami -o json");
        command.env("TIDELOG_TOKEN", &token);
        run_command(command, b"")
    };
    assert!(with_token().item()["expires_ms"].is_number());
    assert_eq!(broker.admin("user list -o json").items()[0]["tokens"], 1);
    let listed = broker.admin("token list alice -o json").items().remove(0);
    let delete = format!("token delete {}", listed["id"].as_str().unwrap());
    broker.admin(&delete).refused(USAGE, &["-y"]);
    broker.admin(&format!("{delete} -y")).succeeded();
    with_token().refused(UNAUTHENTICATED, &[]);

    broker.admin("acl grant alice --produce team. --prefix").succeeded();
    broker.admin("acl deny alice --produce team.payroll").succeeded();
    assert!(
        broker.admin("acl grant alcie --produce a").succeeded().stderr.contains("does not exist")
    );
    let allowed = broker.admin("acl check alice --produce team.orders").succeeded().stdout;
    assert!(allowed.contains(r#"Allow User:alice Write on Topic prefix "team.""#), "{allowed}");
    let denied = broker.admin("acl check alice --produce team.payroll");
    assert!(denied.code == DENIED && denied.stdout.contains("Deny User:alice"), "{denied:#?}");
    assert_eq!(broker.admin("acl list --topic team.payroll -o json").items().len(), 2);
    broker.admin("acl revoke alice --produce team. -y").refused(FAILED, &["no ACL matches"]);
    broker.admin("acl revoke alice --all -y").succeeded();
    assert_eq!(broker.admin("acl list alice -o json").items()[0]["permission"], "Deny");

    broker.admin("quota set alice --producer-byte-rate 1MiB --max-connections 5").succeeded();
    broker.admin("quota set --default --max-connections 9").succeeded();
    let left = broker.admin("quota unset alice --max-connections").succeeded().stdout;
    assert_eq!(left, "alice\tproducer_byte_rate\t1048576\n");
    broker.admin("user delete alice -y").succeeded();
    assert_eq!(broker.admin("quota list").succeeded().stdout, "<default>\tmax_connections\t9\n");
    assert_eq!(broker.admin("acl list alice").succeeded().stdout, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_works_with_only_the_rights_that_it_is_about() {
    let broker = Secured::start("info").await;
    for (user, rights) in [
        ("owner", "--operation create,alter,alter-configs,delete --topic orders"),
        ("writer", "--produce orders"),
        ("reader", "--consume orders --group billing"),
    ] {
        broker.admin(&format!("user create {user} --no-password")).succeeded();
        broker.admin(&format!("acl grant {user} {rights}")).succeeded();
        let token = broker.admin(&format!("token create {user}")).succeeded().stdout;
        fs::write(broker.file(user), token).unwrap();
    }
    broker.admin("topic create payroll").succeeded();
    let run = |user, line| broker.run_with(&format!("{line} --token-file {user}"), "a\nb\n");
    for (user, line, output) in [
        ("owner", "topic create orders", "created"),
        ("owner", "topic add-partitions orders --total 4 -y", "4 partitions"),
        ("owner", "topic config orders --set retention.ms=1d", "86400000"),
        ("writer", "produce orders -p 0", ""),
        ("writer", "topic describe orders", "replicas"),
        ("reader", "consume orders --from start --until end", "a\nb\n"),
        ("reader", "consume orders --from -1 --until end", "b\n"),
        ("reader", "consume orders -g billing --from start -n 2", "a\nb\n"),
        ("reader", "group list", "billing"),
        ("reader", "group describe billing --lag", "orders"),
        ("reader", "group seek billing --to start -y", "orders"),
    ] {
        let ended = run(user, line).succeeded();
        assert!(ended.stdout.contains(output), "{line}: {ended:#?}");
    }
    let mut tail = broker.command("tail orders -n 1 --token-file reader");
    let mut tail = tail.stdout(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(tail.stdout.take().unwrap()).lines().next();
    tail.kill().and_then(|()| tail.wait()).unwrap();
    assert_eq!(line.unwrap().unwrap(), "b");
    let listed = run("reader", "topic list").succeeded().stdout;
    assert!(listed.contains("orders") && !listed.contains("payroll"), "{listed}");
    for (user, line) in [
        ("reader", "produce orders"),
        ("writer", "consume orders --from start --until end"),
        ("reader", "consume orders -g other -n 1"),
        ("reader", "topic delete orders -y"),
        ("reader", "topic describe payroll"),
    ] {
        let ended = run(user, line);
        assert!(ended.code == DENIED && ended.stderr.contains("acl grant"), "{line}: {ended:#?}");
    }
    run("owner", "topic trim orders --before end -y").succeeded();
    run("owner", "topic delete orders -y").succeeded();
}

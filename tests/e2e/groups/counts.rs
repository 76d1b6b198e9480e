//! Counts leave out records that compaction or a trim has removed.

use rustix::process::Signal;

use super::{GROUP, Shell, lines};
use crate::stage::until;

#[tokio::test(flavor = "multi_thread")]
async fn lag_leaves_out_deleted_records_and_reports_them() {
    let shell = Shell::open().await;
    shell.run("topic create events -p 1").succeeded();
    shell.write("events", &"event\n".repeat(100));
    shell.run(&format!("consume events -g {GROUP} --from-beginning -n 10")).succeeded();
    assert_eq!(shell.items("group ls")[0]["lag_records"], 90);

    shell.run("topic trim events --before 70 -y").succeeded();
    assert_eq!(shell.items("group ls")[0]["lag_records"], 30);
    assert_eq!(shell.lag("deleted_records"), [60]);
    let table = lines(shell.run(&format!("group describe {GROUP} --lag -o table")));
    let summary = "30 records behind, 60 records deleted before being consumed";
    assert!(table[0].ends_with(summary), "{table:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_records_of_a_compacted_topic_are_counted_across_gaps() {
    let settings = r#"storage.clean_every = "300ms""#.parse().unwrap();
    let mut shell = Shell::with(|setup| setup.settings = settings).await;
    let configs = "-c cleanup.policy=compact -c max.compaction.lag.ms=1000";
    shell.run(&format!("topic create table -p 1 {configs}")).succeeded();
    let cold = (0..10).map(|n| format!("k{n}:{n}\n"));
    let hot = (0..200).map(|_| "hot:hot\n".to_owned());
    shell.write("table -K :", &cold.chain(hot).collect::<String>());
    let read = |from: &str| lines(shell.run(&format!("consume table --from {from} --until end")));
    until("the topic is compacted", async || read("start").len() == 11).await;

    assert_eq!(read("-3"), ["8", "9", "hot"]);
    assert_eq!(read("-1"), ["hot"]);
    assert_eq!(read("-12").len(), 11);
    assert_eq!(read("-20000").len(), 11);
    assert_eq!(lines(shell.run("consume table -n 11")).len(), 11);
    let tail = shell.spawn(&["tail", "table", "-n", "3"]);
    tail.printed(3).await;
    assert_eq!(tail.stop(Signal::TERM), ["8", "9", "hot"]);

    shell.run(&format!("group seek {GROUP} --to start --topic table -y")).succeeded();
    let table = lines(shell.run(&format!("group describe {GROUP} --lag -o table")));
    assert!(table[0].contains("at most 210 records behind"), "{table:?}");
}

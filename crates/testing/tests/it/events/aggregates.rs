use futures_util::future::join_all;
use tidelog_client::events::Event;
use tidelog_client::keys::Append;

use super::examples::{Account, Command};
use crate::keys::{VERSIONED, create, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn competing_commands_are_decided_on_the_latest_state() {
    let (_cluster, client, keys) = start(1, 1, &[VERSIONED]).await;
    let in_dollars = Event::new("/accounts", "Booked").with_json(&5).unwrap();
    keys.append(Append::new().event("ada", in_dollars)).await.unwrap();
    let accounts = client.aggregates::<Account>("t");
    let results = join_all((0..12).map(|_| accounts.execute("ada", &Command::Withdraw(100)))).await;
    assert_eq!(results.iter().flatten().count(), 5, "{results:?}");
    let loaded = accounts.load("ada").await.unwrap();
    assert_eq!((loaded.state.cents, loaded.version), (0, 6));

    keys.append(Append::new().put("ada", "no event")).await.unwrap();
    let error = accounts.load("ada").await.unwrap_err().to_string();
    assert_eq!(error, "version 7 of the aggregate: it is not a CloudEvent");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_used_only_if_it_fits() {
    let (_cluster, client, _) = start(1, 1, &[VERSIONED]).await;
    let snapshots = create(&client, "snapshots", 1, &[("key.index", "true")]).await;
    let accounts = client.aggregates::<Account>("t").snapshots("snapshots", 3);
    for _ in 0..4 {
        accounts.execute("ada", &Command::Deposit(1)).await.unwrap();
    }
    let saved = snapshots.get("ada").await.unwrap().record.unwrap();
    assert_eq!(saved.header("tidelog-snapshot").unwrap(), "1 3 3");
    for (header, cents) in [("1 3 3", 1_001), ("2 3 3", 4), ("1 3 2", 4), ("1 9 9", 4), ("", 4)] {
        let forged = Append::new().put("ada", 1_000_i64.to_be_bytes().to_vec());
        snapshots.append(forged.header("tidelog-snapshot", header)).await.unwrap();
        assert_eq!(accounts.load("ada").await.unwrap().state.cents, cents, "{header}");
    }
}

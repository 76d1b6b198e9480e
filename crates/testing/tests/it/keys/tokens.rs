use std::time::Duration;

use tidelog_client::keys::Token;
use tidelog_client::{Client, ErrorCode, ReadRecord, Record, StartPolicy};

use super::{INDEXED, assert_refused, create, put, start, value};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_waits_for_the_group_that_builds_a_view() {
    let (cluster, client, source) = start(3, 2, &[INDEXED]).await;
    let view = create(&client, "view", 1, &[INDEXED]).await;
    let written =
        client.producer().build().await.unwrap().send(Record::to("t").key("a").value("1")).await;
    let mut token = client.token(&written.unwrap()).await.unwrap();
    token.merge(&source.append(put("b", "2")).await.unwrap().token);
    let token: Token = token.to_string().parse().unwrap();
    assert_eq!(value(&source.after(&token), "a").await.as_deref(), Some("1"));

    let hasty = Client::builder(cluster.bootstrap()).request_timeout(Duration::from_secs(2));
    let hasty = hasty.connect().await.unwrap().keys("view").after_group("copier", &token);
    assert_refused(hasty.get("a").await, ErrorCode::RequestTimedOut, "group copier");
    assert_eq!(value(&view, "a").await, None);

    let rows = view.clone();
    let copy = move |record: ReadRecord| {
        let (rows, append) =
            (rows.clone(), tidelog_client::keys::Append::new().record(record.key, record.value));
        async move { Ok(rows.append(append).await.map(drop)?) }
    };
    let copier = client.run("copier", ["t"], copy).start(StartPolicy::Earliest);
    let _copier =
        copier.consumer(|it| it.auto_commit(Duration::from_millis(200))).build().await.unwrap();
    let view = view.after_group("copier", &token);
    assert_eq!([value(&view, "a").await.unwrap(), value(&view, "b").await.unwrap()], ["1", "2"]);
    client.wait_for_group("copier", &token).await.unwrap();
}

use futures_util::future::join_all;
use tidelog_client::keys::Append;
use tidelog_client::schemas::{Compatibility, Schema, SchemaFormat, SchemaId, Setting};
use tidelog_client::{Client, Compression, ErrorCode, Record};

use crate::keys::{VERSIONED, create, start};

fn record(fields: &str) -> Schema {
    Schema::new(
        SchemaFormat::Avro,
        format!(r#"{{"type": "record", "name": "Order", "fields": [{fields}]}}"#),
    )
}

const ID: &str = r#"{"name": "id", "type": "long"}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn racing_registrations_are_each_checked_against_the_other() {
    let (mut cluster, client, _) = start(3, 1, &[]).await;
    let schemas = client.schemas();
    schemas
        .configure(None, &[Setting::Compatibility(Some(Compatibility::FullTransitive))])
        .await
        .unwrap();
    let register = async |kind: &str| {
        let client = Client::builder(cluster.bootstrap()).connect().await.unwrap();
        client.schemas().register("s", &record(&ID.replace("long", kind))).await
    };
    let results =
        join_all(["long", "string", "boolean", "long", "string", "boolean"].map(register)).await;
    assert_eq!(Vec::from_iter(results.iter().flatten()), [&(SchemaId(1), 1); 2], "{results:?}");
    let refusal = results.iter().find_map(|it| it.as_ref().err()).unwrap();
    assert_eq!(refusal.code(), Some(ErrorCode::IncompatibleSchema));

    assert_eq!(schemas.delete("s", None).await.unwrap(), [1]);
    assert_eq!(schemas.by_id(SchemaId(1)).await.unwrap().schema.format, SchemaFormat::Avro);
    schemas.delete_permanently("s", None).await.unwrap();
    cluster.restart_all().await.unwrap();
    assert_eq!(schemas.register("s", &record(ID)).await.unwrap(), (SchemaId(2), 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_refuses_the_records_that_break_its_validation() {
    let (_cluster, client, _) = start(3, 1, &[("value.schema.validation", "full")]).await;
    create(&client, "by-id", 1, &[("value.schema.validation", "id")]).await;
    let keys = create(&client, "keys", 1, &[VERSIONED, ("key.schema.validation", "full")]).await;
    let (other, _) = client.schemas().register("other", &record("")).await.unwrap();
    let mut id = other;
    for subject in ["t-value", "by-id-value", "keys-key"] {
        id = client.schemas().register(subject, &record(ID)).await.unwrap().0;
    }
    let (good, cut) = (id.prefix(&[2]), id.prefix(&[0x80]));
    for compression in [Compression::None, Compression::Zstd] {
        let producer = client.producer().compression(compression).build().await.unwrap();
        let send = async |topic, value: &[u8]| {
            let record = Record::to(topic).value(value.to_vec()).header("padding", vec![0; 2_000]);
            format!("{:?}", producer.send(record).await)
        };
        assert!(
            send("t", &good).await.starts_with("Ok") && send("by-id", &cut).await.starts_with("Ok")
        );
        assert!(
            send("t", &cut)
                .await
                .contains("record 0 of the batch: its value does not match schema 2")
        );
        assert!(
            send("by-id", &other.prefix(&[]))
                .await
                .contains("not registered in subject by-id-value")
        );
        assert!(send("by-id", b"{}").await.contains("does not start with a schema id"));
        producer.send(Record::to("t").key("a tombstone")).await.unwrap();
    }
    let refused =
        keys.append(Append::new().put(good.clone(), "v").put(cut, "v")).await.unwrap_err();
    assert!(refused.to_string().contains("record 1 of the batch: its key"), "{refused}");
    assert_eq!(keys.append(Append::new().put(good, "v")).await.unwrap().versions, [1]);
}

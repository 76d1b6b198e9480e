//! The real store, on a directory.

use bytes::Bytes;
use tidelog_remote::{CloudConfig, CloudStore, Error, Store};

fn config(url: &str) -> CloudConfig {
    CloudConfig::new(url.to_owned(), |path| std::fs::read_to_string(path))
}

#[tokio::test]
async fn a_missing_object_differs_from_a_short_one_and_from_a_missing_directory() {
    let dir = tempfile::tempdir().unwrap();
    let store = CloudStore::new(config(&format!("file://{}", dir.path().display()))).unwrap();
    store.put("a/empty".into(), Vec::new()).await.unwrap();
    assert_eq!(store.size("a/empty".into()).await, Ok(0));
    assert_eq!(store.get("a/empty".into(), 5..9).await, Ok(Bytes::new()));
    assert_eq!(store.list(String::new()).await.unwrap().folders, ["a"]);
    for _ in 0..2 {
        store.delete("a/empty".into()).await.unwrap();
    }
    assert_eq!(store.size("a/empty".into()).await, Err(Error::Missing("a/empty".into())));
    drop(dir);
    let refused = store.put("a/b".into(), Vec::new()).await.unwrap_err();
    assert!(
        !refused.is_damage() && refused.to_string().contains("create or mount it"),
        "{refused}"
    );
}

#[test]
fn a_wrong_address_is_explained_without_its_text() {
    for (url, advice) in [
        ("/mnt/hidden", "file:///PATH"),
        ("file://hidden", "file:///PATH"),
        ("s3://", "only letters"),
        ("s3://key:hidden@host/bucket", "remote.endpoint"),
        ("s3://hidden/prefix/", "remote.credentials is missing"),
    ] {
        let problem = config(url).problem().unwrap();
        assert!(problem.contains(advice), "{url}: {problem}");
    }
}

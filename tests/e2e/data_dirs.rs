//! What happens to a broker's files outside the broker: other users read them, an operator removes
//! them, or their file system is mounted again.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{run, run_with};
use crate::stage::{Stage, TOPIC, WAIT_MAX, until};

/// The files with any content at or below `path` that a user other than the owner can reach and read.
fn exposed(path: &Path) -> Vec<PathBuf> {
    let found = fs::metadata(path).ok().filter(|found| found.permissions().mode() & 0o077 != 0);
    match found {
        Some(found) if found.is_dir() => {
            fs::read_dir(path).unwrap().flat_map(|entry| exposed(&entry.unwrap().path())).collect()
        }
        Some(found) if found.len() > 0 => vec![path.to_owned()],
        _ => Vec::new(),
    }
}

fn shell(script: &str, dir: &Path) {
    let ended = Command::new("sh").args(["-euc", script]).current_dir(dir).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_and_existing_files_are_private_to_the_brokers_user() {
    let store = tempfile::tempdir().unwrap();
    fs::set_permissions(store.path(), Permissions::from_mode(0o755)).unwrap();
    let settings = format!("[remote]\nurl = 'file://{}'", store.path().display());
    let mut stage = Stage::with(1, |setup| setup.settings = settings.parse().unwrap()).await;
    let data = stage.cluster.broker(1).data_dir().to_owned();
    // The mode of a container's volume, which the broker leaves alone.
    fs::create_dir_all(&data).unwrap();
    fs::set_permissions(&data, Permissions::from_mode(0o1777)).unwrap();
    stage.start_all().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let create = ["topic", "create", "pay", "-c", "remote.storage.enable=true", "-b", &bootstrap];
    run(&create).succeeded();
    let store_a_record = || {
        run_with(&["produce", "pay", "-b", &bootstrap], b"secret\n").succeeded();
        run(&["remote", "flush", "-b", &bootstrap]).succeeded();
    };
    store_a_record();
    assert_eq!([exposed(&data), exposed(store.path())].concat(), [] as [PathBuf; 0]);

    stage.cluster.kill_all().unwrap();
    for dir in [&data, store.path()] {
        shell("chmod -R go+rX .; chmod -t .", dir);
        assert!(!exposed(dir).is_empty());
    }
    stage.start_all().await;
    store_a_record();
    assert_eq!([exposed(&data), exposed(store.path())].concat(), [] as [PathBuf; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_stops_when_its_data_directory_is_removed_emptied_or_replaced() {
    let mut stage = Stage::ready().await;
    let scripts = ["rm -rf \"$PWD\"", "rm -rf ./*", "mv \"$PWD\" ../old; cp -a ../old \"$OLD\""];
    for (id, script) in (1..).zip(scripts) {
        let broker = stage.cluster.broker_mut(id);
        broker.pause().unwrap();
        shell(&format!("OLD=$PWD; {script}"), broker.data_dir());
        broker.resume().unwrap();
        assert!(!broker.exited(WAIT_MAX).await.unwrap().success());
        let log = fs::read_to_string(broker.log()).unwrap();
        assert!(log.contains("was removed, replaced or unmounted"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_folder_is_removed_is_repaired_after_its_next_write() {
    let stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let produce =
        |line| run_with(&["produce", TOPIC, "-p", "0", "-b", &bootstrap], line).succeeded();
    let data = stage.cluster.broker(1).data_dir();
    let segment_with = |value: &str| {
        let folders = fs::read_dir(data).unwrap().flatten().map(|entry| entry.path());
        let mut segments = folders.map(|folder| folder.join(format!("{:020}.log", 0)));
        let holds = |bytes: Vec<u8>| bytes.windows(value.len()).any(|it| it == value.as_bytes());
        segments.find(|segment| fs::read(segment).is_ok_and(holds))
    };
    produce(&b"before the removal\n"[..]);
    until("the replica has the record", async || segment_with("before the removal").is_some())
        .await;
    let segment = segment_with("before the removal").unwrap();
    // After this pass, the scrubber leaves the replica alone for a week.
    until("the scrubber has read the logs", async || {
        stage.cluster.broker(1).scraper().metrics().await.unwrap()["tidelog_scrubbed_bytes_total"]
            > 0.0
    })
    .await;
    fs::remove_dir_all(segment.parent().unwrap()).unwrap();
    produce(b"after the removal\n");
    until("the replica is repaired", async || segment_with("after the removal").is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_only_replica_whose_folder_is_removed_stops_acking() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let produce = || run_with(&["produce", "t", "-b", &bootstrap, "--timeout", "2s"], b"record\n");
    run(&["topic", "create", "t", "-b", &bootstrap]).succeeded();
    produce().succeeded();
    let described = run(&["topic", "describe", "t", "-o", "json", "-b", &bootstrap]).items();
    let folder = format!("{}-0", described[0]["id"].as_str().unwrap());
    fs::remove_dir_all(stage.cluster.broker(1).data_dir().join(folder)).unwrap();
    until("a write fails", async || produce().code != 0).await;
}

/// A file system that has shut down drops its dirty pages when it is unmounted, without a reboot.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and a loop device"]
async fn unsynced_writes_are_trusted_only_while_the_file_system_stays_mounted() {
    const DISTRUST: &str = "its unsynced writes may be gone";
    struct Mounted(PathBuf);
    impl Drop for Mounted {
        fn drop(&mut self) {
            // Unmount lazily, because a broker may still have files open.
            let _ = Command::new("umount").arg("-l").arg(&self.0).status();
        }
    }
    let settings = "[storage]\nfree_min = '8MiB'";
    let mut stage = Stage::with(1, |setup| setup.settings = settings.parse().unwrap()).await;
    let data = Mounted(stage.cluster.broker(1).data_dir().to_owned());
    let mount = format!("mount -o loop image '{}'", data.0.display());
    fs::create_dir_all(&data.0).unwrap();
    shell(&format!("truncate -s 256M image; mkfs.ext4 -q image; {mount}"), stage.dir());
    stage.start_all().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    run(&["topic", "create", "t", "-c", "durability=replicated", "-b", &bootstrap]).succeeded();
    let log = stage.cluster.broker(1).log().to_owned();
    // A mount namespace that another test has created meanwhile would keep the file system mounted.
    // Removing the mount point unmounts it there too.
    let remount = format!("umount image; rmdir '{0}'; mkdir '{0}'; {mount}", data.0.display());
    for (script, is_trusted) in [("true".to_owned(), true), (remount, false)] {
        run_with(&["produce", "t", "-b", &bootstrap], b"record\n").succeeded();
        stage.cluster.kill_all().unwrap();
        shell(&script, stage.dir());
        stage.start_all().await;
        assert_eq!(fs::read_to_string(&log).unwrap().contains(DISTRUST), !is_trusted, "{script}");
    }
}

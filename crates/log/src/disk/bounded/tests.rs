use std::io::IoSlice;
use std::path::PathBuf;

use super::*;
use crate::disk::{OsDisk, read_all};
use crate::sim::{Action, CrashPlan, Fault, SimDisk};

/// A simulated disk with the directory `/d`, and a view of it with two descriptors.
fn disks() -> (SimDisk, BoundedDisk) {
    let sim = SimDisk::new();
    sim.create_dir(Path::new("/d")).unwrap();
    sim.sync_dir(Path::new("/")).unwrap();
    (sim.clone(), BoundedDisk::new(Arc::new(sim), 2))
}

/// Creates a file that holds its own path, unsynced.
fn create(disk: &BoundedDisk, path: &str) -> Arc<dyn File> {
    let file = disk.open(Path::new(path), Open::Create).unwrap();
    file.write_at(&[IoSlice::new(path.as_bytes())], 0).unwrap();
    file
}

/// Closes every descriptor that can be closed, by exceeding the bound with removed files.
fn crowd_out(disk: &BoundedDisk) {
    let removed = |_| {
        let file = create(disk, "/d/crowd");
        disk.remove_file(Path::new("/d/crowd")).unwrap();
        file
    };
    drop([0; 3].map(removed));
}

fn text(file: &Arc<dyn File>) -> String {
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    String::from_utf8(bytes).unwrap()
}

#[test]
fn many_files_share_few_descriptors() {
    let (sim, disk) = disks();
    let files: Vec<_> = (0..50).map(|n| create(&disk, &format!("/d/{n}"))).collect();
    for (n, file) in files.iter().enumerate() {
        file.write_at(&[IoSlice::new(b"#")], 0).unwrap();
        assert_eq!(text(file), format!("#d/{n}"));
        assert!(sim.handles() <= 2, "{} are open", sim.handles());
    }
    drop(files);
    assert_eq!((sim.handles(), disk.pool.table.open_files()), (0, 0));
}

#[test]
fn unsynced_writes_are_synced_before_the_file_is_closed() {
    let (sim, disk) = disks();
    let _file = create(&disk, "/d/log");
    disk.sync_dir(Path::new("/d")).unwrap();
    crowd_out(&disk);
    assert_eq!(sim.handles(), 0);
    sim.crash(CrashPlan::LoseAll);
    assert_eq!(read_all(&sim, Path::new("/d/log")).unwrap(), b"/d/log");
}

#[test]
fn a_synced_file_is_closed_before_an_unsynced_one() {
    let (sim, disk) = disks();
    let (unsynced, synced) = (create(&disk, "/d/unsynced"), create(&disk, "/d/synced"));
    synced.sync_data().unwrap();
    sim.fail(Fault { action: Action::Sync, path: "/d/".to_owned(), after: 0, times: 1 });
    let _third = create(&disk, "/d/third");
    sim.heal();
    unsynced.sync_data().expect("no sync was attempted while syncs failed");
}

#[test]
fn a_sync_that_fails_at_a_close_fails_every_later_sync() {
    let (sim, disk) = disks();
    let file = create(&disk, "/d/log");
    sim.fail(Fault { action: Action::Sync, path: "/d/log".to_owned(), after: 0, times: 1 });
    crowd_out(&disk);
    for synced in [file.sync_data(), file.sync_all(), file.sync_data()] {
        assert!(crate::disk::is_unreadable(&synced.unwrap_err()));
    }
}

#[test]
fn handles_follow_renamed_files_and_directories() {
    let (sim, disk) = disks();
    for dir in ["/d/a", "/d/a.new"] {
        disk.create_dir(Path::new(dir)).unwrap();
    }
    let (moved, neighbour) = (create(&disk, "/d/a/1"), create(&disk, "/d/a.new/1"));
    disk.rename(Path::new("/d/a/1"), Path::new("/d/a/2")).unwrap();
    let successor = create(&disk, "/d/a/1");
    crowd_out(&disk);
    disk.rename(Path::new("/d/a"), Path::new("/d/b")).unwrap();
    moved.write_at(&[IoSlice::new(b"#")], 0).unwrap();
    crowd_out(&disk);
    assert_eq!(sim.handles(), 0, "renamed files can be closed");
    assert_eq!([&moved, &successor, &neighbour].map(text), ["#d/a/1", "/d/a/1", "/d/a.new/1"]);
    assert_eq!(read_all(&sim, Path::new("/d/b/2")).unwrap(), b"#d/a/1");
}

#[test]
fn removed_and_replaced_files_stay_readable() {
    let (sim, disk) = disks();
    let files = ["/d/removed", "/d/replaced", "/d/new"].map(|path| create(&disk, path));
    crowd_out(&disk);
    disk.remove_file(Path::new("/d/removed")).unwrap();
    disk.rename(Path::new("/d/new"), Path::new("/d/replaced")).unwrap();
    crowd_out(&disk);
    assert_eq!(files.each_ref().map(text), ["/d/removed", "/d/replaced", "/d/new"]);
    drop(files);
    assert_eq!(sim.handles(), 0);
}

#[test]
fn a_failed_open_or_rename_harms_no_handle() {
    let (sim, disk) = disks();
    let file = create(&disk, "/d/log");
    let again = disk.open(Path::new("/d/log"), Open::Create);
    assert_eq!(again.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    sim.fail(Fault { action: Action::Rename, path: "/d/".to_owned(), after: 0, times: 1 });
    disk.rename(Path::new("/d/log"), Path::new("/d/other")).unwrap_err();
    crowd_out(&disk);
    assert_eq!(text(&file), "/d/log");
}

#[test]
fn threads_keep_their_files_while_others_rename_and_close_them() {
    let dir = tempfile::tempdir().unwrap();
    let disk = BoundedDisk::new(Arc::new(OsDisk), 2);
    let path = |owner: u8, round: u8| -> PathBuf { dir.path().join(format!("{owner}-{round}")) };
    std::thread::scope(|scope| {
        for owner in 0..6 {
            let file = disk.open(&path(owner, 0), Open::Create).unwrap();
            file.write_at(&[IoSlice::new(&[owner])], 0).unwrap();
            let (disk, path) = (&disk, &path);
            scope.spawn(move || {
                (0..200).for_each(|n| disk.rename(&path(owner, n), &path(owner, n + 1)).unwrap());
            });
            scope.spawn(move || {
                for _ in 0..1_000 {
                    assert_eq!(text(&file).as_bytes(), [owner]);
                }
            });
        }
    });
    assert_eq!(disk.pool.table.open_files(), 0);
}

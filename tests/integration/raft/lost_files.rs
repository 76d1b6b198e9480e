//! Replicas that have lost files.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::Path;
use std::time::Duration;

use tidelog_log::disk::{Disk, Open, read_all};
use tidelog_raft::{MemberStep, Target};
use tidelog_types::{NodeId, Offset};
use tokio::time::sleep;

use crate::cluster::{Cluster, until};
use crate::repair::{disk, goes_on, records, scrub, segments, written, written_to};

const fn node(broker: u32) -> NodeId {
    NodeId::new(broker, 1)
}

fn remove(cluster: &Cluster, id: NodeId, file: &Path) {
    disk(cluster, id).remove_file(file).unwrap();
    disk(cluster, id).sync_dir(file.parent().unwrap()).unwrap();
}

async fn lose_first_segment(cluster: &mut Cluster, id: NodeId) {
    cluster.kill(id).await;
    remove(cluster, id, &segments(cluster, id)[0]);
    cluster.restart(id).await;
}

pub(crate) fn has_problem(cluster: &Cluster, id: NodeId, words: &str) -> bool {
    cluster.running[&id].node.storage_problems().iter().any(|(_, line)| line.contains(words))
}

async fn until_repaired(cluster: &Cluster, id: NodeId) {
    let node = &cluster.running[&id].node;
    until("it is repaired", || node.stats().damage_repaired > 0).await;
    assert_eq!(node.storage_problems(), []);
}

/// Trims the log, and waits until every replica starts from a checkpoint that has a backup.
async fn trim(cluster: &Cluster, to: u64) {
    cluster.partition(cluster.leader().await).trim(Offset(to)).await.unwrap();
    for id in cluster.ids() {
        let backup = || segments(cluster, id)[0].with_extension("backup");
        until("the checkpoint is backed up", || disk(cluster, id).exists(&backup()).unwrap()).await;
    }
}

async fn read_from(cluster: &Cluster, id: NodeId, offset: u64) -> bool {
    cluster.partition(id).read(Offset(offset), 1).await.is_ok_and(|read| read.next.0 == offset + 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_get_their_first_segments_back_from_the_third() {
    let (mut cluster, count) = written().await;
    cluster.kill(node(3)).await;
    for id in [1, 2].map(node) {
        lose_first_segment(&mut cluster, id).await;
    }
    // They keep the partition writable, and both nodes know about both.
    cluster.produce(count as i32, &records(count + 1)[count..]).await;
    for (id, other) in [(1, 2), (2, 1)] {
        let running = &cluster.running[&node(id)].node;
        until("it is named", || has_problem(&cluster, node(id), "offsets 0 to ")).await;
        until("the other knows", || running.is_lagging(cluster.group, node(other))).await;
    }
    cluster.restart(node(3)).await;
    for id in [1, 2].map(node) {
        until_repaired(&cluster, id).await;
        cluster.cut_power(id).await;
        cluster.restart(id).await;
    }
    goes_on(&cluster, count + 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_its_first_segment_neither_copies_the_gap_nor_removes_a_voter() {
    let (mut cluster, count) = written_to(Cluster::with_small_disks(5, 0).await).await;
    // Without merging, the repair cannot run.
    cluster.merges = false;
    for id in [1, 2].map(node) {
        lose_first_segment(&mut cluster, id).await;
    }
    cluster.transfer_to(node(1)).await;
    for voters in [&[1, 2][..], &[1, 4, 5]] {
        let voters = BTreeSet::from_iter(voters.iter().copied().map(node));
        let target = Target { voters, ..Target::default() };
        for _ in 0..20 {
            let step = cluster.step_at(node(1), &target).await;
            assert!(!matches!(step, MemberStep::There { .. }), "{step:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }
    assert_eq!(cluster.partition(node(1)).raft_status().voters, [1, 2, 3].map(node));
    assert_eq!(cluster.partition(node(4)).raft_status().last, None);

    cluster.running[&node(1)].node.enable_merging();
    cluster.move_to(&[1, 4, 5]).await;
    for id in [1, 4, 5].map(node) {
        assert_eq!(cluster.read(id, Offset(count as u64)).await, records(count));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_no_replica_has_are_named_until_they_are_trimmed() {
    let (mut cluster, count) = written_to(Cluster::with_small_disks(1, 0).await).await;
    lose_first_segment(&mut cluster, node(1)).await;
    until("it says what to do", || has_problem(&cluster, node(1), "trim the partition")).await;
    let partition = cluster.partition(cluster.leader().await);
    let refused = partition.read(Offset::ZERO, 1).await.unwrap_err().to_string();
    assert!(refused.contains("offsets 0 to "), "{refused}");
    assert!(read_from(&cluster, node(1), count as u64 - 1).await);

    partition.trim(partition.local_start()).await.unwrap();
    assert_eq!(cluster.running[&node(1)].node.storage_problems(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trim_is_no_loss_but_the_first_segment_after_it_is() {
    let (mut cluster, _) = written_to(Cluster::with_small_disks(3, 0).await).await;
    trim(&cluster, 22).await;
    for id in cluster.ids() {
        cluster.cut_power(id).await;
        cluster.restart(id).await;
        cluster.transfer_to(id).await;
        assert_eq!(scrub(&cluster, id).await.left, [""; 0]);
        assert_eq!(cluster.running[&id].node.stats().damage_found, 0);
    }
    lose_first_segment(&mut cluster, node(2)).await;
    until_repaired(&cluster, node(2)).await;
    assert!(read_from(&cluster, node(2), 22).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_restores_the_files_that_a_running_replica_has_lost() {
    let (cluster, _) = written_to(Cluster::with_small_disks(3, 0).await).await;
    trim(&cluster, 22).await;
    let (id, files) = (node(2), segments(&cluster, node(2)));
    for file in [files[0].clone(), files[1].clone(), files[0].with_extension("start")] {
        remove(&cluster, id, &file);
        let report = scrub(&cluster, id).await;
        assert_eq!((report.mended.len(), &report.left[..]), (1, &[][..]), "{file:?}: {report:?}");
        assert!(disk(&cluster, id).exists(&file).unwrap());
    }
    remove(&cluster, id, files.last().unwrap());
    assert_eq!(scrub(&cluster, id).await.stepped_out.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_its_directory_is_copied_from_the_leader() {
    let (mut cluster, count) = written().await;
    let id = node(2);
    cluster.kill(id).await;
    let dir = segments(&cluster, id)[0].parent().unwrap().to_owned();
    for name in disk(&cluster, id).list(&dir).unwrap() {
        remove(&cluster, id, &dir.join(name));
    }
    disk(&cluster, id).remove_dir(&dir).unwrap();
    cluster.restart_damaged(id).await;
    goes_on(&cluster, count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_that_was_rolled_back_is_raised_to_the_term_of_the_log() {
    let (mut cluster, count) = written().await;
    let (id, path) = (node(2), cluster.data(node(2)).join("votes.log"));
    let older = read_all(&disk(&cluster, id), &path).unwrap();
    for leader in [3, 1] {
        cluster.transfer_to(node(leader)).await;
    }
    goes_on(&cluster, count).await;
    let term = cluster.partition(id).leadership().borrow().term;
    for id in cluster.ids() {
        cluster.kill(id).await;
    }
    remove(&cluster, id, &path);
    let file = disk(&cluster, id).open(&path, Open::Create).unwrap();
    file.write_at(&[IoSlice::new(&older)], 0).unwrap();

    cluster.restart(id).await;
    let leadership = cluster.partition(id).leadership();
    until("it has its term again", || leadership.borrow().term >= term).await;
    for other in [1, 3].map(node) {
        cluster.restart(other).await;
    }
    goes_on(&cluster, count + 1).await;
}

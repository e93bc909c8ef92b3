//! Members that return from older images of their disks.

use std::sync::Arc;

use parking_lot::Mutex;

use super::cluster::{Cluster, SOON, eventually, name};
use super::sim_disk::{Random, SimDisk};
use super::{change, create, small_config};
use crate::{Config, KeepState, OutdatedServer, Verdict};

/// Its members keep their addresses, and take no checkpoint, so only the log tells them what was committed.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with(Config { checkpoint_bytes: u64::MAX, entries_kept: 10_000, ..small_config() });
    cluster.keep_addresses = true;
    cluster
}

async fn voter_and_non_voter() -> Cluster {
    let mut cluster = cluster();
    cluster.start(1).await;
    cluster.config.non_voting = true;
    cluster.start(2).await;
    cluster.config.non_voting = false;
    cluster.nodes[&1].add_non_voting(2, &name(2), &cluster.addresses[&2]).await.unwrap();
    cluster.nodes[&2].ready(SOON).await.unwrap();
    cluster
}

fn image(cluster: &Cluster, id: u64) -> Arc<SimDisk> {
    cluster.disks[&id].after_crash(&mut Random(id))
}

async fn write_some(cluster: &Cluster, through: u64, prefix: &str, count: usize) {
    for number in 0..count {
        cluster.write(through, &format!("{prefix}/{number}")).await;
    }
}

/// Stops a member, and leaves it with this disk.
async fn replace_disk(cluster: &mut Cluster, id: u64, disk: Arc<SimDisk>) {
    cluster.kill(id).await;
    cluster.disks.insert(id, disk);
}

async fn cut_power(cluster: &mut Cluster, id: u64) {
    let disk = image(cluster, id);
    replace_disk(cluster, id, disk).await;
}

async fn expect_standing_back(cluster: &Cluster, outdated: &[u64], newer: u64) {
    for id in outdated {
        let node = &cluster.nodes[id];
        eventually(&format!("member {id} stands back"), || node.is_removed()).await;
        assert_eq!(node.verdict(), Some(Verdict::WentBack { newer_server: name(newer) }));
    }
    let newer = &cluster.nodes[&newer];
    assert_eq!(newer.verdict(), None);
    eventually("the newer member can name each", || newer.outdated_servers().len() == outdated.len()).await;
    assert!(newer.store().get(b"/fork/0").is_none(), "the timelines are mixed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_stands_back_for_a_member_without_a_vote() {
    let mut cluster = voter_and_non_voter().await;
    let older = image(&cluster, 1);
    write_some(&cluster, 2, "/later", 3).await;
    replace_disk(&mut cluster, 1, older).await;

    let first = cluster.start(1).await;
    expect_standing_back(&cluster, &[1], 2).await;
    assert!(change(&first, &create("/doomed", 10)).await.is_err());
    assert!(cluster.nodes[&2].store().get(b"/later/2").is_some());
    assert_eq!(cluster.nodes[&2].outdated_servers(), [OutdatedServer { name: name(1), newer_server: name(2) }]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timeline_that_repeats_terms_and_indexes_is_told_apart() {
    let mut cluster = voter_and_non_voter().await;
    cluster.kill(1).await;
    let older = image(&cluster, 1);
    cluster.start(1).await;
    write_some(&cluster, 2, "/later", 3).await;
    cut_power(&mut cluster, 2).await;
    replace_disk(&mut cluster, 1, older).await;

    cluster.start(1).await;
    write_some(&cluster, 1, "/fork", 10).await;
    cluster.config.non_voting = true;
    cluster.start(2).await;
    expect_standing_back(&cluster, &[1], 2).await;
    cluster.stop().await;
}

/// Writes through a member until its log has dropped everything that it had before.
async fn outgrow_log(cluster: &Cluster, id: u64, prefix: &str) {
    let node = &cluster.nodes[&id];
    write_some(cluster, id, prefix, 10).await;
    let beyond = node.core().log.last_log_id();
    write_some(cluster, id, &format!("{prefix}/more"), 10).await;
    node.checkpoint().await.unwrap();
    eventually("the log is dropped", || node.core().log.purged_log_id() >= beyond).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_is_found_when_the_log_no_longer_reaches_it() {
    // The image of a stopped member makes both sides use the same term from the same index.
    for is_stopped in [false, true] {
        let mut cluster = voter_and_non_voter().await;
        cluster.write(1, "/early").await;
        if is_stopped {
            cluster.kill(1).await;
        }
        let older = image(&cluster, 1);
        if is_stopped {
            cluster.start(1).await;
        }
        write_some(&cluster, 2, "/later", 3).await;
        cut_power(&mut cluster, 2).await;
        replace_disk(&mut cluster, 1, older).await;

        cluster.config.entries_kept = 5;
        cluster.start(1).await;
        outgrow_log(&cluster, 1, "/fork").await;
        cluster.config.non_voting = true;
        cluster.start(2).await;
        expect_standing_back(&cluster, &[1], 2).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_member_that_cannot_be_placed_keeps_its_state_before_it_takes_the_leaders() {
    for (missed_marks, is_kept) in [(3, false), (300, true)] {
        let mut cluster = voter_and_non_voter().await;
        write_some(&cluster, 2, "/early", 3).await;
        cut_power(&mut cluster, 2).await;
        cluster.kill(1).await;
        cluster.config.entries_kept = 5;
        let leader = cluster.start(1).await;
        for number in 0..missed_marks {
            leader.core().mark_duty.renew();
            cluster.write(1, &format!("/marked/{number}")).await;
        }
        outgrow_log(&cluster, 1, "/later").await;

        let kept = keep_states(&mut cluster, ["/early/1", "/later/0"]);
        cluster.config.non_voting = true;
        let returned = cluster.start(2).await;
        eventually("it has the leader's state", || returned.store().get(b"/later/0").is_some()).await;
        assert_eq!(*kept.lock(), Vec::from_iter(is_kept.then_some([true, false])));
        cluster.stop().await;
    }
}

/// For each state that a member started from now on saves, whether it has these keys.
fn keep_states(cluster: &mut Cluster, keys: [&'static str; 2]) -> Arc<Mutex<Vec<[bool; 2]>>> {
    let kept = Arc::new(Mutex::new(Vec::new()));
    let states = kept.clone();
    let save = move |state: mvcc::Snapshot| {
        states.lock().push(keys.map(|key| state.get(key.as_bytes()).is_some()));
        Ok(())
    };
    cluster.config.keep_state = Some(KeepState { save: Arc::new(save), expires: |key| key == b"/lease" });
    kept
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_write_is_saved_if_it_may_have_been_confirmed() {
    // After a loss of power, the leader cannot know that the others never had its last entry.
    for (key, loses_power, is_kept) in [("/last", true, true), ("/last", false, false), ("/lease", true, false)] {
        let mut cluster = cluster();
        let kept = keep_states(&mut cluster, [key, "/after"]);
        cluster.grow_to(3).await;
        cluster.write(1, "/early").await;
        cluster.settle().await;

        let leader = cluster.nodes[&1].clone();
        let end = leader.core().log.flushed();
        cluster.net.split(&[1], &[2, 3]);
        let transaction = create(key, 10);
        tokio::select! {
            _ = change(&leader, &transaction) => panic!("the leader has no quorum"),
            () = eventually("the entry is on its disk", || leader.core().log.flushed() > end) => {}
        }
        if loses_power {
            cut_power(&mut cluster, 1).await;
        }
        cluster.write(2, "/after").await;
        cluster.net.heal();
        let first = if loses_power { cluster.start(1).await } else { leader };

        eventually("it follows the new leader", || first.store().get(b"/after").is_some()).await;
        assert_eq!(*kept.lock(), Vec::from_iter(is_kept.then_some([true, false])), "{key} {loses_power}");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_has_met_the_others_only_when_they_have_answered() {
    let mut cluster = voter_and_non_voter().await;
    cluster.kill(2).await;
    cluster.kill(1).await;
    let first = cluster.start(1).await;
    let mut meeting = first.meet_others();
    tokio::select! {
        () = &mut meeting => panic!("the other member is off"),
        _ = cluster.write(1, "/alone") => {}
    }
    cluster.config.non_voting = true;
    cluster.start(2).await;
    tokio::time::timeout(SOON, meeting).await.unwrap();
    cluster.stop().await;
}

/// Members 1 and 2 are stopped with older disks. Member 3 has lost its power after later writes.
async fn two_of_three_restored() -> Cluster {
    let mut cluster = cluster();
    cluster.grow_to(3).await;
    cluster.write(1, "/early").await;
    cluster.settle().await;
    let older = [1, 2].map(|id| (id, image(&cluster, id)));
    write_some(&cluster, 3, "/later", 6).await;
    cut_power(&mut cluster, 3).await;
    for (id, disk) in older {
        replace_disk(&mut cluster, id, disk).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_quorum_stands_back_however_far_it_has_come() {
    for writes in [1, 20] {
        let mut cluster = two_of_three_restored().await;
        cluster.start(1).await;
        cluster.start(2).await;
        write_some(&cluster, 1, "/fork", writes).await;
        cluster.settle().await;

        cluster.start(3).await;
        expect_standing_back(&cluster, &[1, 2], 3).await;
        cluster.stop().await;
    }
}

/// A leader that has just been elected cannot tell who follows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_shares_the_verdict_of_another_on_its_timeline() {
    let mut cluster = two_of_three_restored().await;
    cluster.start(1).await;
    cluster.start(2).await;
    write_some(&cluster, 1, "/fork", 1).await;
    cluster.settle().await;
    let leader = cluster.nodes[&1].leader().unwrap();
    let (follower, position) = (3 - leader, cluster.nodes[&leader].core().forks.position().unwrap());
    cluster.kill(leader).await;

    cluster.nodes[&follower].core().forks.note_outdated(leader, position, name(3));
    cluster.start(3).await;
    expect_standing_back(&cluster, &[follower], 3).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_members_that_meet_the_newest_in_time_follow_it() {
    let mut cluster = two_of_three_restored().await;
    for id in [3, 1, 2] {
        cluster.start(id).await;
    }
    cluster.write(1, "/after").await;
    cluster.settle().await;
    assert!(cluster.nodes[&1].store().get(b"/later/5").is_some());
    assert!(cluster.nodes.values().all(|node| node.verdict().is_none()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_from_before_the_others_joined_stops_only_its_own_member() {
    let mut cluster = cluster();
    cluster.start(1).await;
    let alone = image(&cluster, 1);
    cluster.grow_to(3).await;
    write_some(&cluster, 2, "/later", 3).await;
    replace_disk(&mut cluster, 1, alone).await;
    cluster.write(2, "/without").await;

    let first = cluster.start(1).await;
    eventually("it stands back", || first.verdict().is_some()).await;
    cluster.write(3, "/after").await;
    assert!([2, 3].iter().all(|id| cluster.nodes[id].verdict().is_none()));
    let names_it = |id: &u64| cluster.nodes[id].outdated_servers().iter().any(|server| server.name == name(1));
    eventually("another member names it", || [2, 3].iter().any(names_it)).await;
    cluster.stop().await;
}

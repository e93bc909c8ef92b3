//! The size of repositories, after a failure and after a long time.

use volume_api::record::CompleteCopy;

use super::*;

#[test]
fn a_copy_that_fills_the_disk_of_its_repository_leaves_nothing_there() {
    for hot_for in [Duration::ZERO, Duration::from_secs(3600)] {
        let nodes = Nodes { hot_for, ..Nodes::new() };
        fs::write(nodes.file("old"), "old").unwrap();
        let time = nodes.save();
        let stored = || ["data", "index"].map(|directory| nodes.stored(directory));
        let before = stored();

        fs::write(nodes.file("new"), noise(&mut StdRng::seed_from_u64(1), 600_000)).unwrap();
        for packs in 0.. {
            nodes.files.packs_left.store(packs, Ordering::Relaxed);
            let Err(error) = nodes.save_for(SavePurpose::Standby, &drop) else { break };
            assert!(error.is_lack_of_room(), "{error}");
            assert_eq!(stored(), before, "after {packs} packs");
        }

        nodes.files.packs_left.store(usize::MAX, Ordering::Relaxed);
        nodes.repository().verify(time, drop).unwrap();
    }
}

/// The retention counts only days with a backup, so one in five days takes the same course as the schedule.
#[test]
fn a_year_of_backups_levels_off_and_costs_the_status_no_more() {
    let mut nodes = Nodes { hot_for: Duration::ZERO, ..Nodes::new() };
    let mut rng = StdRng::seed_from_u64(1);
    let policy = BackupPolicy { retention: Retention::Thinned, ..BackupPolicy::default() };
    let mut costs = Vec::new();
    for day in (0..365).step_by(5) {
        fs::write(nodes.file("db"), noise(&mut rng, 20_000)).unwrap();
        nodes.clock_offset = SignedDuration::from_hours(24 * (day - 365));
        let JobOutcome { time, files, .. } = nodes.run(&nodes.save_task(SavePurpose::Standby), &drop).unwrap();

        let repository = nodes.repository();
        // The delay of the deletions has passed since the last backup.
        repository.prune(&rustic_core::PruneOptions::default().keep_delete(jiff::Span::new())).unwrap();
        repository.expire(&policy, time).unwrap();

        nodes.files.requests.store(0, Ordering::Relaxed);
        let last = CompleteCopy { time, file: files[0].clone(), ..CompleteCopy::default() };
        assert!(repository.has_files_for(&last).unwrap());
        let bytes: u64 = nodes.stored("").iter().map(|file| file.metadata().unwrap().len()).sum();
        costs.push((nodes.files.requests.load(Ordering::Relaxed), bytes));
    }

    let (spring, rest) = costs.split_at(20);
    let most = spring.iter().map(|(_, bytes)| bytes).max().unwrap();
    assert!(rest.iter().all(|(requests, bytes)| *requests <= costs[0].0 && *bytes < most * 5 / 4), "{costs:?}");
}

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
    let task = nodes.save_task(backup_keeping(Retention::Thinned));
    nodes.write_key_file();

    let mut costs = Vec::new();
    for hours_ago in (1..=365 * 24).rev().step_by(5 * 24) {
        fs::write(nodes.file("db"), noise(&mut rng, 20_000)).unwrap();
        nodes.clock_offset = SignedDuration::from_hours(-hours_ago);
        let JobOutcome { time, files, warnings, .. } = nodes.run(&task, &drop).unwrap();
        assert_eq!(warnings, [""; 0]);

        // The status opens the repository each time.
        nodes.files.requests.store(0, Ordering::Relaxed);
        let last = CompleteCopy { time, file: files[0].clone(), ..CompleteCopy::default() };
        assert!(nodes.repository().has_files_for(&last).unwrap());
        let requests = nodes.files.requests.load(Ordering::Relaxed);
        let stored = nodes.stored("");
        costs.push((requests, stored.len(), stored.iter().map(|file| file.metadata().unwrap().len()).sum::<u64>()));

        // The delay of the deletions follows the machine's clock. It has passed by the next backup.
        nodes.repository().prune(&rustic_core::PruneOptions::default().keep_marked(jiff::Span::new())).unwrap();
    }

    println!("Requests, files and bytes: {costs:?}");
    assert!(costs.iter().all(|(requests, ..)| *requests == costs[0].0));

    let (spring, rest) = costs.split_at(costs.len() / 4);
    let most_files = spring.iter().map(|(_, files, _)| *files).max().unwrap();
    let most_bytes = spring.iter().map(|(.., bytes)| *bytes).max().unwrap();
    assert!(rest.iter().all(|(_, files, bytes)| *files <= most_files + 2 && *bytes < most_bytes * 11 / 10));
}

#[test]
fn only_a_backup_with_a_higher_counter_stands_in_for_the_last_one() {
    let mut nodes = Nodes::new();
    let mut counter = None;
    let [first, second, third] = [24, 0, -24].map(|hours| {
        nodes.clock_offset = SignedDuration::from_hours(hours);
        counter = Some(volume_api::counter::CopyCounter::after(counter, Timestamp::UNIX_EPOCH));
        let Task::Save(mut task) = nodes.save_task(SavePurpose::Standby) else { unreachable!() };
        task.volumes[0].description = serde_json::json!({"label": {"counter": counter}}).to_string();
        CompleteCopy { time: nodes.run(&Task::Save(task), &drop).unwrap().time, counter, ..CompleteCopy::default() }
    });

    let repository = nodes.repository();
    repository.delete(second.time).unwrap();
    repository.delete(third.time).unwrap();
    assert!(repository.has_files_for(&first).unwrap() && !repository.has_files_for(&second).unwrap());
}

/// A bucket with a quota, which refuses even a lock while it is exceeded.
struct QuotaFiles {
    directory: PathBuf,
    quota: u64,
}

impl QuotaFiles {
    fn used(&self) -> u64 {
        let list =
            |kind| directory_request(&self.directory, &FileRequest::new("v", kind, "", FileAction::List)).unwrap();
        [FileKind::Pack, FileKind::Index].into_iter().flat_map(|kind| list(kind).files).map(|(_, size)| size).sum()
    }
}

impl RepositoryFiles for QuotaFiles {
    fn request(&self, request: FileRequest) -> FileResult {
        if request.action == FileAction::Write && self.used() + request.contents.len() as u64 > self.quota {
            return Err(FileError::Failed(NO_SPACE.to_owned()));
        }
        directory_request(&self.directory, &request)
    }
}

#[test]
fn a_deletion_frees_its_room_at_once_however_full_the_place_is() {
    const FILE: usize = 600_000;
    // The first copy has a pack of its own. The second one shares its pack with the third, which stays.
    for (quota, freed_files) in [(100 * FILE, 2), (3 * FILE, 1), (FILE * 5 / 2, 1)] {
        let nodes = Nodes { hot_for: Duration::ZERO, ..Nodes::new() };
        let mut rng = StdRng::seed_from_u64(1);
        fs::write(nodes.file("db"), noise(&mut rng, FILE)).unwrap();
        let first = nodes.save();
        fs::write(nodes.file("db"), noise(&mut rng, FILE)).unwrap();
        fs::write(nodes.file("kept"), noise(&mut rng, FILE)).unwrap();
        let second = nodes.save();
        fs::remove_file(nodes.file("db")).unwrap();
        let third = nodes.save();

        let files = Arc::new(QuotaFiles { directory: nodes.files.directory.clone(), quota: quota as u64 });
        let locked = crate::ExclusiveRepository::take(files.clone(), "v", &Password::of_nodes()).unwrap();
        locked.delete(first).unwrap();
        locked.delete(second).unwrap();
        assert_eq!(locked.prune().unwrap() as usize / FILE, freed_files, "with a quota of {quota}");
        assert!(crate::ExclusiveRepository::take(files, "v", &Password::of_nodes()).is_err());

        drop(locked);
        assert!(nodes.stored("locks").is_empty());
        assert!(nodes.repository().has_files_for(&CompleteCopy { time: third, ..CompleteCopy::default() }).unwrap());
        nodes.repository().verify(third, drop).unwrap();
    }
}

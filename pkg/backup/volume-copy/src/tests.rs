//! The pipeline on real directories. `test/suites/e2e` has frozen pods, and restic as the judge.

mod blocks;
mod damage;
mod hand_written;
mod room;
mod timeline;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rustix::fs::{CWD, RenameFlags, XattrFlags};
use volume_api::files::{FileAction, FileError, FileKind, FileRequest, FileResult};
use volume_api::job::{
    BackupPolicy, CopyMethod, JobOutcome, KubeletCall, SavePurpose, SaveTask, Task, UnpackTask, VolumeToSave,
};
use volume_api::keys::Password;
use volume_api::location::VolumeLocation;
use volume_api::retention::Retention;
use volume_api::room::NO_SPACE;

use crate::error::Result;
use crate::meter::Meter;
use crate::save::JobContext;
use crate::{Error, RepositoryFiles, VolumeRepository, directory_request, switch, walk, worker};

/// A repository that fails after a number of requests for packs.
struct FailingFiles {
    directory: PathBuf,
    packs_left: AtomicUsize,
    requests: AtomicUsize,
}

impl RepositoryFiles for FailingFiles {
    fn request(&self, request: FileRequest) -> FileResult {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if (request.kind, request.action) == (FileKind::Lock, FileAction::Write) && request.id.is_empty() {
            // The relay holds the lock of a backup.
            return Ok(Default::default());
        }

        let take_one = || self.packs_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if request.kind == FileKind::Pack
            && !matches!(request.action, FileAction::List | FileAction::Remove)
            && take_one().is_err()
        {
            return Err(FileError::Failed(NO_SPACE.to_owned()));
        }
        directory_request(&self.directory, &request)
    }
}

/// A volume on the node `a`, its repository, and its place on the node `b`.
struct Nodes {
    root: tempfile::TempDir,
    a: VolumeLocation,
    b: VolumeLocation,
    files: Arc<FailingFiles>,
    hot_for: Duration,
    born: Option<Timestamp>,
    clock_offset: SignedDuration,
}

impl Nodes {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let on =
            |node| VolumeLocation { volume: "v".into(), root: root.path().join(node), directory: "shop/db".into() };
        fs::create_dir_all(on("a").path()).unwrap();
        let files = FailingFiles {
            directory: root.path().join("repository"),
            packs_left: usize::MAX.into(),
            requests: 0.into(),
        };
        Self {
            a: on("a"),
            b: on("b"),
            files: Arc::new(files),
            hot_for: Duration::from_secs(2),
            born: None,
            clock_offset: SignedDuration::ZERO,
            root,
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.a.path().join(name)
    }

    fn run(&self, task: &Task, kubelet: &dyn Fn(KubeletCall)) -> Result<JobOutcome> {
        let kubelet = |call| {
            kubelet(call);
            Ok(Vec::new())
        };
        let files = self.files.clone();
        let scratch = self.root.path().join("kubelet");
        worker::run(
            task,
            JobContext {
                files,
                kubelet: &kubelet,
                meter: Meter::default(),
                hot_for: self.hot_for,
                scratch,
                clock_offset: self.clock_offset,
            },
        )
    }

    fn save_for(&self, purpose: SavePurpose, kubelet: &dyn Fn(KubeletCall)) -> Result<Timestamp> {
        Ok(self.run(&self.save_task(purpose), kubelet)?.time)
    }

    fn save_task(&self, purpose: SavePurpose) -> Task {
        let volume = VolumeToSave {
            location: self.a.clone(),
            claim: Default::default(),
            repository: "v".into(),
            password: Password::of_nodes(),
            description: "text".into(),
            born: self.born,
            reached: None,
            version: None,
        };
        Task::Save(SaveTask { purpose, method: CopyMethod::Frozen, volumes: vec![volume] })
    }

    fn save(&self) -> Timestamp {
        self.save_for(SavePurpose::Standby, &drop).unwrap()
    }

    fn unpack(&self, time: Timestamp) -> Result<()> {
        let backup = Some(("v".to_owned(), Password::of_nodes()));
        let task = UnpackTask { location: self.b.clone(), backup, time, verifies: true, ..UnpackTask::default() };
        self.run(&Task::Unpack(task), &drop).map(drop)
    }

    fn assert_copied(&self) {
        self.unpack(self.save()).unwrap();
        assert_eq!(listing(&self.b.unpacked()), listing(&self.a.path()));
    }

    fn repository(&self) -> VolumeRepository {
        VolumeRepository::open(self.files.clone(), "v", &Password::of_nodes()).unwrap().unwrap()
    }
}

fn backup_keeping(retention: Retention) -> SavePurpose {
    SavePurpose::backup(BackupPolicy { retention, ..BackupPolicy::default() })
}

/// Everything that a copy must keep, by path. Hard links show as the first path of their inode.
fn listing(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut left = vec![PathBuf::new()];
    while let Some(name) = left.pop() {
        let metadata = root.join(&name).symlink_metadata().unwrap();
        if metadata.is_dir() {
            left.extend(fs::read_dir(root.join(&name)).unwrap().map(|entry| name.join(entry.unwrap().file_name())));
        }
        found.insert(name, metadata);
    }
    let describe = |(name, it): (&PathBuf, &fs::Metadata)| {
        let path = root.join(name);
        let contents = it.is_file().then(|| ring::digest::digest(&ring::digest::SHA256, &fs::read(&path).unwrap()));
        let first = found.iter().find(|(_, other)| other.ino() == it.ino()).map(|(first, _)| first);
        let stat = (it.mode(), it.uid(), it.gid(), it.mtime(), it.mtime_nsec());
        let more = (fs::read_link(&path).ok(), walk::attributes(&path).unwrap());
        (name.clone(), format!("{stat:?} {contents:?} {first:?} {more:?}"))
    };
    found.iter().map(describe).collect()
}

fn noise(rng: &mut StdRng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rng.fill_bytes(&mut bytes);
    bytes
}

#[test]
fn a_directory_that_was_created_anew_is_not_copied() {
    let nodes = Nodes::new();
    let Ok(created) = nodes.a.path().metadata().unwrap().created() else {
        return println!("SKIPPED: the file system has no times of creation");
    };
    let nodes = Nodes { born: Some(created.try_into().unwrap()), ..nodes };
    nodes.save();
    let nodes = Nodes { born: Some(Timestamp::UNIX_EPOCH), ..nodes };
    assert!(matches!(nodes.save_for(SavePurpose::Standby, &drop), Err(Error::AnotherDirectory(..))));
}

#[test]
fn any_job_removes_the_stage_of_a_killed_one() {
    let nodes = Nodes::new();
    let abandoned = nodes.a.all_copies().join("_stage-backup");
    fs::create_dir_all(&abandoned).unwrap();
    let inspect = |_| assert!(nodes.run(&Task::Inspect(nodes.a.clone()), &drop).is_ok());
    nodes.save_for(SavePurpose::Standby, &inspect).unwrap();
    assert!(!abandoned.exists());
}

#[test]
fn every_kind_of_file_returns() {
    for hot_for in [Duration::ZERO, Duration::from_secs(3600)] {
        let nodes = Nodes { hot_for, ..Nodes::new() };
        fs::create_dir_all(nodes.file("a/empty")).unwrap();
        for name in [&b"a.b"[..], b"a/b", b"a b\n\"\\", b"\xff\xfe", "é".as_bytes()] {
            fs::write(nodes.a.path().join(OsStr::from_bytes(name)), name).unwrap();
        }
        fs::hard_link(nodes.file("a/b"), nodes.file("z")).unwrap();
        fs::set_permissions(nodes.file("a.b"), Permissions::from_mode(0o4751)).unwrap();
        fs::set_permissions(nodes.a.path(), Permissions::from_mode(0o3777)).unwrap();
        symlink("/etc", nodes.file("outside")).unwrap();
        symlink(OsStr::from_bytes(b"\xff"), nodes.file("dangling")).unwrap();
        rustix::fs::mkfifoat(CWD, nodes.file("pipe"), 0o600.into()).unwrap();
        // Some file systems for temporary files have no attributes.
        let noted = rustix::fs::setxattr(nodes.file("z"), "user.note", b"\0\xff", XattrFlags::empty());
        let sparse = File::create(nodes.file("sparse")).unwrap();
        sparse.write_all_at(b"middle", 3 << 20).and_then(|()| sparse.set_len(6 << 20)).unwrap();
        sparse.set_modified(SystemTime::UNIX_EPOCH - Duration::from_millis(1500)).unwrap();
        nodes.assert_copied();
        assert_eq!(rustix::fs::getxattr(nodes.b.unpacked().join("z"), "user.note", &mut [0; 8]), noted.map(|()| 2));
        assert!(nodes.b.unpacked().join("sparse").metadata().unwrap().blocks() * 512 < 1 << 20);
        assert_eq!(fs::read_dir(nodes.a.all_copies()).unwrap().count(), 0);
    }
}

#[test]
fn the_copy_shows_the_instant_of_the_freeze() {
    let nodes = Nodes { hot_for: Duration::ZERO, ..Nodes::new() };
    fs::create_dir(nodes.file("old")).unwrap();
    for name in ["cold", "changed", "removed", "old/moved"] {
        fs::write(nodes.file(name), name).unwrap();
    }
    let frozen = parking_lot::Mutex::default();
    let pods = |call| match call {
        KubeletCall::BeginFreeze(_) => {
            fs::write(nodes.file("changed"), "before the freeze").unwrap();
            fs::remove_file(nodes.file("removed")).unwrap();
            fs::rename(nodes.file("old"), nodes.file("new")).unwrap();
            *frozen.lock() = listing(&nodes.a.path());
        }
        KubeletCall::EndFreeze => {
            ["cold", "changed", "late"].iter().for_each(|name| fs::write(nodes.file(name), "too late").unwrap());
            fs::remove_dir_all(nodes.file("new")).unwrap();
        }
        _ => {}
    };
    nodes.unpack(nodes.save_for(SavePurpose::Standby, &pods).unwrap()).unwrap();
    assert_eq!(listing(&nodes.b.unpacked()), *frozen.lock());
}

/// Files of one tick have equal times, so only their inodes tell them apart.
#[test]
fn directories_that_swap_their_names_swap_their_files() {
    let nodes = Nodes { hot_for: Duration::ZERO, ..Nodes::new() };
    let files = |name: &str| -> Vec<PathBuf> { (0..50).map(|at| nodes.file(&format!("{name}/{at}"))).collect() };
    ["x", "y"].iter().for_each(|name| fs::create_dir(nodes.file(name)).unwrap());
    for (x, y) in files("x").iter().zip(files("y")) {
        fs::write(x, "x").and_then(|()| fs::write(y, "y")).unwrap();
    }
    nodes.assert_copied();
    rustix::fs::renameat_with(CWD, nodes.file("x"), CWD, nodes.file("y"), RenameFlags::EXCHANGE).unwrap();
    nodes.assert_copied();
}

/// Makes one change of a small set of names. Many attempts fail, such as a write below a file.
fn change_at_random(nodes: &Nodes, rng: &mut StdRng) {
    let [path, other] = [(); 2].map(|()| nodes.file(["a", "b", "c", "a/a", "a/b", "b/a"][rng.random_range(0..6)]));
    let open = || File::options().write(true).create(true).truncate(false).open(&path);
    let _ = match rng.random_range(0..9) {
        0..=2 => open().and_then(|file| file.write_all_at(&noise(rng, 70_000), rng.random_range(0..1 << 20))),
        3 => open().and_then(|file| file.set_len(rng.random_range(0..1 << 20))),
        4 => open().and_then(|file| file.write_all_at(&[0; 200_000], 0)),
        5 => fs::hard_link(&other, &path),
        6 => fs::rename(&other, &path),
        7 => fs::create_dir(&path),
        _ => component_base::cleanup::remove_tree(&path),
    };
}

#[test]
fn an_unpacked_copy_follows_random_changes_and_interruptions() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let nodes = Nodes::new();
    for _ in 0..8 {
        (0..6).for_each(|_| change_at_random(&nodes, &mut rng));
        let time = nodes.save();
        nodes.files.packs_left.store(rng.random_range(1..6), Ordering::Relaxed);
        // It may or may not get to its end.
        let _ = nodes.unpack(time);
        nodes.files.packs_left.store(usize::MAX, Ordering::Relaxed);
        (0..3).for_each(|_| change_at_random(&nodes, &mut rng));
        nodes.assert_copied();
    }
}

#[test]
fn a_failure_names_its_cause_and_leaves_no_snapshot() {
    let nodes = Nodes::new();
    fs::write(nodes.file("data"), "data").unwrap();
    nodes.files.packs_left.store(0, Ordering::Relaxed);
    assert_eq!(nodes.save_for(SavePurpose::Standby, &drop).unwrap_err().to_string(), NO_SPACE);
    nodes.files.packs_left.store(usize::MAX, Ordering::Relaxed);
    let lose_the_stage = |call| {
        if matches!(call, KubeletCall::EndFreeze) {
            fs::remove_dir_all(nodes.a.all_copies()).unwrap();
        }
    };
    let unreadable = nodes.save_for(SavePurpose::Standby, &lose_the_stage).unwrap_err();
    assert!(matches!(unreadable, Error::Io { action: "read from", .. }), "{unreadable}");
    fs::remove_dir_all(nodes.a.path()).unwrap();
    symlink("/etc", nodes.a.path()).unwrap();
    assert!(matches!(nodes.save_for(SavePurpose::Standby, &drop), Err(Error::NoDirectory(_))));
    assert!(nodes.repository().copies().unwrap().readable.is_empty());
    let wrong = VolumeRepository::open(nodes.files.clone(), "v", &Password("other".into()));
    assert!(matches!(wrong, Err(Error::WrongPassword(_))));
}

#[test]
fn old_copies_go_and_damage_is_found() {
    let nodes = Nodes::new();
    let save = |text: &str| fs::write(nodes.file("data"), text).map(|()| nodes.save()).unwrap();
    let times = ["1", "2", "3"].map(save);
    let kept = || nodes.repository().copies().unwrap().readable.iter().map(|copy| copy.backup.time).collect::<Vec<_>>();
    let policy = BackupPolicy { retention: Retention::Newest(2), ..BackupPolicy::default() };
    nodes.repository().expire(&policy, times[0]).unwrap();
    assert_eq!(kept(), [times[0], times[2]], "a backup stays although the clock was set back");
    nodes.repository().keep_only(&times[2..]).unwrap();
    assert_eq!(kept(), times[2..]);
    nodes.repository().verify(times[2], drop).unwrap();
    fs::remove_dir_all(nodes.files.directory.join("data")).unwrap();
    assert!(nodes.repository().verify(times[2], drop).is_err());
}

#[test]
fn each_switch_can_be_repeated_and_deletes_nothing() {
    let nodes = Nodes::new();
    let read = |directory: PathBuf| fs::read_to_string(directory.join("data")).unwrap();
    fs::write(nodes.file("data"), "new").unwrap();
    fs::create_dir_all(nodes.b.path()).and_then(|()| fs::write(nodes.b.path().join("data"), "stale")).unwrap();
    let time = nodes.save();
    assert!(
        matches!(switch::activate(&nodes.b, "b", "1", time, None), Err(Error::NoCopy(_))),
        "nothing is unpacked yet"
    );
    nodes.unpack(time).unwrap();
    for _ in 0..2 {
        assert_eq!(read(switch::set_aside(&nodes.a, "a", "1").unwrap().unwrap()), "new");
        assert!(nodes.a.path().is_file() && !switch::has_data(&nodes.a).unwrap());
        assert!(switch::activate(&nodes.b, "b", "1", time, None).unwrap());
        assert_eq!([read(nodes.b.path()), read(nodes.b.set_aside("1"))], ["new", "stale"]);
    }
    for _ in 0..2 {
        switch::put_back(&nodes.a, "a", "1").unwrap();
        assert_eq!(read(nodes.a.path()), "new");
    }
    switch::set_aside(&nodes.a, "a", "2").unwrap();
    switch::remove_set_aside(&nodes.a, "2").unwrap();
    assert!(!nodes.a.path().exists() && !nodes.a.set_aside("2").exists());
}

#![allow(clippy::unwrap_used)] // A failed expectation is what a test is for.

use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

use bytes::Bytes;
use mvcc::{HistoryLimits, Operation, Store, Transaction};

use super::*;
use crate::archive::SnapshotContents;
use crate::archive::SnapshotHeader;
use crate::directory;

const NOW: u64 = 1_795_000_000;
const LEASES: &str = "/registry/coordination.k8s.io/leases";

/// Data directories on one disk, and the snapshot of a cluster.
struct Site {
    root: tempfile::TempDir,
    snapshot: PathBuf,
}

impl Site {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let authority = root.path().join("authority");
        let pki = pki::Pki::load_or_create(&authority, &pki::PkiOptions::default()).unwrap();
        let mut files = pki.shared_files();
        files.push((TOKEN.to_owned(), "K10…::server:secret\n".to_owned()));
        let keys = [
            "/registry/core/nodes/n".to_owned(),
            format!("{LEASES}/kube-system/apiserver-old"),
            format!("{LEASES}/kube-system/kube-scheduler"),
            format!("{LEASES}/kube-system/kube-controller-manager"),
            format!("{LEASES}/kube-system/coracle-acme"),
            format!("{LEASES}/kube-system/somebody-else"),
            format!("{LEASES}/default/kube-scheduler"),
        ];
        let store = Store::new(HistoryLimits::default());
        for key in keys {
            let put = Operation::Put { key: key.into(), body: Bytes::new(), stamp_at: 0, attributes: Bytes::new() };
            store.apply(&Transaction { preconditions: Vec::new(), operations: vec![put] }, Instant::now());
        }
        let settings = BTreeMap::from([("--cluster-domain".to_owned(), "a.b".to_owned())]);
        let header = SnapshotHeader {
            node: "n".into(),
            created: 5,
            cluster: Some(7),
            earlier: vec![6],
            settings,
            ..SnapshotHeader::default()
        };
        let contents = SnapshotContents { header, files, state: store.snapshot() };
        let saved =
            directory::save(&root.path().join("snapshots"), "x", &contents, &crate::SaveHandle::default()).unwrap();
        let snapshot = root.path().join("snapshots").join(saved.name);
        Self { root, snapshot }
    }

    fn data(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn restore(&self, name: &str, now: u64) -> Result<RestoreOutcome, Error> {
        restore((&self.snapshot, open(&self.snapshot)?), None, &self.data(name), now, &mut drop)
    }
}

async fn started(data_dir: &Path) -> raft::Node {
    raft::Node::open(raft::Config::new(data_dir.join("server/db"))).await.unwrap()
}

fn keys(state: &mvcc::Snapshot) -> Vec<String> {
    state.range(b"", None).map(|record| String::from_utf8_lossy(record.key()).into_owned()).collect()
}

#[tokio::test]
async fn a_snapshot_can_be_restored_twice() {
    let site = Site::new();
    let data = site.data("data");
    let first = site.restore("data", NOW).unwrap();
    assert_eq!((first.aside.clone(), first.revision), (None, NOW * 100_000));
    assert_eq!(first.owner.earlier, [7, 6]);
    let node = started(&data).await;
    let wanted = ["/default/kube-scheduler", "/kube-system/somebody-else"].map(|lease| format!("{LEASES}{lease}"));
    assert_eq!(keys(&node.store().snapshot())[1..3], wanted);
    assert_eq!(timeline::count_objects(&node.store().snapshot()), 3, "stale Leases are gone");
    let in_use = site.restore("data", NOW).unwrap_err().to_string();
    assert!(in_use.contains("in use by process"), "{in_use}");
    node.shutdown().await;
    assert_eq!(fs::read_to_string(data.join("server/token")).unwrap(), "K10…::server:secret\n");
    let settings = fs::read_to_string(data.join("server").join(SETTINGS)).unwrap();
    assert_eq!(settings, r#"{"--cluster-domain":"a.b"}"#);
    let keys_of = |directory: &Path| fs::read_to_string(directory.join("server-ca.key")).unwrap();
    assert_eq!(keys_of(&data.join("server/tls")), keys_of(&site.data("authority")));

    used(&data);
    let second = site.restore("data", NOW + 60).unwrap();
    assert!(second.revision > first.revision);
    assert_holds(second.aside.as_ref(), &first);
    assert_ne!(second.owner.cluster, first.owner.cluster);
    let node = started(&data).await;
    assert!(node.store().watch(b"/registry/", first.revision + 10).is_err(), "an older client must list again");
    node.shutdown().await;
}

/// Changes a directory as the first start of a server does.
fn used(data_dir: &Path) {
    fs::remove_file(data_dir.join("server").join(SETTINGS)).unwrap();
}

/// Checks that the replaced store has become a snapshot with the state that `made` gave it.
fn assert_holds(replaced: Option<&ReplacedStore>, made: &RestoreOutcome) -> Archive {
    let Some(ReplacedStore::Snapshot(path)) = replaced else { panic!("no snapshot: {replaced:?}") };
    let archive = open(path).unwrap();
    assert_eq!((archive.header.cluster, archive.state.digest()), (made.owner.cluster, made.digest));
    archive
}

fn names_in(directory: &Path) -> Vec<String> {
    let mut names = directory::names(directory).unwrap();
    names.sort();
    names
}

#[test]
fn every_replaced_store_is_a_snapshot_until_the_user_deletes_it() {
    let site = Site::new();
    let data = site.data("data");
    let first = site.restore("data", NOW).unwrap();
    let second = site.restore("data", NOW).unwrap();
    let third = reset(&data, NOW, &mut drop).unwrap();
    let last = set_aside(&data, NOW).unwrap();
    assert_eq!(names_in(&data), ["snapshots"]);

    let snapshots = data.join("snapshots");
    assert!(directory::prune(&snapshots, "replaced", "", 0).unwrap().is_empty());
    assert!(directory::list(&snapshots).unwrap().is_empty(), "none is the newest backup of the cluster");
    for (replaced, made) in [(second.aside.as_ref(), &first), (third.aside.as_ref(), &second), (Some(&last), &third)] {
        let files = assert_holds(replaced, made).files;
        assert_eq!(BTreeMap::from_iter(files), BTreeMap::from_iter(open(&site.snapshot).unwrap().files));
    }

    crate::keeper::delete(&data, &site.data("elsewhere"), &format!("replaced-{NOW}")).unwrap();
    assert_eq!(replaced::list(&data).unwrap().len(), 2);
}

type Damage<'a> = &'a dyn Fn(&Path);

#[test]
fn a_directory_stays_if_a_snapshot_would_lack_a_part_of_it() {
    let site = Site::new();
    let data = site.data("data");
    let damages: [(Damage<'_>, &str); 3] = [
        (&|server| remove_tree(&server.join("db")).unwrap(), "it has no store"),
        (&|server| fs::remove_file(server.join(TOKEN)).unwrap(), "keys of its cluster are missing"),
        (&|server| damage_store(&server.join("db")), "its store is damaged"),
    ];
    site.restore("data", NOW).unwrap();
    let mut kept = Vec::new();
    for (damage, reason) in damages {
        damage(&data.join("server"));
        let Some(ReplacedStore::Directory { path, why, .. }) = site.restore("data", NOW).unwrap().aside else {
            panic!("{reason}: the directory is gone")
        };
        assert!(why.contains(reason), "{why}");
        kept.push((tree(&path), path));
    }
    site.restore("data", NOW).unwrap();
    assert_eq!(replaced::save_all(&data).unwrap(), []);
    assert!(kept.iter().all(|(files, path)| !files.is_empty() && tree(path) == *files));
}

fn damage_store(db: &Path) {
    for (path, bytes) in tree(db).into_iter().filter(|(path, _)| !path.ends_with("FORMAT")) {
        fs::write(path, vec![0xa5; bytes.len()]).unwrap();
    }
}

#[test]
fn a_store_that_cannot_be_saved_yet_is_saved_later() {
    let site = Site::new();
    let data = site.data("data");
    let first = site.restore("data", NOW).unwrap();
    fs::write(data.join("snapshots"), "in the way").unwrap();
    assert!(matches!(set_aside(&data, NOW).unwrap(), ReplacedStore::Directory { snapshot: None, .. }));

    fs::remove_file(data.join("snapshots")).unwrap();
    assert_holds(replaced::save_all(&data).unwrap().first(), &first);
}

/// All files below a directory with their contents, except for the log's next segment, which is prepared in the
/// background.
fn tree(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().unwrap().is_dir() {
            files.extend(tree(&entry.path()));
        } else if entry.file_name() != "spare.log.new" {
            files.insert(entry.path(), fs::read(entry.path()).unwrap());
        }
    }
    files
}

#[tokio::test]
async fn a_damaged_snapshot_changes_nothing() {
    let site = Site::new();
    site.restore("data", NOW).unwrap();
    let good = fs::read(&site.snapshot).unwrap();
    let before = tree(&site.data("data"));
    let mut other_version = good.clone();
    other_version[16] = 9;
    let mut cases = vec![
        ("format 9", other_version),
        ("not a Coracle snapshot", b"PK\x03\x04 something else that is long enough".to_vec()),
        ("damaged", good[..good.len() - 1].to_vec()),
        ("damaged", good[..good.len() / 2].to_vec()),
    ];
    for at in (20..good.len()).step_by(97) {
        let mut flipped = good.clone();
        flipped[at] ^= 0x10;
        cases.push(("damaged", flipped));
    }
    for (why, bytes) in cases {
        fs::write(&site.snapshot, bytes).unwrap();
        let error = site.restore("data", NOW).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert_eq!(tree(&site.data("data")), before);
    }
}

#[tokio::test]
async fn a_reset_server_keeps_its_data() {
    let site = Site::new();
    let data = site.data("data");
    assert!(matches!(reset(&data, NOW, &mut drop), Err(Error::NoServer(_))));
    assert!(!data.exists(), "nothing is made");
    let first = site.restore("data", NOW).unwrap();
    let revived = reset(&data, NOW + 10, &mut drop).unwrap();
    assert_eq!(revived.objects, first.objects);
    assert!(revived.revision > first.revision);
    assert_eq!(revived.owner.earlier, [vec![first.owner.cluster.unwrap()], first.owner.earlier.clone()].concat());
    assert!(data.join("server").join(RESET_FLAG).exists());
    assert_holds(revived.aside.as_ref(), &first);
    let node = started(&data).await;
    assert_eq!(timeline::count_objects(&node.store().snapshot()), first.objects);
    node.shutdown().await;
}

/// After a crash between two steps, the old data is unchanged and the next attempt works like the first.
#[tokio::test]
async fn a_restore_interrupted_between_steps_changes_nothing() {
    let site = Site::new();
    let first = site.restore("data", NOW).unwrap();
    used(&site.data("data"));
    let before = tree(&site.data("data/server"));
    for last in 0..2 {
        let mut step = 0;
        let mut crash = |_| {
            assert!(step < last, "a crash that is part of the test");
            step += 1;
        };
        let archive = open(&site.snapshot).unwrap();
        let run = || restore((&site.snapshot, archive), None, &site.data("data"), NOW + 1, &mut crash);
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).unwrap_err();
        assert_eq!(tree(&site.data("data/server")), before);
        assert!(site.data("data/server.new").exists() && half_done(&site.data("data")).is_none());
    }
    let second = site.restore("data", NOW + 2).unwrap();
    assert!(second.revision > first.revision && !site.data("data/server.new").exists());
    assert_holds(second.aside.as_ref(), &first);
}

#[test]
fn a_reset_is_refused_while_others_run() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let there = PeerMember { name: "there".into(), address: listener.local_addr().unwrap().to_string() };
    let gone = |address: &str| PeerMember { name: "gone".into(), address: address.into() };
    refuse_others(&[gone(""), gone("127.0.0.1:1"), gone("no such host:2380")]).unwrap();
    let error = refuse_others(&[gone("127.0.0.1:1"), there.clone()]).unwrap_err().to_string();
    assert!(error.contains(&format!("there ({})", there.address)) && !error.contains("gone"), "{error}");
}

#[test]
fn the_directories_of_release_0_6_become_snapshots() {
    let site = Site::new();
    let data = site.data("data");
    let copy = |from: &str, to: &str| mounted::copy_tree(&site.data(from), &data.join(to)).unwrap();
    let first = site.restore("a", NOW).unwrap();
    copy("a/server/db", "kept-db-old-1");
    let second = reset(&site.data("a"), NOW, &mut drop).unwrap();
    copy("a/server/db", "kept-server-old-3/db-old-2");
    let third = reset(&site.data("a"), NOW, &mut drop).unwrap();
    copy("a/server", "kept-server-old-3");
    let fourth = site.restore("b", NOW).unwrap();
    copy("b/server", "server-old-4");
    copy("b/server", "server-old-5");
    fs::write(data.join("server-old-5/audit.yaml"), "mine").unwrap();

    let saved = replaced::save_all(&data).unwrap();
    for (at, made) in [first, second, third, fourth].iter().enumerate() {
        assert_eq!(assert_holds(saved.get(at), made).header.created, at as u64 + 1);
    }
    assert_eq!(names_in(&data), ["server-old-5.kept", "snapshots"]);
    assert_eq!(replaced::places(&data).unwrap().len(), 6);
}

#[test]
fn an_interrupted_restore_is_detected_and_repeated() {
    let site = Site::new();
    let data = site.data("data");
    fs::create_dir_all(data.join("server.new/tls")).unwrap();
    assert_eq!(half_done(&data), Some(data.join("server.new")));
    site.restore("data", NOW).unwrap();
    assert_eq!(half_done(&data), None);
    assert!(!data.join("server.new").exists());
}

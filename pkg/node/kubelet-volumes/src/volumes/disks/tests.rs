use serde_json::{Value, json};

use super::super::tools::recorded::Recorded;
use super::iscsi::IscsiDisk;
use super::*;

fn disk(lun: i32) -> Value {
    json!({"portals": ["192.0.2.1:3260"], "target": "iqn.x:a", "lun": lun, "interface": "default", "volume": "v"})
}

/// The leftovers of a pod's volume after a crash.
fn leave(disks: &DiskPlugin<IscsiDisk>, uid: &str, lun: i32) -> PathBuf {
    let directory = disks.directories.volume(uid, "iscsi", "v");
    std::fs::create_dir_all(&directory).expect("a directory");
    let record = disks.record(uid, "v");
    std::fs::create_dir_all(record.parent().expect("a directory")).expect("a directory");
    write_changed(&record, &disk(lun)).expect("written");
    directory
}

#[tokio::test]
async fn a_disk_goes_with_its_last_pod() {
    let root = tempfile::tempdir().expect("a directory");
    let tools = Arc::new(Recorded::new(&[]));
    let disks: DiskPlugin<IscsiDisk> = DiskPlugin::new(Directories::new(root.path()), tools.clone());
    let directories = [("u1", 1), ("u2", 1), ("u3", 2)].map(|(uid, lun)| (uid, leave(&disks, uid, lun)));
    let mut calls = Vec::new();
    for (uid, directory) in directories {
        let reconstructed = ReconstructedVolume { uid, name: "v".to_owned(), directory, is_device: false };
        for _ in 0..2 {
            disks.let_go(&reconstructed).await.expect("let go");
        }
        calls.push(tools.calls().len());
        assert!(!disks.record(uid, "v").exists());
    }
    // The target is logged out and its node record deleted when no pod uses any of its disks.
    assert_eq!(calls, [0, 0, 2]);
    assert!(names_below(&disks.directories.plugin("iscsi").join("pods")).is_empty());
}

fn names_below(directory: &Path) -> Vec<String> {
    scsi::names(directory)
}

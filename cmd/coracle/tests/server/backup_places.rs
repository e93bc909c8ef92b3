//! Places of backups that would not bring the cluster back: inside it, abandoned, emptied, or on a missing disk.

use std::fs;
use std::net::Ipv4Addr;

use backup::{SaveHandle, SnapshotContents};
use serde_json::json;

use crate::backup_setup::setup_line;
use crate::lab::{LabServer, write};
use crate::running::{CONFIG, until};

#[track_caller]
fn assert_says(said: &str, part: &str) {
    assert!(said.contains(part), "{part:?} is missing in: {said}");
}

#[tokio::test]
async fn a_bucket_on_the_server_is_named_and_fails_only_the_strict_status() {
    const INSIDE: &str = "the bucket is inside the cluster";
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    let server = LabServer::start().await;
    let said = server.run(&setup_line(&bucket, "one")).unwrap();
    assert!(said.contains(INSIDE) && !said.contains("nothing else"), "{said}");

    until("the backups work", async || server.run("status").is_ok()).await;
    assert_says(&server.run("status").unwrap(), INSIDE);
    assert!(server.run("status --strict").is_err());
    assert_says(&server.run("backup test recovery.key -d none").unwrap(), INSIDE);
}

#[tokio::test]
async fn an_old_copy_of_the_recovery_file_learns_of_a_move() {
    const TEST: &str = "backup test copy.key -d none";
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    let mut server = LabServer::start().await;
    server.run(&setup_line(&bucket, "old")).unwrap();
    let joined = fs::read_to_string(server.path("recovery.key")).unwrap().replace('\n', " ");
    write(&server.path("copy.key"), &format!("Production cluster\n{joined}"));
    server.run(TEST).unwrap();

    server.run(&setup_line(&bucket, "new")).unwrap();
    let moved = format!("moved to {}/backups/new", bucket.address);
    assert_says(&server.run(TEST).unwrap_err(), &moved);
    let snapshot =
        bucket.state().objects.keys().find(|key| key.starts_with("old/snapshot-")).unwrap().replace("old/", "");
    assert_says(&server.run(&format!("{TEST} {snapshot}")).unwrap(), &moved);
    server.run("backup test recovery.key -d none").unwrap();

    server.run(&setup_line(&bucket, "old")).unwrap();
    assert!(!server.run(TEST).unwrap().contains("moved"));

    server.run(&setup_line(&bucket, "new")).unwrap();
    server.stop();
    assert_says(&server.run("recover copy.key -d blank --dry-run").unwrap(), &moved);

    bucket.state().hide_all();
    for command in ["recover recovery.key --yes", "backup test recovery.key", "backup ls recovery.key"] {
        let error = server.run(&format!("{command} -d blank")).unwrap_err();
        assert!(error.contains("delete markers") && error.contains("--rewind"), "{error}");
    }
}

#[tokio::test]
async fn a_directory_opens_only_with_its_recovery_file() {
    let mut server = LabServer::start().await;
    let secret = json!({"metadata": {"name": "db"}, "stringData": {"password": "correct-horse"}});
    server.send("POST", "/api/v1/namespaces/default/secrets", secret).await;
    let refusal = server.run("backup setup ./usb --recovery-key usb/recovery.key").unwrap_err();
    assert_says(&refusal, "would lie with the backups");
    assert_says(&server.run("backup setup ./data").unwrap_err(), "without encryption");
    assert!(!server.path("usb").exists());

    assert_says(&server.run("backup setup ./usb").unwrap(), "is on the system disk");
    server.run("backup setup").unwrap();
    server.run("backup now").unwrap();
    assert_says(&server.run("backup ls usb -d data").unwrap(), "on-demand-");
    server.stop();
    server.run("backup test recovery.key -d blank").unwrap();

    fs::rename(server.path("usb"), server.path("moved")).unwrap();
    assert!(backup::directory::list(&server.path("moved")).unwrap().is_empty());
    assert_says(&server.run("backup test recovery.key -d blank").unwrap_err(), "is not mounted");
    let names =
        fs::read_dir(server.path("moved")).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut files =
        Vec::from_iter(names.filter(|name| name.starts_with("on-demand-")).map(|name| format!("moved/{name}")));
    // A pattern of the shell finds a snapshot and its description.
    files.sort();
    let export = format!("snapshot export {} -n default", files[..2].join(" "));
    for (command, result) in [
        ("backup test moved", "A restore would work"),
        ("backup ls moved", "on-demand-"),
        ("recover moved --dry-run", "etcd-s3-endpoint"),
        (&export, "password: Y29ycmVjdC1ob3JzZQ=="),
    ] {
        assert_says(&server.run(&format!("{command} -d blank")).unwrap_err(), "give their recovery file");
        assert_says(&server.run(&format!("{command} -d blank --recovery-key recovery.key")).unwrap(), result);
    }
}

#[tokio::test]
async fn the_plain_directory_of_an_earlier_setup_gets_backups_and_fails_the_status() {
    let mut server = LabServer::start().await;
    let directory = server.path("usb");
    let drop_ins = server.path(&format!("{CONFIG}.d"));
    fs::create_dir_all(&drop_ins).unwrap();
    write(&drop_ins.join("80-backups.yaml"), &format!("snapshot-dir: {}\n", directory.display()));
    server.restart("data").await;

    server.run("backup now").unwrap();
    assert!(!backup::directory::list(&directory).unwrap().is_empty());
    assert_says(&server.run("status").unwrap_err(), &format!("{} are not encrypted", directory.display()));
}

#[tokio::test]
async fn a_snapshot_dir_is_used_only_while_its_disk_is_there() {
    let mut server = LabServer::start().await;
    let [disk, away] = ["usb", "away"].map(|name| server.path(name));
    let directory = disk.join("coracle");
    let path = directory.display();
    write(&server.path(CONFIG), &format!("snapshot-dir: {path}\n"));
    server.restart("data").await;
    server.run("snapshot save").unwrap();
    assert_says(&server.run("status").unwrap(), "is on the system disk");

    fs::rename(&disk, &away).unwrap();
    server.restart("data").await;
    for command in ["status", "backup now", "backup ls -d data", "recover -n shop -d data"] {
        assert_says(&server.run(command).unwrap_err(), "is not mounted");
    }
    assert!(!disk.exists());
    fs::rename(&away, &disk).unwrap();
    server.run("status").unwrap();

    server.stop();
    write(&server.path(CONFIG), "");
    assert_says(&server.run(&format!("backup test {path} -d blank")).unwrap(), "A restore would work");
    assert_says(&server.run(&format!("backup ls {path} -d blank")).unwrap(), "on-demand-");
    assert_says(
        &server.run(&format!("recover {path} -d blank --dry-run")).unwrap(),
        "90-recovered.yaml gets snapshot-dir",
    );
}

#[tokio::test]
async fn backups_that_have_stopped_fail_the_test_unless_one_is_named() {
    let server = LabServer::start().await;
    server.run("settings set disable-snapshots=false").unwrap();
    let saved = server.run("snapshot save").unwrap();
    let archive = backup::restore::open(saved.split(' ').next().unwrap().as_ref()).unwrap();

    for (hours, is_overdue) in [(17, false), (19, true)] {
        let mut header = archive.header.clone();
        header.created -= hours * 3600;
        let contents = SnapshotContents { header, files: archive.files.clone(), state: archive.state.clone() };
        let old = backup::directory::save(&server.path(&hours.to_string()), "old", &contents, &SaveHandle::default())
            .unwrap();

        let outcome = server.run(&format!("backup test {hours} -d none"));
        assert_eq!(outcome.as_ref().is_err_and(|error| error.contains("overdue")), is_overdue, "{outcome:?}");
        assert_eq!(outcome.is_err(), is_overdue, "{outcome:?}");
        server.run(&format!("backup test {hours} {} -d none", old.name)).unwrap();
    }
}

//! `coracle backup setup`, and the file that it writes.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;

use crate::lab::{LabServer, write};
use crate::running::CONFIG;

pub fn setup_line(bucket: &bucket::Server, folder: &str) -> String {
    format!("backup setup {}/{folder} --access-key=test --secret-key=hush", bucket.url())
}

fn assert_refused(server: &LabServer, line: &str, why: &str) {
    let error = server.run(line).unwrap_err();
    assert!(error.contains(why) && error.contains("nothing was changed") && !error.contains("hush"), "{error}");
}

#[tokio::test]
async fn a_setup_can_be_repeated_and_its_file_is_enough() {
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    let mut server = LabServer::start().await;
    write(&server.path("keys"), &format!("{}=\n", "A".repeat(43)));
    write(&server.path(CONFIG), "secrets-encryption-key-file: keys\n");
    server.restart("encrypted").await;

    assert!(!server.run(&setup_line(&bucket, "one")).unwrap().contains("hush"));
    let file = server.path("recovery.key");
    let written = fs::read_to_string(&file).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);

    server.run(&setup_line(&bucket, "one")).unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), written);
    let said = server.run(&format!("{} --recovery-key=second.key", setup_line(&bucket, "one"))).unwrap();
    assert!(said.contains("already had a recovery key"), "{said}");

    let other_file = server.run("backup test keys --data-dir=encrypted").unwrap_err();
    assert!(other_file.contains("keys is no recovery file"), "{other_file}");

    let elsewhere = server.run("backup ls --data-dir=none").unwrap_err();
    assert!(elsewhere.contains("are in the bucket"), "{elsewhere}");

    server.stop();
    write(&server.path(CONFIG), "");
    fs::remove_file(server.path("keys")).unwrap();
    for file in ["recovery.key", "second.key"] {
        assert!(server.run(&format!("backup test {file} --data-dir=none")).unwrap().contains("A restore would work."));
    }
    assert!(server.run("backup ls recovery.key --data-dir=none").unwrap().contains("on-demand-"));
}

#[tokio::test]
async fn a_setup_leaves_other_files_and_clusters_alone() {
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    let (first, second) = tokio::join!(LabServer::start(), LabServer::start());
    first.run(&setup_line(&bucket, "one")).unwrap();

    let file = second.path("recovery.key");
    assert_refused(&second, "backup setup", "give the bucket's URL");
    assert_refused(&second, &setup_line(&bucket, "one"), "backups of another cluster");
    assert_refused(&second, &setup_line(&bucket, "two").replace(bucket::NAME, "typo"), "Create the bucket");
    bucket.state().is_down = true;
    assert_refused(&second, &setup_line(&bucket, "two"), "try again");
    bucket.state().is_down = false;
    assert!(!file.exists());

    let of_first = fs::read_to_string(first.path("recovery.key")).unwrap();
    for (text, why) in [("my notes", "exists"), (&of_first, "recovery file of the cluster in")] {
        write(&file, text);
        assert_refused(&second, &setup_line(&bucket, "two"), why);
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
    assert!(!second.run("settings list").unwrap().contains("etcd-s3"));
}

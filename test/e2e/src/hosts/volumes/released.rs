//! A cluster of version 0.4.0 goes on from its data directory, and returns from its bucket. `test/released/README.md`
//! describes both.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};

use super::backups::in_directory;
use super::recovery::Administrator;
use super::{lean_host, row_in, text};
use crate::hosts::scenarios::explained;
use crate::hosts::secrets::unpack_release;
use crate::hosts::together::step;
use crate::hosts::{GATEWAY, Host};

const SETTINGS: [[&str; 2]; 4] =
    [["etcd-s3-folder", "fixture"], ["log-archive", "true"], ["snapshot-retention", "9"], ["volume-backups", "true"]];

pub fn recovered() -> anyhow::Result<()> {
    explained(vec![lean_host("h1", 1)?, lean_host("blank", 2)?], |hosts| {
        let files = hosts[0].dir.clone();
        unpack_release(&hosts[0], "bucket-5c331791.tar.zst")?;

        step("a server starts on the data directory", || {
            hosts[0].launch("server")?;
            check(&hosts[0], &files)?;
            hosts[0].switch_off()
        })?;
        step("a blank machine recovers from the bucket", || {
            let key = files.join("recovery.key").display().to_string();
            let admin = Administrator { bucket: bucket::Server::start(GATEWAY.parse()?)?, key };
            admin.bucket.load(&files.join("bucket"), "")?;

            let blank = &hosts[1];
            blank.write("etc/config.yaml", &format!("{}node-name: h1\n", admin.blank_config("fixture")))?;
            admin.recover(blank, "--yes")?;
            check(blank, &files)?;
            blank.coracle("volume backup -n notes data --verify").map(drop)
        })
    })
}

/// The cluster has its last object and its settings, and its pod runs on the newest files.
fn check(server: &Host, files: &Path) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let seen = k.until_ok("-n notes exec deploy/app -- ls /data")?;
    ensure!(seen.split_whitespace().eq(["added", "db", "numbers"]), "the pod sees {seen:?}");
    k.run("-n notes get configmap only-in-log").context("the last write is lost")?;

    let row = row_in(server, "notes", "data")?;
    ensure!(row["state"] == "ready", "{row}");
    let sums = in_directory(&server.path(text(&row["path"])), "sha256sum added db numbers")?;
    ensure!(sums == fs::read_to_string(files.join("volume.sha256"))?, "the volume has other data: {sums}");

    let listed = server.coracle("settings list")?;
    for setting in SETTINGS {
        let is_listed = listed.lines().any(|line| line.split_whitespace().take(2).eq(setting));
        ensure!(is_listed, "the settings lack {setting:?}:\n{listed}");
    }
    Ok(())
}

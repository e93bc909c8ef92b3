//! An application with a volume, and the three rules for its data:
//!
//! 1. The newest data is never deleted unasked.
//! 2. No pod runs on older or blank data unless its claim says so.
//! 3. A green status means that a recovery returns the data.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{SPARE, Year};
use crate::hosts::Host;
use crate::hosts::volumes::{directory, row};
use crate::kubectl::eventually;

/// Each pod notes on its machine which version it finds.
const STARTS: &str = "/var/lib/coracle/witness/starts";
pub const MANIFEST: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: guarded}
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
parameters: {standbyInterval: 10s, restoreOnCreate: 'true'}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop}
spec: {accessModes: [ReadWriteOnce], storageClassName: guarded, resources: {requests: {storage: 10Mi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: witness, hostPath: {path: /var/lib/coracle/witness, type: DirectoryOrCreate}}
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        command:
        - sh
        - -c
        - |
          [ -e /data/version ] || { head -c 200000 /dev/urandom >/data/photo; echo 0 >/data/version; }
          cat /data/version >>/witness/starts; touch /started; exec sleep 86400
        volumeMounts: [{name: data, mountPath: /data}, {name: witness, mountPath: /witness}]
";

/// The volume has a number that rises with each write, and a photo that never changes.
#[derive(Default)]
pub struct ShopData {
    pub newest: u64,
    pub backed_up: u64,
    photo: Vec<u8>,
    proofs: u32,
}

impl ShopData {
    fn version_in(&self, directory: &Path) -> anyhow::Result<u64> {
        ensure!(fs::read(directory.join("photo"))? == self.photo, "{} has another photo", directory.display());
        Ok(fs::read_to_string(directory.join("version"))?.trim().parse()?)
    }
}

pub fn version_in_pod(server: &Host) -> anyhow::Result<u64> {
    let k = server.kubectl()?;
    k.until("-n shop get pod db-0 -o jsonpath={.status.phase}", |phase| phase == "Running")?;
    Ok(eventually(|| k.run("-n shop exec db-0 -- cat /started /data/version"))?.trim().parse()?)
}

pub fn write_in_pod(server: &Host, version: u64) -> anyhow::Result<()> {
    server
        .kubectl()?
        .run(&format!("-n shop exec db-0 -- sh -c 'echo {version} >/data/next; mv /data/next /data/version'"))
        .map(drop)
}

impl Year<'_> {
    pub(super) fn open_shop(&mut self) -> anyhow::Result<()> {
        self.hosts[0].kubectl()?.apply(MANIFEST)?;
        version_in_pod(&self.hosts[0])?;
        self.shop.photo = fs::read(self.shop_directory()?.join("photo"))?;
        self.back_up_shop()
    }

    pub(super) fn shop_row(&self) -> anyhow::Result<Value> {
        row(&self.hosts[0], "data")
    }

    pub(super) fn shop_directory(&self) -> anyhow::Result<PathBuf> {
        directory(self.hosts, "data")
    }

    pub(super) fn back_up_shop(&mut self) -> anyhow::Result<()> {
        self.coracle("volume backup -n shop data")?;
        self.shop.backed_up = self.shop.newest;
        Ok(())
    }

    pub(super) fn write_to_shop(&mut self) -> anyhow::Result<()> {
        self.shop.newest += 1;
        write_in_pod(&self.hosts[0], self.shop.newest)
    }

    /// Call it while `coracle status` is green. It leaves a write that no backup has.
    pub(super) fn check_shop(&mut self) -> anyhow::Result<()> {
        self.check_pods().context("rule 2: a pod ran on older or blank data, and its claim did not say so")?;

        let found = self.shop.version_in(&self.shop_directory()?);
        ensure!(
            found.as_ref().ok() == Some(&self.shop.newest),
            "rule 1: the volume has lost its newest data: {found:?}"
        );

        self.check_recovery().context("rule 3: the status is green, but a recovery does not return the data")?;

        self.back_up_shop()?;
        self.write_to_shop()
    }

    fn check_pods(&self) -> anyhow::Result<()> {
        let mut seen = vec![version_in_pod(&self.hosts[0])?.to_string()];
        for file in self.hosts[..SPARE].iter().map(|host| host.path(STARTS)).filter(|file| file.exists()) {
            seen.extend(fs::read_to_string(&file)?.lines().map(str::to_owned));
            fs::remove_file(file)?;
        }

        let newest = self.shop.newest.to_string();
        ensure!(seen.iter().all(|version| *version == newest), "pods saw {seen:?} instead of {newest}");
        Ok(())
    }

    fn check_recovery(&mut self) -> anyhow::Result<()> {
        self.shop.proofs += 1;
        let proof = format!("proof-{}", self.shop.proofs);
        self.coracle(&format!("volume restore -n shop data --as {proof}"))?;

        // The cluster may have made a later backup by itself.
        let expected = [self.shop.backed_up, self.shop.newest];
        let found = self.shop.version_in(&directory(self.hosts, &proof)?)?;
        ensure!(expected.contains(&found), "it has version {found}, and not one of {expected:?}");

        let k = self.hosts[0].kubectl()?;
        k.run(&format!("-n shop delete pvc {proof}"))?;
        k.until("get pv -o jsonpath={..claimRef.name}", |claims| !claims.contains(&proof)).map(drop)
    }
}

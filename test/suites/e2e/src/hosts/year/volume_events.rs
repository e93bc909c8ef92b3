//! The things that happen to the shop's volume.

use std::fs;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::shop::{MANIFEST, version_in_pod, write_in_pod};
use super::{SPARE, Year};
use crate::hosts::Host;
use crate::hosts::volumes::{text, time};
use crate::kubectl::eventually;

/// Production never reaches it.
const VERSION_OF_COPY: u64 = 1_000_000;

impl Year<'_> {
    pub(super) fn shop_node(&self) -> anyhow::Result<String> {
        Ok(text(&self.shop_row()?["node"]).to_owned())
    }

    pub(super) fn move_volume(&mut self) -> anyhow::Result<()> {
        let from = self.shop_node()?;
        let others = self.hosts[..SPARE].iter().map(|host| host.name.clone()).filter(|name| *name != from);
        let to = others.choose(&mut self.random).context("no other node")?;
        println!("    {from} to {to}");
        self.coracle(&format!("volume move -n shop data --to {to}")).map(drop)
    }

    pub(super) fn drain(&mut self) -> anyhow::Result<()> {
        self.outrun_standby_copy()?;
        let from = self.shop_node()?;
        let k = self.hosts[0].kubectl()?;
        k.run(&format!("drain {from} --pod-selector=app=db --timeout=120s"))?;
        k.until("-n shop get pod db-0 -o jsonpath={.spec.nodeName}", |node| !node.is_empty() && node != from)?;
        k.run(&format!("uncordon {from}")).map(drop)
    }

    /// Waits until the standby copy has all data, and then writes once more.
    pub(super) fn outrun_standby_copy(&mut self) -> anyhow::Result<()> {
        let now = Timestamp::now();
        eventually(|| {
            let row = self.shop_row()?;
            ensure!(time(&row["standby"]["time"])? > now, "the volume gets no standby copy: {row}");
            Ok(())
        })?;
        self.write_to_shop()
    }

    pub(super) fn lose_disk(&mut self) -> anyhow::Result<()> {
        self.outrun_standby_copy()?;
        let directory = self.shop_directory()?;
        let lost = directory.with_file_name("lost");
        fs::rename(directory, &lost).and_then(|()| fs::remove_dir_all(lost))?;
        ensure!(self.coracle("status").is_err(), "rule 3: the status is green without the volume's directory");
        self.promote("")
    }

    /// Only the last write may be lost, and the claim must say so.
    pub(super) fn promote(&mut self, flags: &str) -> anyhow::Result<()> {
        self.coracle(&format!("volume promote -n shop data{flags}"))?;
        let k = self.hosts[0].kubectl()?;
        k.run("-n shop wait --for=condition=WritesLost pvc/data").context("rule 2: the claim hides its promotion")?;

        let found = version_in_pod(&self.hosts[0])?;
        ensure!([found, found + 1].contains(&self.shop.newest), "rule 1: the standby copy has only version {found}");
        self.shop.newest = found;
        self.coracle("volume acknowledge -n shop data").map(drop)
    }

    pub(super) fn recreate_claim(&mut self) -> anyhow::Result<()> {
        self.back_up_shop()?;
        // Their volume is deleted on purpose.
        self.saved.clear();

        let k = self.hosts[0].kubectl()?;
        k.run("delete namespace shop")?;
        k.until("get pv -o name", |names| names.trim().is_empty())?;
        k.apply(MANIFEST)?;
        version_in_pod(&self.hosts[0])?;
        self.back_up_shop()
    }

    /// Damages the largest pack, which has the photo, and one other file. The next backup must heal both.
    pub(super) fn damage_volume_backup(&mut self) -> anyhow::Result<()> {
        let volume = text(&self.shop_row()?["volume"]).to_owned();
        for kind in ["data", ["index", "snapshots", "config"][self.random.random_range(0..3)]] {
            let mut state = self.bucket.state();
            let files = state.objects.iter().filter(|(key, _)| key.contains(&format!("{volume}/{kind}")));
            let (key, object) = files.max_by_key(|(_, object)| object.bytes.len()).context("no such file")?;
            let key = key.clone();
            let mut bytes = object.bytes.to_vec();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;

            if self.random.random() {
                println!("    {key} is deleted");
                state.objects.remove(&key);
            } else {
                println!("    a bit of {key} flips");
                state.objects.insert(key, bucket::Object::new(bytes));
            }
        }
        self.back_up_shop()
    }
}

/// On a copy of the cluster: restores the volume, changes it, backs it up into production's repository, and deletes it.
pub(super) fn use_shop_on_copy(spare: &Host) -> anyhow::Result<()> {
    let k = spare.kubectl()?;
    k.until_ok(&format!("wait --for=condition=Ready node/{} --timeout=10s", spare.name))?;
    k.run(&format!("delete nodes --field-selector=metadata.name!={}", spare.name))?;
    spare.coracle("volume restore -n shop data --replace --machine-is-off")?;

    version_in_pod(spare)?;
    write_in_pod(spare, VERSION_OF_COPY)?;
    spare.coracle("volume backup -n shop data")?;

    k.run("delete namespace shop")?;
    k.until("get pv -o name", |names| names.trim().is_empty()).map(drop)
}

//! Bad things that happen to the bucket.

use anyhow::{Context as _, ensure};
use rand::RngExt as _;

use super::machines::wait_until_ready;
use super::volume_events::use_shop_on_copy;
use super::{DIRECTORY, SPARE, Year};
use crate::hosts::offsite::wipe;
use crate::kubectl::eventually;

impl Year<'_> {
    /// The bucket is down while the cluster writes, saves a snapshot, and perhaps restarts the server that saved it.
    pub(super) fn lose_bucket(&mut self) -> anyhow::Result<()> {
        self.bucket.state().is_down = true;
        self.write()?;
        let server = self.any_server();
        let name = format!("meanwhile{}", self.ledger.revision);
        let saving = self.hosts[server].coracle(&format!("snapshot save --name {name}"));
        ensure!(saving.is_err(), "the upload to a bucket that is down succeeded: {saving:?}");
        self.wait_until_reported()?;
        if self.random.random() {
            println!("    {} restarts", self.hosts[server].name);
            self.hosts[server].kill()?;
            self.hosts[server].launch("server")?;
        }
        self.bucket.state().is_down = false;
        let is_uploaded = |key: &String| key.contains(&name) && key.ends_with(".json");
        eventually(|| {
            ensure!(self.bucket.state().objects.keys().any(is_uploaded), "the snapshot {name} is not uploaded");
            Ok(())
        })
    }

    /// Damages the newest snapshot, description or segment: a restore would use these.
    pub(super) fn damage(&mut self) -> anyhow::Result<()> {
        let (is_segment, ending) = [(true, ".age"), (false, ".age"), (false, ".json")][self.random.random_range(0..3)];
        // Without the administrator's choice of a line, the cluster rightly waits for a new one.
        let is_chosen = |key: &str| {
            key.starts_with(&format!("{DIRECTORY}/log/")) == is_segment
                && key.ends_with(ending)
                && !key.ends_with("/lines.json")
                && !key.contains("/volumes/")
        };
        let mut state = self.bucket.state();
        let chosen = state.objects.iter().filter(|(key, _)| is_chosen(key)).max_by_key(|(_, object)| object.modified);
        let (key, bytes) = chosen.map(|(key, object)| (key.clone(), object.bytes.clone())).context("no object")?;
        self.saved.retain(|(location, _)| !location.ends_with(key.trim_end_matches(ending)));
        match self.random.random_range(0..3) {
            0 => {
                println!("    {key} is deleted");
                state.objects.remove(&key);
            }
            1 if ending == ".json" => {
                println!("    {key} is unreadable");
                state.unreadable.insert(key);
            }
            _ => {
                println!("    {key} is cut short");
                state.objects.insert(key, bucket::Object::new(bytes.slice(..bytes.len() / 2)));
            }
        }
        Ok(())
    }

    /// Production must report the copy, and no restore may choose between them until the administrator has done so.
    pub(super) fn start_second_line(&mut self) -> anyhow::Result<()> {
        let production = self.wait_until_archived()?["line"].as_str().context("the drill names no line")?.to_owned();
        let spare = &mut self.hosts[SPARE];
        let restore = format!("snapshot restore --to=latest --recovery-key={}", self.key);
        crate::hosts::backup::out_of_reach(spare, || spare.coracle(&restore))?;
        spare.launch("server")?;
        wait_until_ready(spare)?;
        self.ledger.clone().change(&spare.kubectl()?, &mut self.random)?;
        use_shop_on_copy(spare)?;
        spare.coracle("snapshot save")?;
        spare.terminate()?;
        wipe(spare)?;
        self.write()?;
        self.wait_until_reported().context("production does not report the second line")?;
        // Until that write is archived, the bucket looks as after a real restore, with the copy as the only line.
        let refusal = eventually(|| self.export_latest().err().context("the export chose a line in silence"))?;
        let refusal = refusal.to_string();
        ensure!(refusal.contains(&production) && refusal.contains("--line"), "{refusal}");
        self.coracle(&format!("snapshot choose {production}")).map(drop)
    }

    fn wait_until_reported(&mut self) -> anyhow::Result<()> {
        eventually(|| {
            let status = self.coracle("status");
            ensure!(status.is_err(), "the status is green: {status:?}");
            Ok(())
        })
    }
}

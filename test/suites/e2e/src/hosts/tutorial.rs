//! Follows the tutorial: three servers run an application with data, lose its machine, and restore it from a bucket.
//!
//! The page's `sh` blocks run unchanged, except for the placeholders in capitals and the name of the image.

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::manual::notes::{self, FIRST_NOTE, volume};
use super::manual::{Manual, mount_own_directories};
use super::scenarios::explained;
use super::together::step;
use super::{GATEWAY, Host};
use crate::kubectl::eventually;

/// No terminal is there for the question.
const PURGE: (&str, &str) = ("coracle-uninstall", "coracle-uninstall --purge");
const TUTORIAL: &str = "docs/tutorial.md";
const BOTH_NOTES: &str = "Buy milk\nFix the server";

struct Reader {
    manual: Manual,
    bucket: bucket::Server,
}

pub fn followed() -> anyhow::Result<()> {
    let hosts = notes::machines(3)?;
    let reader = Reader { manual: Manual::read()?, bucket: bucket::Server::start(GATEWAY.parse()?)? };
    explained(hosts, |hosts| {
        step("start three servers", || reader.install(hosts))?;
        let home = step("run the application", || reader.deploy(hosts))?;
        let other = (home + 1) % hosts.len();
        step("predict the loss", || reader.predict(&hosts[0], &hosts[home].name))?;
        hosts[home].switch_off()?;
        step("start from the standby copy", || reader.promote(&hosts[other], &hosts[home].name))?;
        step("the machine returns", || reader.bring_back(hosts, home, other))?;
        step("back up", || reader.back_up(hosts))?;
        step("delete and restore the application", || reader.restore(&hosts[0]))?;
        step("uninstall", || hosts.iter().try_for_each(|host| reader.follow(host, "Clean up", 0, &[PURGE]).map(drop)))?;
        reader.manual.finish(&[TUTORIAL])
    })
}

impl Reader {
    fn follow(&self, host: &Host, heading: &str, number: usize, words: &[(&str, &str)]) -> anyhow::Result<String> {
        self.manual.follow(host, (TUTORIAL, heading, number), words)
    }

    /// Waits until the block's request gets these notes. The gateway learns of a new pod a moment after kubectl.
    fn until_served(&self, server: &Host, (heading, number): (&str, usize), notes: &str) -> anyhow::Result<()> {
        eventually(|| {
            let served = self.follow(server, heading, number, &[])?;
            ensure!(served == notes, "the application serves {served:?}");
            Ok(())
        })
    }

    fn install(&self, hosts: &mut [Host]) -> anyhow::Result<()> {
        notes::install(&self.manual, hosts)?;
        let status = self.follow(&hosts[0], "1. Start three servers", 3, &[])?;
        ensure!(status.contains("Any one server may be stopped."), "{status}");
        Ok(())
    }

    /// Returns the index of the host that has the volume.
    fn deploy(&self, hosts: &[Host]) -> anyhow::Result<usize> {
        const STEP: &str = "2. Run an application with data";
        let server = &hosts[0];
        self.follow(server, STEP, 0, &[])?;
        notes::deploy(&self.manual, server, "copied")?;
        let written = Timestamp::now();
        for host in hosts {
            self.until_served(host, (STEP, 3), FIRST_NOTE)?;
        }
        let row = eventually(|| {
            let row = volume(server)?;
            let copied: Timestamp = row["standby"]["time"].as_str().context("no copy yet")?.parse()?;
            ensure!(copied > written, "the copy is older than the note");
            Ok(row)
        })?;
        let home = hosts.iter().position(|host| row["node"] == host.name).context("no host has the volume")?;
        let listed = self.follow(server, STEP, 4, &[])?;
        ensure!(listed.contains(&hosts[home].name), "{listed}");
        Ok(home)
    }

    fn predict(&self, server: &Host, node: &str) -> anyhow::Result<()> {
        let place = (TUTORIAL, "3. Lose a machine", 0);
        let prediction = self.manual.follow_to_exit_code(3, server, place, &[("NODE", node)])?;
        ensure!(prediction.contains("stays down") && prediction.contains("coracle recover"), "{prediction}");
        Ok(())
    }

    fn promote(&self, server: &Host, lost: &str) -> anyhow::Result<()> {
        const STEP: &str = "3. Lose a machine";
        self.follow(server, STEP, 1, &[("NODE", lost)])?;
        let status = self.manual.follow_to_exit_code(1, server, (TUTORIAL, STEP, 2), &[])?;
        // If the lost server led the store, its successor has never heard it, and cannot say for how long it is silent.
        let is_lost = |line: &str| line.contains("silent for") || line.ends_with("does not answer");
        ensure!(status.lines().any(|line| line.starts_with(lost) && is_lost(line)), "{status}");
        self.follow(server, STEP, 3, &[])?;
        self.until_served(server, (STEP, 4), FIRST_NOTE)?;
        self.follow(server, STEP, 5, &[]).map(drop)
    }

    fn bring_back(&self, hosts: &mut [Host], home: usize, other: usize) -> anyhow::Result<()> {
        const STEP: &str = "4. Bring the machine back";
        hosts[home].boot()?;
        mount_own_directories(&hosts[home])?;
        hosts[home].run("systemctl start coracle")?;
        eventually(|| {
            let events = self.follow(&hosts[other], STEP, 0, &[])?;
            ensure!(events.contains("/_set-aside/"), "the Events are {events:?}");
            Ok(())
        })?;
        self.follow(&hosts[other], STEP, 1, &[])?;
        eventually(|| self.follow(&hosts[other], STEP, 2, &[]))?;
        self.until_served(&hosts[home], ("3. Lose a machine", 4), BOTH_NOTES)
    }

    fn back_up(&self, hosts: &[Host]) -> anyhow::Result<()> {
        const STEP: &str = "5. Back up";
        notes::set_up_backups(&self.manual, &hosts[0], (TUTORIAL, STEP, 0), &self.bucket)?;
        self.follow(&hosts[0], STEP, 1, &[])?;
        let drill = self.follow(&hosts[0], STEP, 2, &[])?;
        ensure!(drill.contains("A restore would work."), "{drill}");
        Ok(())
    }

    fn restore(&self, server: &Host) -> anyhow::Result<()> {
        const STEP: &str = "6. Restore";
        self.follow(server, STEP, 0, &[])?;
        let listed = self.follow(server, STEP, 1, &[])?;
        ensure!(listed.contains("coracle recover -n notes --recovery-key"), "the deletion is not listed: {listed}");
        self.follow(server, STEP, 2, &[])?;
        self.until_served(server, (STEP, 3), BOTH_NOTES)
    }
}

//! An application judges `coracle recover`. It is a Helm release on two nodes: PostgreSQL with three PVCs, and a client with
//! a small one, a migration and a generated password. It is Ready only if version, schema and password agree. The seed
//! chooses its upgrades, mistakes and losses.
//!
//! After each exit code 0, the application must work, and have exactly the writes that the plan has promised. Each mishap
//! also knows which writes are the right ones.

mod history;
mod neighbour;
mod plan;
mod promise;
mod shop;

use std::slice::from_ref;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use self::history::ShopState;
use self::neighbour::Neighbour;
use self::plan::{Episode, Fault, Mishap};
use self::shop::{DATABASE_CLAIMS, Shop};
use super::recover_output::RecoverOutput;
use super::recovery::Administrator;
use super::{directory, lean_host, lean_hosts, row, time};
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::step;
use crate::kubectl::eventually;

const BY_NAME: &str = "-n shop release/shop";

struct Judge<'a> {
    /// The server, and then the agent.
    hosts: &'a mut [Host],
    admin: Administrator,
    shop: Shop,
    neighbour: Neighbour,
    has_key: bool,
    /// The number of recoveries that have ended with exit code 0.
    judged: usize,
}

/// The backup with which an episode begins.
struct FirstBackup {
    ended: Timestamp,
    state: ShopState,
}

pub fn recoveries() -> anyhow::Result<()> {
    let episodes = plan::episodes(testkit::seed(rand::random::<u32>().into()));
    explained(lean_hosts(1, 1)?, |hosts| {
        let admin = Administrator::start_cluster(hosts)?;
        let mut shop = Shop::new(&hosts[0])?;
        step("the application is installed", || shop.install())?;
        let neighbour = Neighbour::start(hosts)?;

        let mut judge = Judge { hosts, admin, shop, neighbour, has_key: false, judged: 0 };
        for (number, episode) in (1..).zip(&episodes) {
            println!("{number}. {episode:?}");
            step(&format!("{number}. {:?}", episode.mishap), || judge.play(episode))?;
        }
        testkit::summarize(&format!("the application had the promised writes after {} recoveries", judge.judged));
        Ok(())
    })
}

impl Judge<'_> {
    fn server(&self) -> &Host {
        &self.hosts[0]
    }

    fn play(&mut self, episode: &Episode) -> anyhow::Result<()> {
        self.has_key = episode.has_key;
        let backup = self.prepare(episode)?;
        match episode.mishap {
            Mishap::BadUpgrade { fault, is_backed_up } => self.undo_upgrade(&backup, fault, is_backed_up),
            Mishap::HarmlessUpgrade => self.undo_harmless_upgrade(),
            Mishap::LostDisk { has_standby: true } => self.lose_disk_with_standby(),
            Mishap::LostDisk { has_standby: false } => self.lose_disk(episode, &backup),
            Mishap::DeletedOrders => self.restore_one_claim(&backup),
            Mishap::DeletedClaim => self.delete_claim(),
            Mishap::Reinstallation => self.reinstall(),
            Mishap::Uninstallation => self.uninstall(),
            Mishap::Copy => self.copy(&backup),
            Mishap::LostMachines => self.lose_machines(&backup),
        }?;
        self.shop.check_helm()?;
        self.neighbour.check(self.hosts)
    }

    fn prepare(&mut self, episode: &Episode) -> anyhow::Result<FirstBackup> {
        self.shop.order()?;
        if matches!(episode.mishap, Mishap::BadUpgrade { .. }) {
            // A wrong choice would take this older backup for the slow PVC.
            self.server().coracle("backup now -n shop")?;
            self.shop.order()?;
            self.shop.grow_tables()?;
        }
        self.server().coracle("backup now -n shop")?;
        let backup = FirstBackup { ended: Timestamp::now(), state: self.shop.history.last() };

        self.shop.order()?;
        if let Some(upgrade) = episode.good_upgrade {
            self.shop.upgrade(upgrade)?;
            self.shop.order()?;
        }
        Ok(backup)
    }

    fn run(&self, words: &str) -> anyhow::Result<RecoverOutput> {
        let key = if self.has_key { format!(" --recovery-key {}", self.admin.key) } else { String::new() };
        RecoverOutput::attempt(self.server(), &format!("coracle recover {words}{key}"))
    }

    /// Runs `coracle recover`, which may fail. If it does not, the application must be in one of the `right` states.
    fn attempt(&mut self, words: &str, right: &[ShopState]) -> anyhow::Result<RecoverOutput> {
        let began = Timestamp::now();
        let output = self.run(format!("{words} --yes").trim_start())?;
        if output.has_succeeded {
            self.judge(began, &output, right)?;
        }
        Ok(output)
    }

    fn recover(&mut self, words: &str, right: &[ShopState]) -> anyhow::Result<RecoverOutput> {
        let output = self.attempt(words, right)?;
        ensure!(
            output.has_succeeded,
            "`recover {words}` has failed: {}",
            output.text.lines().last().unwrap_or_default()
        );
        Ok(output)
    }

    fn judge(&mut self, began: Timestamp, output: &RecoverOutput, right: &[ShopState]) -> anyhow::Result<()> {
        let state = self.judge_in("shop", output, right)?;
        self.shop.history.record(began, state);
        Ok(())
    }

    fn judge_in(&mut self, namespace: &str, output: &RecoverOutput, right: &[ShopState]) -> anyhow::Result<ShopState> {
        let state = self.shop.state_in(namespace).context("after exit code 0")?;
        promise::check(&output.text, namespace, &self.shop.history, &state)?;
        let is_right =
            right.iter().any(|it| it.database == state.database) && right.iter().any(|it| it.uploads == state.uploads);
        ensure!(is_right, "the application has {state:?} instead of {right:?}");
        self.judged += 1;
        Ok(state)
    }

    /// The flag that chooses the row of this backup in the application's list.
    fn version_of(&self, backup: &FirstBackup) -> anyhow::Result<String> {
        let rows = self.run(&format!("{BY_NAME} --dry-run"))?.rows()?;
        // The backups that an upgrade or a restore has caused have a note.
        let row = rows
            .iter()
            .rfind(|row| row.time <= backup.ended && row.note.is_empty())
            .context("the list hides the backup")?;
        Ok(format!("--version {}", row.id))
    }

    fn undo_upgrade(&mut self, backup: &FirstBackup, fault: Fault, is_backed_up: bool) -> anyhow::Result<()> {
        self.shop.upgrade_badly(fault)?;
        if is_backed_up {
            self.server().coracle("backup now -n shop")?;
        }
        self.recover(&format!("{BY_NAME} {}", self.version_of(backup)?), from_ref(&backup.state)).map(drop)
    }

    /// Nothing is missing, so a script gets the list and an error.
    fn undo_harmless_upgrade(&mut self) -> anyhow::Result<()> {
        let before = self.shop.banner()?;
        self.shop.change_banner()?;
        self.shop.order()?;
        let newest = self.shop.history.last();
        let output = self.attempt(BY_NAME, from_ref(&newest))?;
        ensure!(!output.has_succeeded, "the command has chosen for the script");
        output.line_with("helm rollback")?;

        self.shop.roll_back()?;
        ensure!(self.shop.state_in("shop")? == newest && self.shop.banner()? == before, "the rollback has not helped");
        Ok(())
    }

    /// The rename comes first, so that no copy sees half of the files.
    fn remove_database(&self) -> anyhow::Result<()> {
        let directories = DATABASE_CLAIMS.iter().map(|claim| directory(self.hosts, claim));
        let mut lost = Vec::new();
        for directory in directories.collect::<anyhow::Result<Vec<_>>>()? {
            let outside = directory.parent().context("no parent")?.with_file_name(format!("lost-{}", lost.len()));
            std::fs::rename(&directory, &outside)?;
            lost.push(outside);
        }
        // A pod may still create files there.
        lost.iter().try_for_each(|directory| eventually(|| Ok(std::fs::remove_dir_all(directory)?)))
    }

    fn lose_disk_with_standby(&mut self) -> anyhow::Result<()> {
        let claims = DATABASE_CLAIMS.join(" ");
        self.server().coracle(&format!("volume standby -n shop {claims} --interval 10s"))?;
        let banner = self.shop.change_banner()?;
        self.shop.order()?;
        let ordered = Timestamp::now();
        eventually(|| {
            for claim in DATABASE_CLAIMS {
                ensure!(time(&row(self.server(), claim)?["standby"]["time"])? > ordered, "{claim} has an older copy");
            }
            Ok(())
        })?;

        self.remove_database()?;
        self.recover(BY_NAME, &[self.shop.history.last()])?;
        ensure!(self.shop.banner()? == banner, "the harmless upgrade was undone");
        self.server().coracle(&format!("volume standby -n shop {claims} --off")).map(drop)
    }

    /// The uploads are on the other node, and keep their later files. An upgrade may have caused a later backup.
    fn lose_disk(&mut self, episode: &Episode, backup: &FirstBackup) -> anyhow::Result<()> {
        self.shop.change_banner()?;
        self.remove_database()?;
        let uploads = self.shop.history.last().uploads;
        let mut right = self.shop.history.since(backup.ended);
        right.iter_mut().for_each(|state| state.uploads.clone_from(&uploads));
        if !self.attempt(BY_NAME, &right)?.has_succeeded {
            ensure!(episode.good_upgrade.is_some(), "the recovery has failed, although the objects fit the backup");
            self.recover(&format!("{BY_NAME} {}", self.version_of(backup)?), from_ref(&backup.state))?;
        }
        Ok(())
    }

    fn restore_one_claim(&mut self, backup: &FirstBackup) -> anyhow::Result<()> {
        self.shop.delete_orders()?;
        let right = ShopState { database: backup.state.database.clone(), ..self.shop.history.last() };
        self.recover(&format!("-n shop pvc/data-db-0 {}", self.version_of(backup)?), &[right]).map(drop)
    }

    /// A deleted PVC gets a last backup, so nothing is lost.
    fn delete_claim(&mut self) -> anyhow::Result<()> {
        let k = &self.shop.k;
        let volume = "-n shop get pvc wal-db-0 -o jsonpath={.spec.volumeName}";
        let old = k.run(volume)?;
        k.run("-n shop delete pvc wal-db-0 --wait=false")?;
        k.run("-n shop delete pod db-0")?;
        k.until(volume, |new| !new.is_empty() && new != old)?;
        k.until("get pv -o name", |all| !all.contains(&old))?;
        self.back_up_empty_claims();
        self.recover("", &[self.shop.history.last()]).map(drop)
    }

    /// A backup of PVCs that began empty must change no plan. The command may also refuse it.
    fn back_up_empty_claims(&self) {
        println!("{:?}", self.server().coracle("backup now -n shop"));
    }

    fn reinstall(&mut self) -> anyhow::Result<()> {
        let earlier = self.shop.history.last();
        self.shop.k.run("delete namespace shop")?;
        self.shop.k.until("get pv -o jsonpath={..claimRef.namespace}", |all| !all.contains("shop"))?;
        self.shop.install()?;
        self.shop.order()?;
        self.back_up_empty_claims();
        ensure!(self.server().coracle("status --strict").is_err(), "the status overlooks the earlier data");

        // The new PVCs have data by now, so only the user may replace it.
        self.attempt("", &[self.shop.history.last()])?.line_with(&format!("coracle recover {BY_NAME}"))?;
        self.recover(BY_NAME, &[earlier]).map(drop)
    }

    fn uninstall(&mut self) -> anyhow::Result<()> {
        self.shop.uninstall()?;
        self.recover(BY_NAME, &[self.shop.history.last()]).map(drop)
    }

    fn copy(&mut self, backup: &FirstBackup) -> anyhow::Result<()> {
        let output = self.run(&format!("{BY_NAME} {} --into trial --yes", self.version_of(backup)?))?;
        ensure!(output.has_succeeded, "the copy has failed");
        self.judge_in("trial", &output, from_ref(&backup.state)).context("the copy")?;

        self.shop.order_in("trial")?;
        ensure!(
            self.shop.state_in("shop")? == self.shop.history.last(),
            "a write to the copy has changed the original"
        );
        self.shop.k.run("delete namespace trial --wait=false").map(drop)
    }

    fn lose_machines(&mut self, backup: &FirstBackup) -> anyhow::Result<()> {
        self.server().coracle("backup now -n neighbour")?;
        self.admin.archived_moment(self.server())?;
        self.hosts.iter_mut().try_for_each(Host::switch_off)?;

        self.hosts[0] = lean_host("blank", 3)?;
        self.server().write("etc/config.yaml", &format!("{}node-name: server-1\n", self.admin.blank_config("one")))?;
        let began = Timestamp::now();
        let output =
            RecoverOutput::run(self.server(), &format!("coracle recover {} --machine-is-off --yes", self.admin.key))?;
        self.shop.connect_to(&self.hosts[0])?;
        self.neighbour = Neighbour::find(self.hosts)?;
        self.judge(began, &output, &self.shop.history.since(backup.ended))
    }
}

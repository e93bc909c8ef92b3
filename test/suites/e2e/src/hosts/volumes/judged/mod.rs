//! An application judges `coracle recover`. It is a Helm release with PostgreSQL, a migration and a generated password,
//! and is Ready only if version, schema and password agree. The seed chooses its upgrades, mistakes and losses.
//!
//! After each recovery, the application must work, with the orders of the backup that was restored. Only where the user
//! asks for a state that never worked, or the objects and the data that are left do not fit, may the output
//! name it instead.

mod history;
mod neighbour;
mod plan;
mod shop;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use self::history::ShopState;
use self::neighbour::Neighbour;
use self::plan::{BadUpgrade, Episode, Event};
use self::shop::Shop;
use super::recover_output::RecoverOutput;
use super::recovery::Administrator;
use super::{lean_host, lean_hosts, lose_directory};
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::step;

const UNDO: &str = "coracle recover -n shop release/shop";
const CLAIM: &str = "shop/data-db-0";

struct Judge<'a> {
    /// The only server.
    hosts: &'a mut [Host],
    admin: Administrator,
    shop: Shop,
    neighbour: Neighbour,
    /// The number of recoveries after which the application worked.
    working: usize,
    /// The number of those whose output named it instead.
    named: usize,
}

/// The backup with which an episode begins.
struct FirstBackup {
    /// The second in which it began.
    began: Timestamp,
    /// The states from then until the episode's event.
    states: Vec<ShopState>,
}

pub fn recoveries() -> anyhow::Result<()> {
    let episodes = plan::episodes(testkit::seed(rand::random::<u32>().into()));
    explained(lean_hosts(1, 0)?, |hosts| {
        let admin = Administrator::start_cluster(hosts)?;
        let mut shop = Shop::new(&hosts[0])?;
        step("the application is installed", || shop.install(false))?;
        let neighbour = Neighbour::start(hosts)?;

        let mut judge = Judge { hosts, admin, shop, neighbour, working: 0, named: 0 };
        for (number, episode) in (1..).zip(&episodes) {
            println!("{number}. {episode:?}");
            step(&format!("{number}. {:?}", episode.event), || judge.play(number, episode))?;
        }

        let Judge { working, named, .. } = judge;
        ensure!(working >= episodes.len(), "the application worked after only {working} recoveries");
        testkit::summarize(&format!("the application worked after {working} recoveries, and was named by {named}"));
        Ok(())
    })
}

impl Judge<'_> {
    fn server(&self) -> &Host {
        &self.hosts[0]
    }

    fn play(&mut self, number: u8, episode: &Episode) -> anyhow::Result<()> {
        let backup = self.prepare(episode)?;
        match episode.event {
            Event::BadUpgrade(upgrade) => self.undo_upgrade(episode, &backup, upgrade),
            Event::Uninstallation { deletes_claim } => self.undo_uninstallation(episode, &backup, deletes_claim),
            Event::Reinstallation { deletes_claim } => self.undo_reinstallation(episode, &backup, deletes_claim),
            Event::AnyRow { number } => self.take_any_row(episode, number),
            Event::Copy => self.copy(episode, &backup, &format!("trial-{number}")),
            Event::LostDirectory => self.lose_directory(episode, &backup),
            Event::LostMachines => self.lose_machines(episode, &backup, 1 + number),
        }?;
        self.shop.check_helm()?;
        self.neighbour.check(self.server())
    }

    fn prepare(&mut self, episode: &Episode) -> anyhow::Result<FirstBackup> {
        self.shop.order()?;
        let began = Timestamp::from_second(Timestamp::now().as_second())?;
        self.server().coracle("backup now -n shop")?;

        let mut states = vec![self.shop.history.last()?];
        self.shop.order()?;
        states.push(self.shop.history.last()?);
        if let Some(upgrade) = episode.good_upgrade {
            self.shop.upgrade(upgrade)?;
            states.push(self.shop.history.last()?);
            self.shop.order()?;
            states.push(self.shop.history.last()?);
        }
        Ok(FirstBackup { began, states })
    }

    fn with_key(&self, episode: &Episode, command: &str) -> String {
        if episode.has_key { format!("{command} --recovery-key {}", self.admin.key) } else { command.to_owned() }
    }

    /// The command that takes the row of this backup.
    fn command_for_row(&self, episode: &Episode, backup: &FirstBackup) -> anyhow::Result<String> {
        let undo = self.with_key(episode, UNDO);
        let rows = RecoverOutput::attempt(self.server(), &format!("{undo} --dry-run"))?.rows()?;
        // The backups that nobody has asked for have a note.
        let row = rows.iter().find(|row| row.time >= backup.began && row.note.is_empty());
        let row = row.context("the table hides the backup")?;
        Ok(format!("{undo} --version {} --yes", row.id))
    }

    /// Runs a recovery after which the application must work, in one of these states, and as its restored backup has it.
    fn recover(&mut self, command: &str, states: &[ShopState]) -> anyhow::Result<RecoverOutput> {
        let began = Timestamp::now();
        let output = RecoverOutput::run(self.server(), command)?;
        self.expect_working(began, &output, states)?;
        Ok(output)
    }

    fn expect_working(&mut self, began: Timestamp, output: &RecoverOutput, states: &[ShopState]) -> anyhow::Result<()> {
        let of_backup = output.restored_backup(CLAIM).map(|time| (time, self.shop.history.during(time)));
        self.shop.expect(began, states)?;
        if let Some((time, states)) = of_backup {
            let state = self.shop.history.last()?;
            ensure!(states.contains(&state), "the application has {state:?}, but at {time} it had one of {states:?}");
        }
        self.working += 1;
        Ok(())
    }

    /// Judges a recovery that may have ended in any state. Returns whether the application works.
    fn expect_working_or_named(&mut self, began: Timestamp, output: &RecoverOutput) -> anyhow::Result<bool> {
        if output.names_stopped_workload("shop") || output.command_for_fitting_objects("shop")?.is_some() {
            self.shop.history.record_breakage();
            self.named += 1;
            return Ok(false);
        }

        let states = match output.restored_backup(CLAIM) {
            Some(time) => self.shop.history.during(time),
            None => vec![self.shop.history.last()?],
        };
        self.expect_working(began, output, &states).context("the output has not named the application")?;
        Ok(true)
    }

    fn undo_upgrade(&mut self, episode: &Episode, backup: &FirstBackup, upgrade: BadUpgrade) -> anyhow::Result<()> {
        self.shop.upgrade_badly(upgrade.fault)?;
        if upgrade.is_backed_up {
            self.server().coracle("backup now -n shop --expire")?;
        }
        if upgrade.is_rolled_back {
            self.shop.roll_back()?;
        }
        let spoilt = self.shop.history.is_working().then(|| self.shop.history.last()).transpose()?;

        let undo = if episode.chooses_row {
            self.recover(&self.command_for_row(episode, backup)?, &backup.states[..1])?
        } else {
            self.recover(&self.with_key(episode, &format!("{UNDO} --yes")), &backup.states)?
        };
        if !upgrade.is_undo_taken_back {
            return Ok(());
        }

        let take_back = undo.take_back_command()?;
        if let Some(state) = spoilt {
            self.recover(&take_back, &[state])?;
        } else {
            let began = Timestamp::now();
            let output = RecoverOutput::run(self.server(), &take_back)?;
            ensure!(!self.expect_working_or_named(began, &output)?, "the undo was not taken back");
        }
        self.recover(&self.command_for_row(episode, backup)?, &backup.states[..1]).map(drop)
    }

    fn undo_uninstallation(
        &mut self,
        episode: &Episode,
        backup: &FirstBackup,
        deletes_claim: bool,
    ) -> anyhow::Result<()> {
        let (undo, newest) = (self.with_key(episode, &format!("{UNDO} --yes")), self.shop.history.last()?);
        self.shop.uninstall(deletes_claim)?;
        if episode.has_key || episode.good_upgrade.is_none() {
            return self.recover(&undo, &[newest]).map(drop);
        }

        // Without the key, only a backup has the objects of an upgrade, and this one may be too young for that.
        let began = Timestamp::now();
        let output = RecoverOutput::run(self.server(), &undo)?;
        if !self.expect_working_or_named(began, &output)? {
            self.recover(&self.command_for_row(episode, backup)?, &backup.states[..1])?;
        }
        Ok(())
    }

    fn undo_reinstallation(
        &mut self,
        episode: &Episode,
        backup: &FirstBackup,
        deletes_claim: bool,
    ) -> anyhow::Result<()> {
        self.shop.uninstall(deletes_claim)?;
        if deletes_claim {
            // The volume goes after its last backup, which must not seem to have the data of the next installation.
            self.shop.k.until("get pv -o jsonpath={..claimRef.namespace}", |all| !all.contains("shop"))?;
        }
        self.shop.install(!deletes_claim)?;
        if !episode.chooses_row {
            let began = Timestamp::now();
            let output = RecoverOutput::attempt(self.server(), &self.with_key(episode, &format!("{UNDO} --yes")))?;
            if output.has_succeeded {
                self.expect_working_or_named(began, &output)?;
            }
        }
        self.recover(&self.command_for_row(episode, backup)?, &backup.states[..1]).map(drop)
    }

    fn take_any_row(&mut self, episode: &Episode, number: usize) -> anyhow::Result<()> {
        let (undo, before) = (self.with_key(episode, UNDO), self.shop.history.last()?);
        let rows = RecoverOutput::attempt(self.server(), &format!("{undo} --dry-run"))?.rows()?;
        let row = &rows[number % rows.len()];

        let began = Timestamp::now();
        let output = RecoverOutput::run(self.server(), &format!("{undo} --version {} --yes", row.id))?;
        let is_of_row = output.restored_backup(CLAIM) == Some(row.time);
        ensure!(is_of_row || !row.has_data(), "the data is not that of the row {row:?}");
        if self.expect_working_or_named(began, &output)? && !is_of_row {
            return Ok(());
        }
        self.recover(&output.take_back_command()?, &[before]).map(drop)
    }

    /// The application names its database with the namespace, and the copy has the password of the original.
    fn copy(&mut self, episode: &Episode, backup: &FirstBackup, namespace: &str) -> anyhow::Result<()> {
        let command = if episode.chooses_row {
            self.command_for_row(episode, backup)?
        } else {
            self.with_key(episode, &format!("{UNDO} --yes"))
        };
        let output = RecoverOutput::run(self.server(), &format!("{command} --into {namespace}"))?;
        let time = output.restored_backup(&format!("{namespace}/data-db-0")).context("the copy has got no backup")?;
        self.shop.expect_in(namespace, &self.shop.history.during(time)).context("the copy")?;
        self.working += 1;

        self.shop.order_in(namespace)?;
        self.shop.expect_in("shop", &[self.shop.history.last()?]).context("the original, after a write to its copy")?;
        self.shop.k.run(&format!("delete namespace {namespace} --wait=false")).map(drop)
    }

    fn lose_directory(&mut self, episode: &Episode, backup: &FirstBackup) -> anyhow::Result<()> {
        lose_directory(self.server(), "shop", "data-db-0")?;
        self.shop.history.record_breakage();
        let began = Timestamp::now();
        let output = RecoverOutput::run(self.server(), &self.with_key(episode, "coracle recover --yes"))?;
        self.judge_loss(episode, backup, began, &output)
    }

    fn lose_machines(&mut self, episode: &Episode, backup: &FirstBackup, number: u8) -> anyhow::Result<()> {
        self.server().coracle("volume backup -n neighbour data-db-0")?;
        self.admin.archived_moment(self.server())?;
        self.hosts[0].switch_off()?;
        self.shop.history.record_breakage();

        self.hosts[0] = lean_host(&format!("blank-{number}"), number)?;
        self.server().write("etc/config.yaml", &format!("{}node-name: server-1\n", self.admin.blank_config("one")))?;
        let began = Timestamp::now();
        let output = RecoverOutput::run(self.server(), &format!("coracle recover {} --yes", self.admin.key))?;
        self.shop.connect_to(&self.hosts[0])?;
        self.neighbour = self.neighbour.follow_to(self.hosts)?;
        self.judge_loss(episode, backup, began, &output)
    }

    /// To list the application as not running is not enough here, because objects that fit its data exist.
    fn judge_loss(
        &mut self,
        episode: &Episode,
        backup: &FirstBackup,
        began: Timestamp,
        output: &RecoverOutput,
    ) -> anyhow::Result<()> {
        let Some(command) = output.command_for_fitting_objects("shop")? else {
            return self.expect_working(began, output, &backup.states).context("the output offers no other objects");
        };
        ensure!(episode.good_upgrade.is_some(), "the output warns of newer objects, but nothing was upgraded");
        self.named += 1;
        self.recover(&command, &backup.states).map(drop)
    }
}

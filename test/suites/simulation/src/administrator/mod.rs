//! The administrator's dangerous acts, and the [`remedies`] that make the cluster whole again.
//!
//! | Act | The acknowledged writes that it may lose |
//! |---|---|
//! | An older image of some or all disks | Those that no disk knows to be committed. None if two voters of three have all |
//! | A blank disk | None. If it was the only voter's, those that the other machine lacks |
//! | `--cluster-reset` | Those that this server's disk lacks |
//! | `snapshot restore` | Those that were acknowledged after `snapshot save` began |
//! | `machine rejoin` | None |
//!
//! Two acts go to an extreme unless they have a kill. A blank server then starts long before all others. Older disks are
//! those of a bare quorum, which writes more than its log keeps before the server with the newer data returns.
//!
//! After a reset or a restore, so may the writes that the other servers acknowledge until they are told of it. A reset
//! that is the remedy for older disks may lose what those have acknowledged since, and nothing from before.

mod commands;
mod filler;
pub mod remedies;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use simulated_kernel::Trap;
use tokio::time::sleep;

use self::commands::Takeover;
use crate::cluster::Cluster;
use crate::history::Happening;
use crate::host::Host;
use crate::kinds::{Act, ActKind};
use crate::{coverage, disks, paths, random};

/// An image or a snapshot is taken within this time after the start of the round. The act follows it.
pub const PRELUDE: Duration = Duration::from_secs(12);
/// Longer than a server listens for a cluster.
const HEAD_START: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// What the administrator has put by for an act.
#[derive(Default)]
struct Backups<'a> {
    images: Vec<(&'a Host, PathBuf)>,
    snapshot: String,
    in_snapshot: BTreeSet<usize>,
}

pub struct Administrator<'a> {
    cluster: &'a Cluster,
    act: Act,
    /// The server that the act is about.
    server: &'a Host,
    random: StdRng,
    backups: Backups<'a>,
}

impl<'a> Administrator<'a> {
    pub fn new(cluster: &'a Cluster, act: Act, mut random: StdRng) -> Self {
        let server = &cluster.servers()[random.random_range(0..cluster.servers().len())];
        // On two machines, a disk matters most if it is the voter's, and a reset is for the loss of the voter.
        let wants_vote = act.kind != ActKind::Reset;
        let fitting = cluster.servers().iter().find(|other| other.votes.get() == wants_vote);
        let server = fitting.filter(|_| server.votes.get() != wants_vote && random.random()).unwrap_or(server);
        Self { cluster, act, server, random, backups: Backups::default() }
    }

    /// Makes the backups that the act goes back to.
    pub async fn prepare(&mut self) -> Result<()> {
        let (cluster, servers) = (self.cluster, self.cluster.servers());
        let imaged = match self.act.kind {
            ActKind::OlderDisk => &vec![self.server],
            ActKind::OlderDisks if !self.act.has_kill => &self.bare_quorum(),
            ActKind::OlderDisks => &Vec::from_iter(servers),
            _ => &Vec::new(),
        };
        let imaging = imaged.iter().map(|server| take_image(cluster, server, PRELUDE.mul_f64(self.random.random())));
        let imaging = try_join_all(imaging);
        let saving = async {
            if self.act.kind != ActKind::Restore {
                return Ok(Default::default());
            }
            sleep(PRELUDE / 2).await;
            commands::save_snapshot(cluster, self.server).await
        };

        let (images, saved, ()) = tokio::join!(imaging, saving, sleep(PRELUDE));
        let (snapshot, in_snapshot) = saved?;
        self.backups = Backups { images: images?, snapshot, in_snapshot };
        Ok(())
    }

    fn bare_quorum(&self) -> Vec<&'a Host> {
        let mut voters = Vec::from_iter(self.cluster.servers().iter().filter(|server| server.votes.get()));
        voters.truncate(voters.len() / 2 + 1);
        voters
    }

    /// Keeps further faults from the disks and the power of the servers, until [`Self::switch_on`].
    pub async fn take_servers(&self) {
        for host in self.cluster.servers() {
            while host.is_taken.replace(true) {
                sleep(LOOK_EVERY).await;
            }
        }
    }

    /// Does the act. Servers may be off afterwards.
    pub async fn act(&mut self) -> Result<()> {
        let (cluster, server) = (self.cluster, self.server);
        cluster.history.add(&server.name, Happening::Act(self.act));
        let trap = Trap { syncs: self.random.random_range(0..self.act.kind.syncs()), cuts_power: self.random.random() };
        let trap = self.act.has_kill.then_some(trap);
        match self.act.kind {
            ActKind::OlderDisk | ActKind::OlderDisks | ActKind::BlankDisk => {
                let lost = filler::revision(cluster.api_of(server)).await;
                self.change_disks()?;
                cluster.set_trap(server, trap)?;
                if !self.act.has_kill {
                    self.go_to_extreme(lost).await?;
                }
            }
            ActKind::Reset => commands::take_over(cluster, server, Takeover::Reset, trap).await?,
            ActKind::Restore => {
                let Backups { snapshot, in_snapshot, .. } = &self.backups;
                commands::take_over(cluster, server, Takeover::Restore { snapshot, in_snapshot }, trap).await?;
            }
            ActKind::Rejoin => {
                let others = Vec::from_iter(cluster.others(server));
                let through = others[self.random.random_range(0..others.len())];
                commands::rejoin(cluster, server, through, trap).await?;
            }
        }
        Ok(())
    }

    async fn go_to_extreme(&mut self, lost: u64) -> Result<()> {
        let (cluster, quorum) = (self.cluster, self.bare_quorum());
        match self.act.kind {
            ActKind::BlankDisk => {
                cluster.change(self.server, |hardware| hardware.is_off = false)?;
                sleep(HEAD_START).await;
            }
            ActKind::OlderDisks => {
                quorum.iter().try_for_each(|server| cluster.change(server, |hardware| hardware.is_off = false))?;
                filler::outgrow_log(cluster.api_of(quorum[0]), lost, &mut self.random).await;
            }
            _ => {}
        }
        Ok(())
    }

    /// The other servers may be off meanwhile, as after a power cut.
    fn change_disks(&mut self) -> Result<()> {
        let (cluster, server) = (self.cluster, self.server);
        let is_extreme = self.act == Act { kind: ActKind::BlankDisk, has_kill: false };
        let are_all_off = is_extreme || self.act.kind == ActKind::OlderDisks || self.random.random_ratio(2, 3);
        for host in cluster.servers().iter().filter(|host| are_all_off || host.id == server.id) {
            cluster.change(host, |hardware| hardware.is_off = true)?;
        }

        if self.act.kind == ActKind::BlankDisk {
            let other = cluster.others(server).next().unwrap_or(server);
            return cluster.wipe(server, other);
        }
        for (host, image) in &self.backups.images {
            disks::replace(&host.disk(), image)?;
            cluster.history.add(&host.name, Happening::DataReplaced);
        }
        self.account_for_older_disks()
    }

    fn account_for_older_disks(&self) -> Result<()> {
        let (ledger, owed) = (&self.cluster.ledger, self.cluster.ledger.owed());
        let mut committed = BTreeSet::new();
        let mut is_harmless =
            self.act.kind == ActKind::OlderDisk && self.cluster.others(self.server).all(|it| it.votes.get());
        for host in self.cluster.servers() {
            let on_disk = disks::entries_on(&host.disk())?;
            is_harmless &= host.id == self.server.id || on_disk.is_superset(&owed);
            committed.extend(ledger.committed_among(&on_disk));
        }

        if !is_harmless {
            self.cluster.history.add("admin", Happening::Forked);
            ledger.release_all_but(&committed);
        }
        ledger.protect();
        Ok(())
    }

    /// Switches the servers on in any order, and leaves them to the other faults.
    pub async fn switch_on(&mut self) -> Result<()> {
        let mut servers = Vec::from_iter(self.cluster.servers());
        servers.shuffle(&mut self.random);
        let goes_first = self.random.random::<bool>();
        servers.sort_by_key(|host| (host.hardware.get().is_off, !(goes_first && host.id == self.server.id)));

        for host in servers {
            let was_off = host.hardware.get().is_off;
            self.cluster.change(host, |hardware| hardware.is_off = false)?;
            host.is_taken.set(false);
            if was_off {
                self.cluster.history.note("director", &format!("{} is on", host.name));
                sleep(random::seconds(&mut self.random, 0.5..15.0)).await;
            }
        }
        Ok(())
    }

    /// Call it when the faults are over.
    pub fn count_act(&self) -> Result<()> {
        let was_spared = self.cluster.set_trap(self.server, None)?;
        coverage::reach(Act { has_kill: self.act.has_kill && !was_spared, ..self.act });
        Ok(())
    }
}

async fn take_image<'a>(cluster: &Cluster, server: &'a Host, delay: Duration) -> Result<(&'a Host, PathBuf)> {
    sleep(delay).await;
    // A power cut may have left parts of a write, which the search for entries would take for whole.
    while server.hardware.get().is_off {
        sleep(LOOK_EVERY).await;
    }

    let image = paths::path(&format!("{}.image", server.name));
    cluster.history.note("admin", &format!("taking an image of {}", server.name));
    disks::copy(&server.disk(), &image)?;
    Ok((server, image))
}

//! What goes wrong, and what an administrator does meanwhile. Each fault also ends itself.

use std::fs::{self, File};
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, TryStreamExt as _};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use simulated_kernel::{Hardware, Order, Trap};
use tokio::time::sleep;

use crate::cluster::{Cluster, CommandEnd};
use crate::coverage::{self, Success};
use crate::history::{LogText, Record};
use crate::host::Host;
use crate::kinds::Fault;
use crate::random;

/// In seconds. Pods with permits move after 80.
const NODE_ABSENCE: Range<f64> = 40.0..120.0;
/// A join takes about so many syncs and packets, one after another.
const JOIN_STEPS: u32 = 30;
/// A start writes its small files within so many syncs, and this time after the end of the last process.
const START_SYNCS: u32 = 6;
const START_TIME: Duration = Duration::from_secs(4);
const ROTATIONS: [&str; 3] =
    ["secrets-encrypt rotate-keys", "certificate rotate-service-account-key", "certificate rotate"];

/// Begins faults of these kinds for so long, first each in turn, and returns when all have ended.
pub async fn play(cluster: &Cluster, kinds: &[Fault], mut random: StdRng, duration: Duration) -> Result<()> {
    let gap_max = Duration::from_secs(random.random_range(6..25));
    let faults = FuturesUnordered::new();
    let mut start = Duration::from_secs(3);
    while start < duration {
        let fault = *kinds.get(faults.len()).unwrap_or(&kinds[random.random_range(0..kinds.len())]);
        let mut trouble = Trouble { cluster, random: StdRng::from_rng(&mut random), is_void: false };
        faults.push(sleep(start).then(async move |()| trouble.cause(fault).await));
        start += gap_max.mul_f64(random.random());
    }
    faults.try_collect().await
}

/// May crash the server soon after it has first asked to become a member.
pub async fn disturb_join(cluster: &Cluster, server: &Host, mut random: StdRng) -> Result<()> {
    if random.random_bool(0.6) {
        return Ok(());
    }

    let known = cluster.history.records().len();
    let has_asked = |record: &Record| record.what.has(LogText::IsAskedToAdmit) && record.what.says(&server.name);
    while !cluster.history.records()[known..].iter().any(has_asked) {
        sleep(Duration::from_millis(10)).await;
    }

    let Hardware { sync_time, latency, .. } = server.hardware.get();
    sleep((JOIN_STEPS * (sync_time + latency)).mul_f64(random.random())).await;
    cluster.history.note("director", &format!("Crash, {}", server.name));
    server.signal(Signal::KILL)
}

struct Trouble<'a> {
    cluster: &'a Cluster,
    random: StdRng,
    /// Another fault or task was in its way, so it does not count.
    is_void: bool,
}

impl<'a> Trouble<'a> {
    async fn cause(&mut self, fault: Fault) -> Result<()> {
        let (servers, nodes) = self.cluster.hosts.split_at(self.cluster.servers().len());
        let server = self.one_of(servers);
        let host = if matches!(fault, Fault::LostNode) { self.one_of(nodes) } else { server };
        self.cluster.history.note("director", &format!("{fault:?}, {}", host.name));

        self.apply(fault, host).await?;
        if !self.is_void {
            coverage::reach(fault);
        }
        Ok(())
    }

    async fn apply(&mut self, fault: Fault, host: &Host) -> Result<()> {
        match fault {
            Fault::Crash => host.signal(Signal::KILL),
            Fault::Restart => host.signal(Signal::TERM),
            Fault::PowerCut => self.break_for(&[host], 1.0..20.0, |it| it.is_off = true).await,
            Fault::PowerCutAtStart => self.cut_power_at_start(host).await,
            Fault::Blackout => self.blackout().await,
            Fault::Isolation => self.isolate(host, 1.0..30.0).await,
            Fault::Partition => {
                let others = [self.one_of(&self.cluster.hosts)];
                self.cut(host, &others, 1.0..30.0).await
            }
            Fault::Pause => self.break_for(&[host], 0.2..25.0, |it| it.is_paused = true).await,
            Fault::SlowDisk => {
                let time = self.seconds(0.05..3.0);
                self.break_for(&[host], 2.0..30.0, |it| it.sync_time = time).await
            }
            Fault::FullDisk => self.break_for(&[host], 5.0..40.0, |it| it.is_disk_full = true).await,
            Fault::FailingDisk => self.break_for(&[host], 0.5..15.0, |it| it.is_disk_failing = true).await,
            Fault::SlowNetwork => {
                let time = self.seconds(0.02..0.8);
                self.break_for(&[host], 2.0..30.0, |it| it.latency = time).await
            }
            Fault::ClockStep => {
                let error = self.random.random_range(-3600..3600);
                self.break_for(&[host], 2.0..40.0, |it| it.clock_error = error).await
            }
            Fault::LostNode => self.lose_node(host).await,
            Fault::Settings | Fault::Rotation | Fault::Replacement => self.administer(fault, host).await,
        }
    }

    fn one_of(&mut self, hosts: &'a [Host]) -> &'a Host {
        &hosts[self.random.random_range(0..hosts.len())]
    }

    fn seconds(&mut self, range: Range<f64>) -> Duration {
        random::seconds(&mut self.random, range)
    }

    /// Leaves out the hosts that another fault has.
    async fn break_for(&mut self, hosts: &[&Host], seconds: Range<f64>, change: impl Fn(&mut Hardware)) -> Result<()> {
        let free = hosts.iter().filter(|host| !host.is_taken.replace(true));
        let taken = Vec::from_iter(free.map(|host| (host, host.hardware.get())));
        self.is_void = taken.is_empty();
        for (host, _) in &taken {
            self.cluster.change(host, &change)?;
        }

        sleep(self.seconds(seconds)).await;
        for (host, before) in taken {
            self.cluster.history.note("director", &format!("{} is mended", host.name));
            self.cluster.change(host, |hardware| *hardware = before)?;
            host.is_taken.set(false);
        }
        Ok(())
    }

    async fn cut_power_at_start(&mut self, server: &Host) -> Result<()> {
        self.is_void = server.is_taken.replace(true);
        if self.is_void {
            return Ok(());
        }

        server.signal(Signal::KILL)?;
        self.cluster
            .set_trap(server, Some(Trap { syncs: self.random.random_range(0..START_SYNCS), cuts_power: true }))?;
        sleep(START_TIME).await;
        self.is_void = self.cluster.set_trap(server, None)?;
        server.is_taken.set(false);
        Ok(())
    }

    /// Slow disks come first, so that the cut meets writes without a sync.
    async fn blackout(&mut self) -> Result<()> {
        let servers = Vec::from_iter(self.cluster.servers());
        self.break_for(&servers, 0.3..2.0, |it| it.sync_time = Duration::from_millis(200)).await?;
        self.break_for(&servers, 1.0..10.0, |it| it.is_off = true).await
    }

    async fn lose_node(&mut self, node: &Host) -> Result<()> {
        match self.random.random_range(0..3) {
            0 => self.break_for(&[node], NODE_ABSENCE, |it| it.is_off = true).await,
            1 => self.isolate(node, NODE_ABSENCE).await,
            _ => self.hang_kubelet(node).await,
        }
    }

    async fn hang_kubelet(&mut self, node: &Host) -> Result<()> {
        let marker = crate::node::hang_marker(&node.name);
        if File::create_new(&marker).is_ok() {
            sleep(self.seconds(NODE_ABSENCE)).await;
            fs::remove_file(marker)?;
        }
        Ok(())
    }

    /// Clients still reach it.
    async fn isolate(&mut self, host: &Host, seconds: Range<f64>) -> Result<()> {
        self.cut(host, &Vec::from_iter(&self.cluster.hosts), seconds).await
    }

    async fn cut(&mut self, host: &Host, others: &[&Host], seconds: Range<f64>) -> Result<()> {
        let (cuts_out, cuts_in) =
            [(true, true), (true, true), (true, false), (false, true)][self.random.random_range(0..4)];
        let mut ways = Vec::new();
        for other in others.iter().filter(|other| other.id != host.id) {
            ways.extend(cuts_out.then_some((host.id, other.id)));
            ways.extend(cuts_in.then_some((other.id, host.id)));
        }
        let described = Vec::from_iter(ways.iter().map(|(from, to)| format!("{}>{}", from.0, to.0))).join(" ");

        self.cluster.history.note("director", &format!("cutting {described}"));
        ways.iter().try_for_each(|(from, to)| self.cluster.order(Order::Cut(*from, *to)))?;
        sleep(self.seconds(seconds)).await;
        self.cluster.history.note("director", &format!("mending {described}"));
        ways.iter().try_for_each(|(from, to)| self.cluster.order(Order::Mend(*from, *to)))
    }

    /// One task at a time. A command may fail, because other faults go on.
    async fn administer(&mut self, task: Fault, server: &Host) -> Result<()> {
        let cluster = self.cluster;
        let Ok(_busy) = cluster.administrator.try_lock() else {
            self.is_void = true;
            return Ok(());
        };
        if matches!(task, Fault::Replacement) {
            return self.replace(server).await;
        }

        let number = self.random.random_range(1..100);
        let words = match task {
            Fault::Rotation => ROTATIONS[number % ROTATIONS.len()].to_owned(),
            _ if number % 3 == 0 => format!("settings set tls-san=name-{number}.example"),
            _ => format!("settings set default-not-ready-toleration-seconds={}", 300 + number),
        };
        if cluster.coracle(server, &words).await?.0 == CommandEnd::Succeeded {
            coverage::reach(if matches!(task, Fault::Rotation) {
                Success::KeysRotated
            } else {
                Success::SettingsChanged
            });
        }
        Ok(())
    }

    async fn replace(&mut self, server: &Host) -> Result<()> {
        // The only voter cannot be removed.
        let server = self.cluster.others(server).find(|other| !other.votes.get()).unwrap_or(server);
        self.is_void = server.is_taken.replace(true);
        if self.is_void {
            return Ok(());
        }

        let others = Vec::from_iter(self.cluster.others(server));
        let other = others[self.random.random_range(0..others.len())];
        self.cluster.change(server, |hardware| hardware.is_off = true)?;
        loop {
            sleep(Duration::from_secs(2)).await;
            let (end, output) = self.cluster.coracle(other, &format!("server remove --yes {}", server.name)).await?;
            // The answer to an earlier attempt may have been lost.
            if end == CommandEnd::Succeeded || output.contains("no server") {
                break;
            }
        }

        self.cluster.wipe(server, other)?;
        self.cluster.change(server, |hardware| hardware.is_off = false)?;
        server.is_taken.set(false);
        disturb_join(self.cluster, server, StdRng::from_rng(&mut self.random)).await?;
        server.wait_until_ready().await
    }
}

//! The loop: it reads the firewalls when they change, and writes our table when they or the ports for pods do.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cni::BRIDGE;
use cni::firewall::{self, FirewallObstacle, Firewalls, LegacyRules, Port};
use component_base::clock::until_beat;
use component_base::task::spawn_blocking;
use nft::RulesetWatch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::ports::ObjectPorts;
use crate::report::{self, ClosedPort};
use crate::watches::PortWatches;
use crate::{Config, Error};

/// How long to wait for more changes of a firewall after the first.
const SETTLE: Duration = Duration::from_millis(300);
/// The interval between two looks at the legacy backend of iptables, which has no events, and between two attempts.
const INTERVAL: Duration = Duration::from_secs(10);
/// The time for the first lists. With a part of the objects, the table would close ports that pods use.
/// Without a server, their saved copies arrive after a second.
const PATIENCE: Duration = Duration::from_secs(3);

pub async fn run(config: Config) -> Result<(), Error> {
    let cluster = config.node.cluster_cidr;
    let own_tables = RulesetWatch::open(cluster.families().map(firewall::table_name))?;
    let other_tables = RulesetWatch::open([])?;
    let mut keeper = Keeper::new(config);
    let mut due = Some(Instant::now());
    let mut rest_until = Instant::now();
    let mut next_look = Instant::now() + until_beat(INTERVAL);
    loop {
        tokio::select! {
            () = own_tables.removed() => {
                keeper.written = None;
                due = Some(Instant::now());
            }
            () = other_tables.foreign_change(), if due.is_none() => due = Some((Instant::now() + SETTLE).max(rest_until)),
            Some((owner, ports)) = async { Some(keeper.watches.as_mut()?.next().await) } => {
                if keeper.set(owner, ports) | keeper.take_waiting_changes() {
                    keeper.write().await?;
                    keeper.report();
                }
            }
            () = sleep_until(next_look) => {
                next_look = Instant::now() + until_beat(INTERVAL);
                if keeper.has_work_left() || keeper.have_legacy_rules_changed().await? {
                    due = Some(Instant::now());
                }
            }
            () = sleep_until(due.unwrap_or(rest_until)), if due.is_some() => {
                let started = Instant::now();
                keeper.follow_firewalls().await?;
                // Beside a program that changes its rules all the time, this loop mostly rests.
                rest_until = Instant::now() + (started.elapsed() * 10).min(INTERVAL);
                due = None;
            }
        }
    }
}

struct Keeper {
    config: Config,
    /// Those of each family, as they were last read.
    firewalls: Arc<[Firewalls]>,
    /// Why the last attempt to read them has failed.
    unreadable: Option<String>,
    legacy_rules: LegacyRules,
    /// Whether firewalld has answered, if the machine has it.
    is_settled: bool,
    logged: Vec<FirewallObstacle>,
    watches: Option<PortWatches>,
    /// The objects that use any port, by their kinds and names.
    objects: BTreeMap<String, ObjectPorts>,
    closed: BTreeMap<String, Vec<ClosedPort>>,
    /// What the table in the kernel was made of.
    written: Option<(Arc<[Firewalls]>, BTreeSet<Port>)>,
    /// Why the last attempt to write it has failed.
    failure: Option<String>,
}

impl Keeper {
    fn new(config: Config) -> Self {
        Self {
            config,
            firewalls: Arc::default(),
            unreadable: None,
            legacy_rules: LegacyRules::default(),
            is_settled: true,
            logged: Vec::new(),
            watches: None,
            objects: BTreeMap::new(),
            closed: BTreeMap::new(),
            written: None,
            failure: None,
        }
    }

    fn has_work_left(&self) -> bool {
        !self.is_settled || self.written.is_none() || self.unreadable.is_some()
    }

    async fn have_legacy_rules_changed(&mut self) -> Result<bool, Error> {
        let cluster = self.config.node.cluster_cidr;
        if !cluster.families().any(firewall::is_legacy_in_use) {
            return Ok(false);
        }
        let rules = spawn_blocking(move || LegacyRules::read(&cluster)).await?;
        Ok(std::mem::replace(&mut self.legacy_rules, rules) != self.legacy_rules)
    }

    async fn follow_firewalls(&mut self) -> Result<(), Error> {
        let Config { node, service_cidr, data_dir, .. } = self.config.clone();
        let cluster = node.cluster_cidr;
        let directory = data_dir.clone();
        self.take_reading(spawn_blocking(move || Firewalls::read(&cluster, Some(&service_cidr), &directory)).await?);
        if self.watches.is_none() && !self.firewalls.iter().all(Firewalls::close_nothing) {
            let watches = self.watches.insert(PortWatches::start(&self.config));
            // Without a server and a copy, the rest arrives later.
            let _ = timeout(PATIENCE, watches.synced()).await;
            self.take_waiting_changes();
        }

        self.write().await?;
        self.config.has_begun.send_replace(true);
        self.closed.clear();
        for (owner, ports) in std::mem::take(&mut self.objects) {
            self.set(owner, ports);
        }
        self.report();

        let open = move || {
            firewall::open_iptables(&cluster);
            (firewall::open_firewalld(&cluster, &data_dir), firewall::obstacles(&cluster, BRIDGE))
        };
        let (is_settled, obstacles) = spawn_blocking(open).await?;
        for FirewallObstacle { chain, commands, .. } in obstacles.iter().filter(|one| !self.logged.contains(one)) {
            tracing::warn!(
                "the host's firewall drops pod traffic in {chain}; allow it with: {}",
                commands.join(" && ")
            );
        }
        self.is_settled = is_settled;
        self.logged = obstacles;
        Ok(())
    }

    /// After a failure, the last rules that were read stay in force. Without any, there is no table, so no outside client
    /// reaches a pod.
    fn take_reading(&mut self, reading: io::Result<Vec<Firewalls>>) {
        self.unreadable = None;
        match reading {
            Ok(firewalls) => self.firewalls = firewalls.into(),
            Err(error) => {
                if client::should_log("reading the host's firewall") {
                    tracing::error!(%error, "cannot read the host's firewall; retrying");
                }
                self.unreadable = Some(format!(
                    "it cannot read its firewall, so node ports, load balancers and host ports do not follow it: {error}"
                ));
            }
        }
    }

    /// Returns whether any ports have changed.
    fn take_waiting_changes(&mut self) -> bool {
        let mut has_changed = false;
        while let Some((owner, ports)) = self.watches.as_mut().and_then(PortWatches::next_waiting) {
            has_changed |= self.set(owner, ports);
        }
        has_changed
    }

    /// Returns whether the object had other ports.
    fn set(&mut self, owner: String, ports: ObjectPorts) -> bool {
        let has_changed = self.objects.remove(&owner).unwrap_or_default() != ports;
        match report::closed_among(&self.firewalls, &owner, &ports.published) {
            closed if closed.is_empty() => self.closed.remove(&owner),
            closed => self.closed.insert(owner.clone(), closed),
        };
        if ports != ObjectPorts::default() {
            self.objects.insert(owner, ports);
        }
        has_changed
    }

    /// Brings the tables up to date. After a failure, the next look tries again.
    async fn write(&mut self) -> Result<(), Error> {
        let of_pods = self.objects.values().flat_map(|ports| &ports.for_pods);
        let wanted = (self.firewalls.clone(), of_pods.chain(&self.config.own_ports).copied().collect());
        if self.written.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let (firewalls, ports) = wanted.clone();
        let outcome = spawn_blocking(move || firewalls.iter().try_for_each(|one| one.enforce(BRIDGE, &ports))).await?;
        if let Err(error) = &outcome
            && client::should_log("rules for the host's firewall")
        {
            tracing::error!(%error, "cannot apply the host's firewall to the ports of pods; retrying");
        }
        self.failure = outcome
            .as_ref()
            .err()
            .map(|error| format!("it cannot apply its firewall to node ports, load balancers and host ports: {error}"));
        self.written = outcome.ok().map(|()| wanted);
        Ok(())
    }

    fn report(&self) {
        let failure = self.unreadable.clone().or_else(|| self.failure.clone());
        let cause = failure.or_else(|| report::describe(self.closed.values().flatten()));
        self.config.fault.send_if_modified(|known| std::mem::replace(known, cause) != *known);
    }
}

//! An administrator's year on three servers and an agent: backups, restores, rotations, replaced machines, outages of
//! the bucket and damaged objects, in an order that a seed decides. After each event, a drill must return exactly the
//! data that the cluster has acknowledged. A volume moves and is damaged meanwhile, and must keep the rules of [`shop`].

mod drill;
mod ledger;
mod machines;
mod mishaps;
mod plan;
mod restores;
mod shop;
mod volume_events;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::ledger::Ledger;
use self::plan::Event;
use self::shop::ShopData;
use super::faults::Faults;
use super::joining::wait_members;
use super::scenarios::explained;
use super::together::{start, step};
use super::volumes::{lean_host, lean_hosts};
use super::{GATEWAY, Host, s3};

/// The hosts are the servers, the agent, and a spare machine outside the cluster.
const SERVERS: usize = 3;
const AGENT: usize = 3;
const SPARE: usize = 4;
/// A new segment of the log takes a write for each page.
const SLOW_WRITE: Duration = Duration::from_millis(1);
const DIRECTORY: &str = "production";

struct Year<'a> {
    hosts: &'a mut [Host],
    /// Of the first servers. Their replacements have none.
    faults: Vec<Faults>,
    bucket: bucket::Server,
    /// The `config.yaml` of a server.
    config: String,
    /// The path of the recovery key.
    key: String,
    ledger: Ledger,
    shop: ShopData,
    /// The location and data of each snapshot that the agent's certificates would still fit.
    saved: Vec<(String, Ledger)>,
    /// The number on the switch of the newest machine.
    last_machine: u8,
    random: StdRng,
}

pub fn played() -> anyhow::Result<()> {
    let seed = testkit::seed(rand::random::<u32>().into());
    let mut random = StdRng::seed_from_u64(seed);
    let events = plan::shuffled(&mut random);
    println!("seed {seed}: {events:?}");
    let mut machines = lean_hosts(3, 1)?;
    machines.push(lean_host("spare", 20)?);
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    bucket.state().refuses_checksums = seed % 2 == 1;
    let (key, recipient) = s3::recovery_key("recovery.key")?;
    let archive = "log-archive: true\nlog-archive-interval: 1s\netcd-s3-timeout: 10s\n";
    let config = format!("{}{recipient}{archive}volume-backups: true\n", bucket.settings(DIRECTORY));
    explained(machines, |hosts| {
        [0, 1, 2, SPARE].iter().try_for_each(|at| hosts[*at].write("etc/config.yaml", &config))?;
        let mut faults = Vec::new();
        for server in &mut hosts[..SERVERS] {
            let own = Faults::new(&server.name)?;
            server.environment = own.environment.to_vec();
            faults.push(own);
        }
        start(&mut hosts[..SPARE], SERVERS, "")?;
        let ledger = Ledger::begin(&hosts[0].kubectl()?)?;
        let mut year = Year {
            hosts,
            faults,
            bucket,
            config,
            key,
            ledger,
            shop: ShopData::default(),
            saved: Vec::new(),
            last_machine: 20,
            random,
        };
        step("an application starts", || year.open_shop())?;
        step("the first drill", || year.check())?;
        for (number, event) in (1..).zip(events) {
            step(&format!("{number}. {event:?}"), || year.play(event))?;
            step(&format!("the checks after {number}. {event:?}"), || year.check())?;
        }
        Ok(())
    })
    .with_context(|| format!("seed {seed}"))
}

impl Year<'_> {
    fn play(&mut self, event: Event) -> anyhow::Result<()> {
        match event {
            Event::Save => self.save(),
            Event::RotateSecretKeys => self.rotate_secret_keys(),
            Event::RotateCertificates => self.rotate_certificates(),
            Event::RotateToken => self.coracle("token rotate").map(drop),
            Event::RestoreLatest => self.restore_latest(),
            Event::RestoreMoment => self.restore_moment(),
            Event::RestoreSnapshot => self.restore_snapshot(),
            Event::ReplaceServer => self.replace_server(),
            Event::ReplaceAgent => self.replace_agent(),
            Event::BucketOutage => self.lose_bucket(),
            Event::Damage => self.damage(),
            Event::SecondLine => self.start_second_line(),
            Event::MoveVolume => self.move_volume(),
            Event::Drain => self.drain(),
            Event::LoseDisk => self.lose_disk(),
            Event::RecreateClaim => self.recreate_claim(),
            Event::DamageVolumeBackup => self.damage_volume_backup(),
        }
    }

    /// The cluster is healthy, takes a write and has all data. A drill returns the same data.
    fn check(&mut self) -> anyhow::Result<()> {
        let server = self.any_server();
        wait_members(&self.hosts[server], SERVERS)?;
        self.check_shop()?;
        self.write()?;
        let k = self.hosts[server].kubectl()?;
        self.ledger.compare(&k)?;
        let agent = format!("get --raw /api/v1/nodes/{}/proxy/healthz", self.hosts[AGENT].name);
        k.until_ok(&agent)?;
        self.drill()?;
        self.hosts[..SPARE].iter_mut().try_for_each(Host::check_alive)
    }

    fn any_server(&mut self) -> usize {
        self.random.random_range(0..SERVERS)
    }

    /// Runs a command on a random server.
    fn coracle(&mut self, line: &str) -> anyhow::Result<String> {
        let server = self.any_server();
        self.hosts[server].coracle(line)
    }

    fn write(&mut self) -> anyhow::Result<()> {
        let server = self.any_server();
        self.ledger.change(&self.hosts[server].kubectl()?, &mut self.random)
    }

    fn save(&mut self) -> anyhow::Result<()> {
        let said = self.coracle("snapshot save")?;
        let location = said.lines().find_map(|line| line.strip_suffix(" uploaded and read back"));
        self.saved.push((location.with_context(|| said.clone())?.to_owned(), self.ledger.clone()));
        Ok(())
    }

    /// On each server in turn: the store's leader and its followers erase their logs in different ways. Its disk is
    /// slow meanwhile, so that the other two commit its writes before it has them.
    fn rotate_secret_keys(&mut self) -> anyhow::Result<()> {
        for (server, faults) in self.hosts.iter().zip(&self.faults) {
            faults.delay_writes(SLOW_WRITE)?;
            server.coracle("secrets-encrypt rotate-keys")?;
            faults.delay_writes(Duration::ZERO)?;
        }
        let status = self.coracle("secrets-encrypt status")?;
        ensure!(status.contains("All Secrets in the store are encrypted"), "{status}");
        Ok(())
    }

    fn rotate_certificates(&mut self) -> anyhow::Result<()> {
        let commands = ["rotate", "rotate-ca", "rotate-service-account-key", "revoke-admin"];
        let command = commands[self.random.random_range(0..commands.len())];
        println!("    certificate {command}");
        if command == "rotate-ca" {
            self.saved.clear();
        }
        self.coracle(&format!("certificate {command}"))?;
        self.coracle("certificate check").map(drop)
    }
}

//! The loop: asks peers round after round, and publishes the verdicts.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::path::PathBuf;

use client::{Informers, Scope};
use families::{Family, HasFamily as _};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::detector::{Detector, ROUND, State, Verdicts};
use crate::echo::Echo;
use crate::node::{Network, Node};
use crate::peers::Peers;
use crate::targets::{self, Servers};
use crate::{metrics, saved};

#[derive(Clone)]
pub struct Config {
    /// Reads Nodes, and the endpoints of the API servers.
    pub informers: Informers,
    pub node_name: String,
    pub network: Network,
    /// A file for the verdicts.
    pub file: PathBuf,
    /// Receives the result.
    pub peers: Peers,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot open an ICMP socket to check other nodes: {0}; allow CAP_NET_RAW, or set --disable peer-checks")]
pub struct Error(std::io::Error);

/// Checks the peers until the future is dropped.
pub async fn run(config: Config) -> Result<(), Error> {
    let (verdicts, to_save) = watch::channel(saved::read(&config.file));
    let outcome = tokio::select! {
        outcome = check(&config, &verdicts) => outcome,
        () = saved::keep(&config.file, to_save) => Ok(()),
    };
    // Without checks, no peer could ever return.
    config.peers.set(Default::default());
    outcome
}

async fn check(config: &Config, verdicts: &watch::Sender<Verdicts>) -> Result<(), Error> {
    let nodes = config.informers.get::<Node>(Scope::all());
    let servers = config.informers.get::<Servers>(Scope::object("default", "kubernetes"));
    let (mut node_changes, mut server_changes) = (nodes.subscribe(), servers.subscribe());
    let mut detector = Detector::new(verdicts.borrow().clone(), rand::random::<u16>().into());
    let mut sockets = Sockets::default();
    let mut asked = sockets.ask(detector.begin_round())?;
    publish(&detector, &config.peers, verdicts);
    let (mut due, mut has_news) = (Instant::now() + ROUND, false);
    loop {
        tokio::select! {
            Some(change) = node_changes.next() => has_news |= Node::differs(&change),
            Some(_) = server_changes.next() => has_news = true,
            () = tokio::time::sleep_until(due), if has_news || !detector.is_empty() => {
                let mut has_changed = sockets.collect().is_some_and(|answered| detector.end_round(&asked, &answered));
                if nodes.is_synced()
                    && servers.is_synced()
                    && std::mem::take(&mut has_news)
                    && let Some(own) = nodes.store().get("", &config.node_name)
                {
                    let servers = servers.store().list().pop();
                    detector.set_targets(targets::compute(&own, &nodes.store().list(), servers.as_deref(), config.network));
                    has_changed = true;
                }
                if has_changed {
                    publish(&detector, &config.peers, verdicts);
                }
                asked = sockets.ask(detector.begin_round())?;
                due = Instant::now() + ROUND;
            }
            else => return Ok(()),
        }
    }
}

fn publish(detector: &Detector, peers: &Peers, verdicts: &watch::Sender<Verdicts>) {
    peers.set(detector.unreachable());
    verdicts.send_if_modified(|saved| std::mem::replace(saved, detector.verdicts()) != *saved);
    metrics::UNREACHABLE.set(detector.machines(State::Unreachable).count() as i64);
    metrics::UNCHECKED.set(detector.machines(State::Unknown).count() as i64);
}

/// A socket for each family in use.
#[derive(Default)]
struct Sockets(BTreeMap<Family, Echo>);

impl Sockets {
    /// Returns the addresses from which an answer is due.
    fn ask(&mut self, addresses: HashSet<IpAddr>) -> Result<HashSet<IpAddr>, Error> {
        let mut asked = HashSet::new();
        for address in addresses {
            let echo = match self.0.entry(address.family()) {
                Entry::Occupied(open) => open.into_mut(),
                Entry::Vacant(missing) => missing.insert(Echo::open(address.family()).map_err(Error)?),
            };
            asked.extend(echo.ask(address).then_some(address));
        }
        Ok(asked)
    }

    /// Returns the addresses that answered, or `None` if this machine may have lost answers.
    fn collect(&self) -> Option<HashSet<IpAddr>> {
        let (mut answered, mut is_complete) = (HashSet::new(), true);
        for echo in self.0.values() {
            is_complete &= echo.collect(&mut answered);
        }
        is_complete.then_some(answered)
    }
}

//! The addresses that this server has while it is the holder.
//! See <https://www.rfc-editor.org/rfc/rfc5227>.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use component_base::lasting::ProblemKind;
use netlink::{Link, Netlink};
use tokio::time::Instant;

use crate::election::Election;
use crate::heard::NeighborMessage;
use crate::neighbours::NeighborSockets;
use crate::rivals::Rivals;
use crate::schedule::{AnnouncementSchedule, ArpResponder, LIFETIME, NeighborReaction};

/// How many questions, one with each heartbeat, stay without an answer before an address counts as free. RFC 5227 has
/// longer times, for links that take seconds to start; here clients are waiting.
const QUESTIONS: u32 = 3;
/// The same for an address that another machine had a moment ago.
const QUESTIONS_AFTER_USE: u32 = 5;

const NOT_ON_INTERFACE: ProblemKind = ProblemKind::repeating(
    "VirtualIPNotAdded",
    "Repair that interface, and enable the address's family on it. `ip address` on that machine shows its state.",
);

/// An address that another machine may have.
#[derive(Clone, Copy)]
struct AddressConflictProbe {
    questions_left: u32,
    /// Another machine has answered.
    is_used: bool,
}

pub struct VipAnnouncer<'a> {
    netlink: &'a Netlink,
    link: &'a Link,
    neighbours: &'a NeighborSockets,
    pub schedule: AnnouncementSchedule,
    /// This machine has those of them that are not in doubt.
    wanted: BTreeMap<IpAddr, ArpResponder>,
    conflict_probes: BTreeMap<IpAddr, AddressConflictProbe>,
    rivals: Rivals,
}

impl<'a> VipAnnouncer<'a> {
    pub fn new(netlink: &'a Netlink, link: &'a Link, neighbours: &'a NeighborSockets) -> Self {
        Self {
            netlink,
            link,
            neighbours,
            schedule: AnnouncementSchedule::default(),
            wanted: BTreeMap::new(),
            conflict_probes: BTreeMap::new(),
            rivals: Rivals::default(),
        }
    }

    /// Takes and leaves addresses until they are the `wanted` ones. It first asks for a new one unless that `is_free`.
    pub async fn set(&mut self, wanted: BTreeMap<IpAddr, ArpResponder>, is_free: impl Fn(IpAddr) -> bool) {
        for (address, answers) in self.wanted.clone() {
            if wanted.get(&address) != Some(&answers) {
                self.leave(address).await;
                self.wanted.remove(&address);
                self.conflict_probes.remove(&address);
                self.rivals.forget(address);
            }
        }
        for (address, answers) in wanted {
            match self.wanted.insert(address, answers) {
                Some(_) => {}
                None if is_free(address) => self.take(address).await,
                None => drop(
                    self.conflict_probes
                        .insert(address, AddressConflictProbe { questions_left: QUESTIONS, is_used: false }),
                ),
            }
        }
    }

    /// Whether another machine has one of the addresses.
    pub fn defers(&self) -> bool {
        self.conflict_probes.values().any(|conflict_probe| conflict_probe.is_used)
    }

    /// Asks for the addresses in doubt, and takes those that nobody has answered for.
    pub async fn ask(&mut self) {
        let free = self.conflict_probes.extract_if(.., |_, conflict_probe| conflict_probe.questions_left == 0);
        for (address, _) in Vec::from_iter(free) {
            self.take(address).await;
        }
        for (address, conflict_probe) in &mut self.conflict_probes {
            conflict_probe.questions_left -= 1;
            ask_for(self.neighbours, *address).await;
        }
    }

    /// Asks who else has the addresses. A device may use one for long without telling anybody but its clients.
    pub async fn look_for_rivals(&self) {
        for address in self.wanted.keys() {
            ask_for(self.neighbours, *address).await;
        }
    }

    /// Notes a claim to one of the addresses. A server's claim `is_excused`: the election settles it.
    pub fn note_claim(&mut self, heard: &NeighborMessage, is_excused: bool) {
        match heard.sender.filter(|address| self.wanted.contains_key(address)) {
            Some(address) if is_excused => self.rivals.forget(address),
            Some(address) => self.rivals.hear(address, heard.by, Instant::now()),
            None => {}
        }
    }

    /// When [`Self::announce_due`] has something to do.
    pub fn next_due(&self) -> Option<Instant> {
        self.schedule.next().into_iter().chain(self.rivals.next()).min()
    }

    async fn take(&mut self, address: IpAddr) {
        let Some(&answers) = self.wanted.get(&address) else { return };
        tracing::info!(%address, interface = self.link.name, "taking a virtual IP");
        if answers == ArpResponder::Kernel {
            self.lend(address, LIFETIME).await;
        } else if let Err(error) = self.neighbours.listen_for(address) {
            tracing::warn!(%address, %error, "cannot hear questions about a load balancer address");
        }
        self.schedule.add(address, answers, Instant::now());
    }

    async fn leave(&mut self, address: IpAddr) {
        self.schedule.remove(address);
        if self.wanted.get(&address) == Some(&ArpResponder::Kernel)
            && let Err(error) = self.netlink.delete_address(self.link.index, address).await
        {
            tracing::warn!(%address, %error, "a virtual IP stays for another {} s", LIFETIME.as_secs());
        }
    }

    /// Keeps the addresses that the kernel has to know on the interface for another `lifetime`.
    pub async fn renew(&self, lifetime: Duration) {
        for (address, answers) in &self.wanted {
            if *answers == ArpResponder::Kernel && !self.conflict_probes.contains_key(address) {
                self.lend(*address, lifetime).await;
            }
        }
    }

    async fn lend(&self, address: IpAddr, lifetime: Duration) {
        let Err(error) = self.netlink.lend_address(self.link.index, address, lifetime).await else { return };
        if client::should_log(("lend", address)) {
            tracing::warn!(%address, %error, "cannot put a virtual IP on the interface");
        }
        let cause = format_args!("it cannot put the virtual IP {address} on {}: {error}", self.link.name);
        NOT_ON_INTERFACE.note(&address.to_string(), cause);
    }

    pub async fn react(&mut self, heard: &NeighborMessage, election: &Election) {
        self.note_claim(heard, election.knows(heard.by));
        let is_peer = election.peer(heard.by).is_some();
        if let Some(address) = heard.sender.filter(|address| !is_peer && self.conflict_probes.contains_key(address)) {
            return self.defer(address, heard);
        }
        self.respond(heard, is_peer).await;
    }

    /// Answers a question about an address, or contradicts a claim to one.
    pub async fn respond(&mut self, heard: &NeighborMessage, is_peer: bool) {
        match self.schedule.react(heard, Instant::now()) {
            None => {}
            Some(NeighborReaction::Answer(address)) => {
                if let Err(error) = self.neighbours.answer(address, heard).await {
                    tracing::debug!(%address, %error, "a question stays without an answer");
                }
            }
            Some(NeighborReaction::Announce(address)) => self.announce(address).await,
            Some(NeighborReaction::Defend(address)) => {
                if !is_peer && client::should_log(("rival", address)) {
                    tracing::error!(%address, mac = %heard.by, "another machine uses this address, too; clients may reach it instead");
                }
                self.announce(address).await;
            }
        }
    }

    /// Leaves an address to another machine for as long as that answers.
    fn defer(&mut self, address: IpAddr, heard: &NeighborMessage) {
        let probe = AddressConflictProbe { questions_left: QUESTIONS_AFTER_USE, is_used: true };
        if self.conflict_probes.insert(address, probe).is_none_or(|before| !before.is_used) {
            tracing::error!(%address, mac = %heard.by, "another machine has the virtual IP; waiting until it is free");
        }
    }

    pub async fn announce_due(&mut self) {
        for address in self.schedule.due(Instant::now()) {
            self.announce(address).await;
        }
        for address in self.rivals.due(Instant::now()) {
            ask_for(self.neighbours, address).await;
        }
    }

    async fn announce(&self, address: IpAddr) {
        if let Err(error) = self.neighbours.announce(address).await
            && client::should_log(("announce", address))
        {
            tracing::warn!(%address, %error, "cannot tell the neighbours where the address is");
        }
    }
}

async fn ask_for(neighbours: &NeighborSockets, address: IpAddr) {
    if let Err(error) = neighbours.ask(address).await {
        tracing::debug!(%address, %error, "cannot ask who has the address");
    }
}

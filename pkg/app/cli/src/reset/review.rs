//! Prints what a reset does to the other servers and their PVCs, and asks about it at a terminal.

use std::path::Path;

use anyhow::ensure;
use backup::restore::{self, PeerMember};
use jiff::Timestamp;
use recovery::plan::promise::PromisedData;
use succession::takeover::DroppedServer;
use succession::takeover::forecast::{ClaimFate, StoredObjects, fate};
use volume_api::standby::PromotionObstacle;
use volume_api::volume::LocalVolume;
use volume_plan::ClusterFacts;
use volume_relay::BackupPlace;

use crate::output::printable;
use crate::question::{ask, is_at_terminal};
use crate::recover::print_promises;

/// The PVCs of the machines that are off, by their fate. Each has the name of its server.
#[derive(Default)]
struct ClaimGroups<'a> {
    starting: Vec<(&'a str, PromisedData)>,
    undecided: Vec<(&'a str, PromisedData)>,
    obstacles: Vec<(String, PromotionObstacle)>,
    waiting: Vec<(&'a str, PromisedData)>,
}

/// Returns the servers whose work this one takes. `snapshots` is this server's directory of backups.
pub fn review(
    others: &[PeerMember],
    objects: StoredObjects,
    snapshots: &Path,
    question: &str,
) -> anyhow::Result<Vec<DroppedServer>> {
    let switched_on = restore::refuse_others(others)?;
    let names = Vec::from_iter(others.iter().map(|other| other.name.as_str()));
    let facts = objects.into_facts(&names, &|volume| has_backups(volume, snapshots), Timestamp::now());

    let mut groups = ClaimGroups::default();
    for other in others {
        eprintln!("The server {} leaves the cluster, with the changes that this one has not received.", other.name);
        if switched_on.contains(&other) {
            print_switched_on(&facts, &other.name);
        } else {
            eprintln!("  It does not answer, and must be off: its Node and its pods are deleted.");
            groups.add(&facts, &other.name);
        }
    }
    groups.print();
    ensure!(!is_at_terminal() || ask(question), "nothing was changed");

    let agreed = groups.into_agreed();
    let silent = others.iter().filter(|other| !switched_on.contains(other));
    Ok(silent.map(|other| dropped_server(other, &agreed)).collect())
}

/// Without a bucket, only one server has the backups, unless the servers share their directory.
fn has_backups(volume: &LocalVolume, snapshots: &Path) -> bool {
    let repository = BackupPlace::new(None, snapshots.to_owned()).location(&volume.repository().to_string());
    volume.record.backup.destination.as_deref() != Some(BackupPlace::DIRECTORY) || Path::new(&repository).exists()
}

fn volumes_on<'a>(facts: &'a ClusterFacts, server: &'a str) -> impl Iterator<Item = &'a LocalVolume> {
    facts.volumes.iter().filter(move |volume| volume.node == server)
}

fn print_switched_on(facts: &ClusterFacts, server: &str) {
    eprintln!("  Its machine is on, so its pods may still run. Its Node, pods and PVCs stay until it joins again.");
    for volume in volumes_on(facts, server) {
        eprintln!("  The PVC {} waits for it, and loses nothing.", volume.claim);
    }
    eprintln!("  To go on without it, run `coracle-killall` there, and then `coracle recover --machine-is-off` here.");
}

fn dropped_server(server: &PeerMember, agreed: &[(&str, PromisedData)]) -> DroppedServer {
    let own = agreed.iter().filter(|(name, _)| *name == server.name);
    let agreed = own.map(|(_, data)| (data.claim.clone(), data.source.clone())).collect();
    DroppedServer { name: server.name.clone(), address: server.address.clone(), agreed }
}

impl<'a> ClaimGroups<'a> {
    /// Names the volumes without any copy at once.
    fn add(&mut self, facts: &ClusterFacts, server: &'a str) {
        for volume in volumes_on(facts, server) {
            let (group, plan) = match facts.claim_of(volume).map_or(ClaimFate::Stranded, |_| fate(facts, volume)) {
                ClaimFate::Starts(plan) => (&mut self.starting, plan),
                ClaimFate::NeedsConsent(plan, obstacle) => {
                    self.obstacles.push((volume.claim.to_string(), obstacle));
                    (&mut self.undecided, plan)
                }
                ClaimFate::Waits(plan) => (&mut self.waiting, plan),
                ClaimFate::Stranded => {
                    let (claim, path) = (&volume.claim, printable(&volume.path));
                    eprintln!("  Only it holds the volume of {claim} in {path}, until it joins again.");
                    continue;
                }
            };
            group.push((server, PromisedData::of(&volume.claim.namespace, &plan)));
        }
    }

    fn print(&self) {
        print_group("These PVCs start from their newest copies, as their classes allow:", &self.starting);
        print_group("These PVCs wait for their machines, unless you accept the loss:", &self.undecided);
        for (claim, obstacle) in &self.obstacles {
            println!("{claim} does not start by itself, because {obstacle}.");
        }
        print_group("These PVCs wait for their machines, or for `coracle recover --machine-is-off`:", &self.waiting);
    }

    /// Only a person at a terminal can accept a loss that the class does not.
    fn into_agreed(mut self) -> Vec<(&'a str, PromisedData)> {
        if self.undecided.is_empty() {
            return self.starting;
        }

        let names = Vec::from_iter(self.undecided.iter().map(|(_, data)| data.claim.as_str())).join(", ");
        if is_at_terminal() && ask(&format!("Start {names} from these copies, and lose the later writes?")) {
            self.starting.append(&mut self.undecided);
        } else {
            println!("To accept that loss after the reset, run `coracle recover --machine-is-off`.");
        }
        self.starting
    }
}

fn print_group(heading: &str, group: &[(&str, PromisedData)]) {
    if !group.is_empty() {
        println!("{heading}");
        print_promises(&Vec::from_iter(group.iter().map(|(_, data)| data.clone())), false);
    }
}

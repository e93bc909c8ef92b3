//! Seeded histories of reinstalls, new owners, refused Secrets, errors of the CA, restores and new leaders, and the rules
//! that judge them. `SEED=1-10000` chooses the seeds.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::model::{DAY, HOUR, PlantedBug, Rule, Store, WEEK, World};
use crate::history::{Obstacle, PlannedOrder};
use crate::records::SignedCertificate;

const CI_SEEDS: u64 = 200;
const HOSTS: [&str; 3] = ["a", "b", "c"];
const NAMESPACES: [&str; 6] = ["shop", "blog", "wiki", "mail", "chat", "news"];
const SECRETS: [&str; 2] = ["tls", "other"];
const CHANGES: usize = 50;

impl World {
    pub fn judge_copy(&mut self, place: &(String, String), certificate: &SignedCertificate) {
        let owns_all = certificate.facts.hosts.iter().all(|host| self.owner(host).as_ref() == Some(&place.0));
        if certificate.key.0 != place.0 || !owns_all {
            self.break_rule(Rule::NoNamespaceGetsAnothersKey, &format!("{place:?} gets {certificate:?}"));
        }
    }

    /// A restore loses what is not in its backup, and the CA forgets an order after a week.
    pub fn judge_signing(&mut self, order: &PlannedOrder) {
        let has_one = self.issued.values().any(|issued| {
            let SignedCertificate { namespace, facts, .. } = &issued.certificate;
            let is_known =
                facts.not_before >= self.restored_at && (issued.is_downloaded || self.has_order(&issued.certificate));
            (namespace, &facts.hosts) == (&order.namespace, &order.hosts)
                && is_known
                && !issued.is_revoked
                && self.now < facts.renewal_time()
        });
        if has_one {
            self.break_rule(Rule::NothingIsSignedTwice, &format!("{order:?}"));
        }
    }

    fn has_order(&self, certificate: &SignedCertificate) -> bool {
        self.orders[certificate.chain.parse::<usize>().unwrap() - 1].start + WEEK > self.now
    }

    /// A host must be named from the last sixth of its certificate's time, and while it has none.
    pub fn judge_status(&mut self) {
        let mut endangered = BTreeSet::new();
        for (place, hosts) in &self.store.ingresses {
            let facts = self.store.secrets.get(place).map(|copy| &copy.facts);
            let facts = facts.filter(|facts| facts.not_after - self.now > self.lifetime / 6);
            let lacking = hosts.iter().filter(|host| facts.is_none_or(|facts| !facts.hosts.contains(host)));
            endangered.extend(lacking.map(|host| (place.1.clone(), host.clone())));
        }
        if endangered.is_empty() {
            return;
        }

        let named = self.status(|delay| {
            let is_limited = delay.obstacle == Some(Obstacle::WeeklyLimit);
            ((delay.request.secret.clone(), delay.host.to_owned()), is_limited, delay.host != delay.blamed)
        });
        for (host, is_limited, is_held) in named {
            endangered.remove(&host);
            self.seen.extend(is_limited.then_some("weekly limit").into_iter().chain(is_held.then_some("neighbour")));
        }
        if !endangered.is_empty() {
            self.break_rule(Rule::NoCertificateEndsUnnamed, &format!("{endangered:?}"));
        }
    }

    fn owner(&self, host: &str) -> Option<String> {
        self.store.ingresses.iter().find(|(_, hosts)| hosts.contains(host)).map(|(place, _)| place.0.clone())
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).unwrap()
    }

    fn uninstall(&mut self, host: &str) {
        for hosts in self.store.ingresses.values_mut() {
            hosts.remove(host);
        }
    }

    fn change(&mut self, backup: &mut Store, namespaces: &[&str]) {
        let (host, secret, other) = (self.pick(&HOSTS), self.pick(&SECRETS), self.pick(namespaces));
        let owner = self.owner(host).unwrap_or_else(|| other.to_owned());
        match self.random.random_range(0..20) {
            0..3 => self.ask(&owner, secret, host),
            3..5 => {
                self.uninstall(host);
                self.store.secrets.retain(|place, _| place.0 != owner);
                self.ask(&owner, secret, host);
            }
            5 => {
                for namespace in namespaces {
                    self.uninstall(host);
                    self.ask(namespace, secret, host);
                    self.play(20);
                }
            }
            6..10 => {
                self.uninstall(host);
                self.ask(other, secret, host);
            }
            10 => self.uninstall(host),
            11 => toggle(&mut self.full, &owner),
            12 | 13 => toggle(&mut self.bad, host),
            14 => self.ca_errors = self.pick(&[0.0, 0.0, 0.2, 0.5]),
            15 => self.deaths = self.pick(&[0.0, 0.0, 0.2, 0.5]),
            16 => self.change_leader(),
            17 => *backup = self.store.clone(),
            18 if self.random.random() => (self.store, self.restored_at) = (backup.clone(), self.now),
            // As after the recovery of the namespaces alone.
            18 if self.random.random() => (_, self.restored_at) = (std::mem::take(&mut self.store.records), self.now),
            _ => {
                self.issued
                    .values_mut()
                    .choose(&mut self.random)
                    .into_iter()
                    .for_each(|issued| issued.is_revoked = true);
            }
        }
    }
}

fn toggle(set: &mut BTreeSet<String>, name: &str) {
    if !set.remove(name) {
        set.insert(name.to_owned());
    }
}

fn play(seed: u64, bug: Option<PlantedBug>) -> World {
    let mut world = World::new(seed);
    world.bug = bug;
    world.lifetime = world.pick(&[10 * DAY, 45 * DAY, 90 * DAY]);
    world.probe_result = world.pick(&[None, None, Some(false), Some(true)]);
    let namespaces = &NAMESPACES[..world.pick(&[1, 2, 6])];
    let pauses = &[1, 20, 600, HOUR, DAY, world.lifetime / 5][..world.pick(&[3, 5, 6])];

    let mut backup = Store::default();
    for _ in 0..CHANGES {
        world.change(&mut backup, namespaces);
        let pause = world.pick(pauses);
        world.play(pause);
    }

    (world.ca_errors, world.deaths) = (0.0, 0.0);
    world.bad.clear();
    world.full.clear();
    world.play(WEEK + 2 * DAY);
    let left = world.status(|delay| delay.message());
    if !left.is_empty() {
        world.break_rule(Rule::EveryHostIsServedInTheEnd, &left.join("; "));
    }
    world
}

#[test]
fn no_history_of_certificates_breaks_a_rule() {
    let seeds = testkit::chosen_seeds().unwrap_or(1..=CI_SEEDS);
    let mut failures = Vec::new();
    let mut seen = BTreeSet::new();
    for seed in seeds.clone() {
        let world = play(seed, None);
        failures.extend(world.broken.iter().map(|(rule, text)| format!("SEED={seed}: {rule:?} {text}")));
        seen.extend(world.seen);
    }
    assert!(failures.is_empty(), "{} rules are broken:\n{}", failures.len(), failures.join("\n"));

    if seeds.count() as u64 >= CI_SEEDS {
        for outcome in ["probe", "refused copy", "adoption", "resumed order", "weekly limit", "neighbour"] {
            assert!(seen.contains(outcome), "no history has come to: {outcome}");
        }
    }
}

#[test]
fn each_rule_of_certificates_finds_a_planted_bug() {
    for (bug, rule) in [
        (PlantedBug::LeadersForgetTheHistory, Rule::NoLimitIsReached),
        (PlantedBug::KeepsOnlyCopies, Rule::NoLimitIsReached),
        (PlantedBug::KeepsNoPendingOrder, Rule::NothingIsSignedTwice),
        (PlantedBug::StatusTrustsTheRecord, Rule::NoCertificateEndsUnnamed),
        (PlantedBug::RecordsFollowTheOwner, Rule::NoNamespaceGetsAnothersKey),
        (PlantedBug::TriesACopyOnce, Rule::EveryHostIsServedInTheEnd),
    ] {
        assert!(
            (1..=CI_SEEDS).any(|seed| play(seed, Some(bug)).broken.contains_key(&rule)),
            "{rule:?} holds in spite of {bug:?}"
        );
    }
}

//! Servers that carry out the plan as real ones do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use cluster_settings::plan::{CheckAnswer, ClusterFacts, FollowPlan, OwnSettings, Proposal, next_to_restart};
use cluster_settings::{
    LocalUnset, Refusal, RuleBook, SavedSettings, ServerSettingsReport, SettingEffect, SettingRules, SettingValue,
    SettingValues, SettingsChange, SettingsRecord,
};

use crate::rules::Rule;

/// The servers' checks refuse this value for any key.
pub const BAD: &str = "bad";
pub const DEFAULT: &str = "0";
pub const RANGE: &str = "range";
/// All keys but the range.
pub const KEYS: [&str; 5] = ["audit", "backend", "backups", "plugins", "vip"];
const RESTARTS_MAX: usize = 20;

pub static BOOK: LazyLock<RuleBook> = LazyLock::new(|| {
    let spreading = |effect| SettingRules { spreads: true, ..SettingRules::of(effect) };
    let rules = [
        ("audit", spreading(SettingEffect::Restart)),
        ("backend", spreading(SettingEffect::Restart)),
        ("backups", SettingRules::of(SettingEffect::Loops)),
        ("plugins", SettingRules::of(SettingEffect::Restart)),
        ("vip", spreading(SettingEffect::Gateway)),
        (RANGE, SettingRules { is_range: true, ..spreading(SettingEffect::Restart) }),
    ];
    RuleBook {
        rules: rules.map(|(key, rules)| (key.to_owned(), rules)).into(),
        defaults: rules.map(|(key, _)| (key.to_owned(), value(DEFAULT))).into(),
        reaching_others: &["backend"],
    }
});

pub fn value(text: &str) -> SettingValue {
    SettingValue::new(vec![text.to_owned()])
}

pub fn text(values: &SettingValues, key: &str) -> String {
    BOOK.describe(key, values.get(key))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    FilesSkipChecks,
    StartsWithAllEdits,
    StartsWithAnyRange,
    OverlooksEdits,
    UnsetStoresDefault,
    IgnoresLocalUnset,
    OverlooksStoppedServers,
    ForgetsRefusal,
}

#[derive(Clone)]
pub struct Machine {
    pub files: SettingValues,
    pub saved: SavedSettings,
    pub unset: LocalUnset,
    pub process: Option<Process>,
}

#[derive(Clone)]
pub struct Process {
    own: OwnSettings,
    started: SettingValues,
    pub used: SettingValues,
    pending: Vec<String>,
    pub is_ready: bool,
}

#[derive(Clone, Default)]
pub struct World {
    pub record: SettingsRecord,
    pub machines: BTreeMap<String, Machine>,
    pub bug: Option<PlantedBug>,
    pub broken: Vec<(Rule, String)>,
    pub seen: BTreeSet<&'static str>,
}

impl World {
    pub fn names(&self) -> Vec<String> {
        self.machines.keys().cloned().collect()
    }

    pub fn machine(&mut self, name: &str) -> &mut Machine {
        self.machines.get_mut(name).unwrap()
    }

    fn running(&self) -> Vec<String> {
        self.names().into_iter().filter(|name| self.machines[name].process.is_some()).collect()
    }

    pub fn has_quorum(&self) -> bool {
        self.running().len() * 2 > self.machines.len()
    }

    fn has(&self, bug: PlantedBug) -> bool {
        self.bug == Some(bug)
    }

    fn facts(&self) -> ClusterFacts {
        ClusterFacts { record: self.record.clone(), members: self.names(), encrypts: true }
    }

    /// A join or a restore. Both refuse files that contradict the network's settings, so the user takes those keys out.
    pub fn arrive(&mut self, name: &str, mut files: SettingValues) {
        let shared = self.record.values(&BOOK);
        files.retain(|key, own| !["backend", RANGE].contains(&key.as_str()) || own.joined() == text(&shared, key));
        let saved = OwnSettings::new(name, &files, None, &BOOK).to_saved(&self.record, 0, &BOOK);
        self.machines.insert(name.to_owned(), Machine { files, saved, unset: LocalUnset::default(), process: None });
        self.start(name);
    }

    pub fn start(&mut self, name: &str) {
        let Machine { files, saved, unset, .. } = self.machine(name).clone();
        let mut own = OwnSettings::new(name, &files, Some(&saved), &BOOK);
        own.is_newcomer |= self.has(PlantedBug::OverlooksEdits);
        own.is_refused &= !self.has(PlantedBug::ForgetsRefusal);
        self.machine(name).process = None;
        if own.check_ranges(&saved.record, &BOOK).is_err() && !self.has(PlantedBug::StartsWithAnyRange) {
            self.seen.insert("refused start");
            return;
        }

        let unset = if self.has(PlantedBug::IgnoresLocalUnset) { LocalUnset::default() } else { unset };
        let plan = own.start(&unset.applied_to(&saved.record, name, &BOOK), &BOOK);
        let used = plan.cautious.filter(|_| !self.has(PlantedBug::StartsWithAllEdits)).unwrap_or(plan.wanted);
        let process = Process { own, started: used.clone(), used, pending: Vec::new(), is_ready: false };
        self.machine(name).process = Some(process);
        self.check_refused_values();
    }

    fn ask(&self, proposal: Proposal) -> Result<SettingsRecord, Refusal> {
        let answer = |name: &str| {
            let values = proposal.record.values_of(name, &BOOK);
            match proposal.keys.iter().find(|key| text(&values, key) == BAD) {
                _ if self.machines[name].process.is_none() => CheckAnswer::Silent,
                Some(key) => CheckAnswer::Objects(key.clone()),
                None => CheckAnswer::Agrees,
            }
        };
        let answers = self.machines.keys().map(|name| (name.clone(), answer(name))).collect();
        proposal.decide(answers)
    }

    pub fn command(&mut self, key: &str, text: Option<&str>) {
        let text = text.or(self.has(PlantedBug::UnsetStoresDefault).then_some(DEFAULT));
        let change = SettingsChange { values: [(key.to_owned(), text.map(value))].into() };
        match Proposal::of_command(&self.facts(), &change, &BOOK).and_then(|proposal| self.ask(proposal)) {
            Ok(record) => self.record = record,
            Err(_) => self.seen.extend(["refused command"]),
        }
    }

    fn publish(&mut self, own: &OwnSettings) -> OwnSettings {
        let unset = std::mem::take(&mut self.machine(&own.server).unset);
        for key in unset.change(&self.record, &BOOK).values.keys() {
            self.command(key, None);
            self.seen.insert("local unset");
        }

        for goal in own.goals(&BOOK) {
            let outcome = Proposal::of_files(&self.facts(), own, &goal, &BOOK).and_then(|proposal| {
                if self.has(PlantedBug::FilesSkipChecks) { Ok(proposal.record) } else { self.ask(proposal) }
            });
            if let Ok(record) = outcome {
                self.record = record;
                return goal;
            }
            self.seen.insert(if own.is_newcomer { "refused newcomer" } else { "refused edit" });
        }
        own.refused()
    }

    /// One look of a server at the store. Before it is ready, it restarts without waiting for its turn.
    pub fn follow(&mut self, name: &str) {
        let Some(mut process) = self.machines[name].process.clone().filter(|_| self.has_quorum()) else { return };
        if !process.is_ready || process.own.is_refused {
            process.own = self.publish(&process.own);
        }

        let wanted = process.own.values_in(&self.record, &BOOK);
        let plan = FollowPlan::new(&process.started, &process.used, &wanted, &BOOK);
        self.machine(name).saved = process.own.to_saved(&self.record, 0, &BOOK);
        if !process.is_ready && !plan.pending.is_empty() {
            return self.start(name);
        }

        if plan.effect.is_some() {
            process.used = plan.usable;
        }
        self.machine(name).process = Some(Process { pending: plan.pending, is_ready: true, ..process });
        self.check_refused_values();
    }

    /// Returns whether a server has restarted.
    fn restart_next(&mut self) -> bool {
        let report = |name: String| {
            let process = self.machines[&name].process.as_ref();
            let pending = process.map(|process| process.pending.clone()).unwrap_or_default();
            let ready_seconds = process.filter(|process| process.is_ready).map(|_| 60);
            ServerSettingsReport { name, pending, ready_seconds, ..Default::default() }
        };
        let asked = if self.has(PlantedBug::OverlooksStoppedServers) { self.running() } else { self.names() };
        let reports = Vec::from_iter(asked.into_iter().map(report));
        let Some(name) = next_to_restart(&reports, self.record.is_awaited) else { return false };

        if self.running() != self.names() {
            self.broken.push((Rule::RestartsAreSafeAndEnd, format!("{name} restarts while a server is down")));
        }
        self.seen.insert("restart in turn");
        self.start(name);
        true
    }

    /// Lets the servers work until nothing changes.
    pub fn settle(&mut self) {
        for _ in 0..RESTARTS_MAX {
            let before = self.record.clone();
            for name in self.names() {
                self.follow(&name);
            }

            let are_ready = self.machines.values().flat_map(|machine| &machine.process).all(|it| it.is_ready);
            if !self.has_quorum() || (are_ready && self.record == before && !self.restart_next()) {
                return;
            }
        }
        self.broken.push((Rule::RestartsAreSafeAndEnd, "the servers do not come to rest".to_owned()));
    }
}

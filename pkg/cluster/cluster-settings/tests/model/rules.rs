//! The promises of the settings.

use cluster_settings::SettingValues;

use crate::world::{BAD, BOOK, DEFAULT, KEYS, RANGE, World, text};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    RefusedValueHasNoEffect,
    EqualFilesGiveTheirState,
    EveryStateCanBeUndone,
    RestartsAreSafeAndEnd,
}

impl World {
    /// Until it is ready, a server may try the settings of its own API.
    pub fn check_refused_values(&mut self) {
        let shared = self.record.values(&BOOK);
        let processes = self.machines.values().flat_map(|machine| &machine.process);
        for (values, is_ready) in processes.map(|it| (&it.used, it.is_ready)).chain([(&shared, true)]) {
            let mut judged = KEYS.into_iter().filter(|key| is_ready || !["audit", "plugins"].contains(key));
            let has_moved = !text(values, RANGE).starts_with(DEFAULT);
            if let Some(key) = judged.find(|key| text(values, key) == BAD).or(has_moved.then_some(RANGE)) {
                self.broken.push((Rule::RefusedValueHasNoEffect, format!("{key} is {}", text(values, key))));
            }
        }
    }

    /// Writes the files on all servers and restarts them, as Ansible would.
    pub fn roll_out(&mut self, files: &SettingValues) {
        for name in self.names() {
            self.machine(&name).files.clone_from(files);
        }
        for name in self.names() {
            self.start(&name);
            self.settle();
        }
    }

    /// A key that no file has may keep the value of a lost server or of a snapshot. So may one that a refused newcomer had.
    pub fn check_equal_files(&mut self, files: &SettingValues) {
        let has_leftovers = ["loss", "restore", "refused newcomer"].iter().any(|event| self.seen.contains(event));
        for key in KEYS.into_iter().filter(|key| files.contains_key(*key) || !has_leftovers) {
            self.expect(Rule::EqualFilesGiveTheirState, key, files);
        }
    }

    pub fn check_unset(&mut self, files: &SettingValues) {
        for key in KEYS {
            self.command(key, None);
        }
        self.settle();
        for key in KEYS {
            self.expect(Rule::EveryStateCanBeUndone, key, files);
        }
    }

    /// Root gets a stopped server back to its own files, without any other server.
    pub fn check_local_unset(&mut self, name: &str) {
        let mut alone = World { broken: Vec::new(), ..self.clone() };
        alone.machines.retain(|other, _| other == name);
        let machine = alone.machine(name);
        machine.files = machine.saved.own.clone();
        for key in KEYS {
            machine.unset.add(key, &machine.saved.record, &BOOK).unwrap();
        }

        let files = machine.files.clone();
        alone.start(name);
        for key in KEYS {
            alone.expect(Rule::EveryStateCanBeUndone, key, &files);
        }
        self.broken.extend(alone.broken);
    }

    fn expect(&mut self, rule: Rule, key: &str, files: &SettingValues) {
        let expected = text(files, key);
        for (name, machine) in &self.machines {
            let used = machine.process.as_ref().map(|process| text(&process.used, key));
            if used.as_ref() != Some(&expected) {
                self.broken.push((rule, format!("{name} uses {used:?} as {key}, and its files have {expected}")));
            }
        }
    }
}

//! The parts that each server leaves out by itself. A part's objects are removed only when no server runs it.

use super::SettingsRecord;

impl SettingsRecord {
    /// `given` are in the server's files, and `implied` follow from its role. Until a server has given one, nothing is kept.
    pub fn note_local_items(&mut self, server: &str, given: &[String], implied: &[&str]) {
        if !given.is_empty() || self.has_local_items() {
            let items = given.iter().cloned().chain(implied.iter().map(|item| (*item).to_owned()));
            self.local_items.insert(server.to_owned(), items.collect());
        }
    }

    pub fn has_local_items(&self) -> bool {
        !self.local_items.is_empty()
    }

    pub fn local_items_of_all(&self, members: &[String]) -> Vec<String> {
        let items_of = |server: &String| self.local_items.get(server).cloned().unwrap_or_default();
        let mut items = members.first().map(items_of).unwrap_or_default();
        items.retain(|item| members.iter().all(|server| items_of(server).contains(item)));
        items
    }
}

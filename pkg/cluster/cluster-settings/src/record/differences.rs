//! How a server's files and values differ from the cluster's.

use super::{SettingsRecord, StatementSource};
use crate::messages::Difference;
use crate::rules::RuleBook;
use crate::value::SettingValues;

impl SettingsRecord {
    /// `own` has the values of the server's files.
    pub fn differences(&self, server: &str, own: &SettingValues, book: &RuleBook) -> Vec<Difference> {
        let shared = self.values(book);
        let used = self.values_of(server, book);
        let mut differences = Vec::new();
        for (key, rules) in &book.rules {
            let differs = |values: &SettingValues| !book.are_equal(key, values.get(key), shared.get(key));
            let shown = |values: &SettingValues| book.describe(key, values.get(key));
            // Only a command can give the cluster a local item.
            let common_part = |values: &SettingValues| {
                let mut value = values.get(key)?.clone();
                value.texts.retain(|item| !rules.local_items.contains(&item.as_str()));
                Some(value)
            };
            let is_overruled = own.contains_key(key) && differs(own) && common_part(own) != common_part(&shared);

            let clusters = if rules.is_secret { "another value".to_owned() } else { shown(&shared) };
            let text = if differs(&used) {
                format!("uses {} as {key}, and the cluster {clusters}", shown(&used))
            } else if is_overruled && !rules.adds_up {
                format!("has {} as {key} in its files, but uses {clusters} from a later change", shown(own))
            } else {
                continue;
            };
            differences.push(Difference { text, remedy: self.remedy(key, book) });
        }
        differences
    }

    fn remedy(&self, key: &str, book: &RuleBook) -> String {
        let mut statements = self.keys.get(key).into_iter().flat_map(|history| &history.0);
        let is_of_files = statements.all(|statement| matches!(statement.source, StatementSource::Server(_)));
        if is_of_files || book.has(key, |rules| rules.is_range) {
            format!(
                "Give {key} one value in the files of all servers, and run `systemctl restart coracle` after each edit."
            )
        } else {
            format!("Run `coracle settings unset {key}` so that the files hold, or put the cluster's value into them.")
        }
    }
}

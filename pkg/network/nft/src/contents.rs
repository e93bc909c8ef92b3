//! The changing part of a table as a value.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::TableObjects;

/// Chains, sets and elements of a table. `S` names the sets and maps that have elements: a `String`, or an enum where all
/// of them are known.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TableContents<S> {
    /// Chain → its rules.
    pub chains: BTreeMap<String, Vec<String>>,
    /// Set → its declaration, such as `type ipv4_addr;`. Sets that always exist are not listed.
    pub sets: BTreeMap<String, String>,
    /// Set or map → key → value; sets have empty values.
    pub elements: BTreeMap<S, BTreeMap<String, String>>,
}

impl<S> Default for TableContents<S> {
    fn default() -> Self {
        Self { chains: BTreeMap::new(), sets: BTreeMap::new(), elements: BTreeMap::new() }
    }
}

impl<S: AsRef<str> + Clone + Ord> TableContents<S> {
    /// Adds the contents of `other`. If both have an element, the existing one stays.
    pub fn merge(&mut self, other: &Self) {
        self.chains.extend(other.chains.iter().map(|(name, rules)| (name.clone(), rules.clone())));
        self.sets.extend(other.sets.iter().map(|(name, declaration)| (name.clone(), declaration.clone())));
        for (set, elements) in &other.elements {
            let mine = self.elements.entry(set.clone()).or_default();
            for (key, value) in elements {
                mine.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
    }

    pub fn insert(&mut self, set: S, key: String, value: String) {
        self.elements.entry(set).or_default().insert(key, value);
    }

    /// The script that recreates `table` (family and name) with its fixed part `base` and these contents.
    pub fn to_script(&self, table: &str, base: &str) -> String {
        let mut script = format!("add table {table}\ndelete table {table}\n{base}");
        Self::default().difference(self, table, &mut script);
        script
    }

    /// The same, but those sets that the kernel has already keep the elements that packets have added. `None` if `present`
    /// has none of them.
    pub fn to_script_keeping_sets(&self, present: &TableObjects, table: &str, base: &str) -> Option<String> {
        let mut kept = Self::default();
        let shared = self.sets.iter().filter(|(name, _)| present.sets.contains(*name));
        kept.sets.extend(shared.map(|(name, declaration)| (name.clone(), declaration.clone())));
        if kept.sets.is_empty() {
            return None;
        }

        let mut script = format!("flush table {table}\n");
        for name in &present.maps {
            // On older kernels, the elements of a deleted map still hold their chains.
            line(&mut script, format_args!("flush map {table} {name}\ndelete map {table} {name}"));
        }
        for name in present.sets.iter().filter(|name| !kept.sets.contains_key(*name)) {
            line(&mut script, format_args!("delete set {table} {name}"));
        }
        for name in &present.chains {
            line(&mut script, format_args!("delete chain {table} {name}"));
        }

        script.push_str(base);
        kept.difference(self, table, &mut script);
        Some(script)
    }

    /// The script that changes these contents of `table` to `wanted`; `None` if they are equal.
    pub fn script_to(&self, wanted: &Self, table: &str) -> Option<String> {
        let mut script = String::new();
        self.difference(wanted, table, &mut script);
        (!script.is_empty()).then_some(script)
    }

    /// The order matters within a transaction: chains and sets are created before the rules that refer to them, and
    /// deleted after.
    fn difference(&self, wanted: &Self, table: &str, script: &mut String) {
        for (name, declaration) in changed(&self.sets, &wanted.sets) {
            line(script, format_args!("add set {table} {name} {{ {declaration} }}"));
        }
        for name in wanted.chains.keys().filter(|name| !self.chains.contains_key(*name)) {
            line(script, format_args!("add chain {table} {name}"));
        }
        for (name, rules) in changed(&self.chains, &wanted.chains) {
            if self.chains.contains_key(name) {
                line(script, format_args!("flush chain {table} {name}"));
            }
            for rule in rules {
                line(script, format_args!("add rule {table} {name} {rule}"));
            }
        }
        self.change_elements(wanted, table, script);
        let removed: Vec<_> = self.chains.keys().filter(|name| !wanted.chains.contains_key(*name)).collect();
        // Chains may refer to each other: flush all before deleting any.
        for verb in ["flush", "delete"] {
            for name in &removed {
                line(script, format_args!("{verb} chain {table} {name}"));
            }
        }
        for name in self.removed_sets(wanted) {
            line(script, format_args!("delete set {table} {name}"));
        }
    }

    fn removed_sets<'a>(&'a self, wanted: &'a Self) -> impl Iterator<Item = &'a String> {
        self.sets.keys().filter(|name| !wanted.sets.contains_key(*name))
    }

    fn change_elements(&self, wanted: &Self, table: &str, script: &mut String) {
        let empty = BTreeMap::new();
        for (set, old) in &self.elements {
            // Elements disappear with their set.
            if self.removed_sets(wanted).any(|removed| removed == set.as_ref()) {
                continue;
            }
            let new = wanted.elements.get(set).unwrap_or(&empty);
            let gone = old.iter().filter(|(key, value)| new.get(*key) != Some(*value));
            write_elements(script, "delete", table, set.as_ref(), gone);
        }
        for (set, new) in &wanted.elements {
            let old = self.elements.get(set).unwrap_or(&empty);
            write_elements(script, "add", table, set.as_ref(), changed(old, new));
        }
    }
}

/// The entries of `new` that `old` lacks or has with another value.
fn changed<'a, V: PartialEq>(
    old: &'a BTreeMap<String, V>,
    new: &'a BTreeMap<String, V>,
) -> impl Iterator<Item = (&'a String, &'a V)> {
    new.iter().filter(|(key, value)| old.get(*key) != Some(*value))
}

/// A set without a name, for a rule. Returns `None` if it is empty, which nft refuses.
pub fn set_of(items: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let texts = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    (!texts.is_empty()).then(|| format!("{{ {} }}", texts.join(", ")))
}

fn line(script: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a String cannot fail.
    let _ = writeln!(script, "{text}");
}

fn write_elements<'a>(
    script: &mut String,
    verb: &str,
    table: &str,
    set: &str,
    elements: impl Iterator<Item = (&'a String, &'a String)>,
) {
    let texts: Vec<String> =
        elements.map(|(key, value)| if value.is_empty() { key.clone() } else { format!("{key} : {value}") }).collect();
    if !texts.is_empty() {
        line(script, format_args!("{verb} element {table} {set} {{ {} }}", texts.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(chains: &[(&str, &str)], sets: &[&str], elements: &[(&str, &str)]) -> TableContents<String> {
        let mut all = TableContents::default();
        for (name, rule) in chains {
            all.chains.insert((*name).to_owned(), vec![(*rule).to_owned()]);
        }
        for name in sets {
            all.sets.insert((*name).to_owned(), "type ipv4_addr;".to_owned());
        }
        for (set, key) in elements {
            all.insert((*set).to_owned(), (*key).to_owned(), String::new());
        }
        all
    }

    #[test]
    fn a_script_creates_before_use_and_deletes_after() {
        let old =
            contents(&[("a", "jump b"), ("b", "ip saddr @s accept")], &["s"], &[("s", "192.0.2.1"), ("fixed", "1")]);
        let new = contents(&[("a", "ip saddr @t accept")], &["t"], &[("t", "192.0.2.2"), ("fixed", "2")]);
        let script = old.script_to(&new, "ip test").expect("they differ");
        let lines: Vec<&str> = script.lines().collect();
        let expected = [
            "add set ip test t { type ipv4_addr; }",
            "flush chain ip test a",
            "add rule ip test a ip saddr @t accept",
            "delete element ip test fixed { 1 }",
            "add element ip test fixed { 2 }",
            "add element ip test t { 192.0.2.2 }",
            "flush chain ip test b",
            "delete chain ip test b",
            "delete set ip test s",
        ];
        assert_eq!(lines, expected);
        assert_eq!(new.script_to(&new, "ip test"), None);
    }
}

//! Compares what Coracle serves with upstream's names: each is served, or else the manual lists it as absent.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::host::repository;

type Names = BTreeSet<String>;

/// As upstream, only groups with a limit of swap have this key, and not every kernel has such limits.
const OPTIONAL_KEYS: [&str; 2] = ["pods.*.swapAvailableBytes", "node.systemContainers.swap.swapAvailableBytes"];

/// The names and patterns in the first column of the manual's table.
pub struct AbsentNames(Vec<String>);

impl AbsentNames {
    pub fn read() -> anyhow::Result<Self> {
        let manual = std::fs::read_to_string(repository().join("docs/reference/monitoring.md"))?;
        let (_, section) = manual.split_once("\n## Absent metrics\n").context("the manual lists no absent metrics")?;
        let lines = section.lines().take_while(|line| !line.starts_with('#'));
        let cells = lines.filter_map(|line| line.strip_prefix('|')?.split('|').next());
        Ok(Self(cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()))
    }

    /// `get` returns the text at a path of `upstream.txt`.
    pub fn check_metrics(&self, get: impl Fn(&str) -> anyhow::Result<String>) -> anyhow::Result<()> {
        let mut sections: Vec<(&str, Names)> = Vec::new();
        for line in facts(include_str!("upstream.txt")) {
            match sections.last_mut().filter(|_| !line.ends_with(']')) {
                Some((_, names)) => names.extend(line.split(' ').map(str::to_owned)),
                None => sections.push((line, Names::new())),
            }
        }

        for (heading, upstream) in sections {
            let mut served = Names::new();
            for path in heading.trim_matches(['!', '[', ']']).split(' ') {
                let text = get(path)?;
                let names = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
                served.extend(names.map(str::to_owned));
            }
            self.compare(&upstream, &served, heading.starts_with('!')).with_context(|| heading.to_owned())?;
        }
        Ok(())
    }

    pub fn check_summary(&self, summary: &Value) -> anyhow::Result<()> {
        let (mut upstream, mut served) = (Names::new(), Names::new());
        self.add_keys_of_type("Summary", "", &mut upstream)?;
        add_keys(summary, "", &mut served);
        for keys in [&mut upstream, &mut served] {
            keys.retain(|key| !OPTIONAL_KEYS.iter().any(|pattern| matches(pattern, key)));
        }
        self.compare(&upstream, &served, true).context("/stats/summary")
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| matches(pattern, name))
    }

    fn compare(&self, upstream: &Names, served: &Names, has_no_others: bool) -> anyhow::Result<()> {
        let missing = Vec::from_iter(upstream.difference(served).filter(|name| !self.has(name)));
        ensure!(missing.is_empty(), "neither served nor listed as absent in docs/reference/monitoring.md: {missing:?}");

        let present = Vec::from_iter(served.iter().filter(|name| self.has(name)));
        ensure!(present.is_empty(), "served, but listed as absent in docs/reference/monitoring.md: {present:?}");

        let others = Vec::from_iter(served.difference(upstream));
        ensure!(!has_no_others || others.is_empty(), "upstream has no such names: {others:?}");
        Ok(())
    }

    /// An absent key stands for those below it.
    fn add_keys_of_type(&self, name: &str, prefix: &str, keys: &mut Names) -> anyhow::Result<()> {
        let fields = facts(include_str!("summary.txt")).find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        for field in fields.with_context(|| format!("summary.txt lacks the type {name}"))?.split(' ') {
            let (key, inner) = field.split_once(':').unwrap_or((field, ""));
            let key = format!("{prefix}{key}");
            if !inner.is_empty() && !self.has(&key) {
                self.add_keys_of_type(inner, &format!("{key}."), keys)?;
            }
            keys.insert(key);
        }
        Ok(())
    }
}

fn facts(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// A pattern may have one `*`.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == name,
    }
}

/// The items of a list add up, and `null` is no value.
fn add_keys(value: &Value, prefix: &str, keys: &mut Names) {
    for item in value.as_array().into_iter().flatten() {
        add_keys(item, prefix, keys);
    }
    for (key, inner) in value.as_object().into_iter().flatten().filter(|(_, inner)| !inner.is_null()) {
        add_keys(inner, &format!("{prefix}{key}."), keys);
        keys.insert(format!("{prefix}{key}"));
    }
}

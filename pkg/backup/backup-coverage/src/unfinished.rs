//! The marks that a recovery leaves until it has ended.

use serde_json::Value;

/// The file in the data directory of a server whose store is recovered.
pub const JOURNAL: &str = "recovery.json";
/// The start of the annotation that a Namespace has for each recovery in it. Its value is JSON with a `command`.
pub const MARK: &str = "recovery.coracle.io/";
/// The value of `--version` that keeps all as it is.
pub const CURRENT: &str = "current";

/// The command that gives up the recoveries in a namespace, or that of the cluster.
pub fn way_out(namespace: Option<&str>) -> String {
    format!("coracle recover {}--version {CURRENT}", namespace.map(|name| format!("-n {name} ")).unwrap_or_default())
}

/// The command that goes on, if the annotation is such a mark.
pub fn command_of(key: &str, value: &str) -> Option<String> {
    key.strip_prefix(MARK)?;
    let mark: Value = serde_json::from_str(value).ok()?;
    mark["command"].as_str().filter(|command| command.starts_with("coracle recover ")).map(str::to_owned)
}

/// The command that goes on, if the [`JOURNAL`] is that of the running `cluster`.
pub fn command_in_journal(journal: &[u8], cluster: u64) -> Option<String> {
    let journal: Value = serde_json::from_slice(journal).ok()?;
    let is_restored = journal["replaced"] != cluster && journal["restored"].as_u64().is_none_or(|id| id == cluster);
    let goal = journal["goal"].as_str()?;
    is_restored.then(|| format!("coracle recover {goal}").trim_end().to_owned())
}

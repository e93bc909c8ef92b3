//! Fails a scenario in which the API server refused a write of Coracle's own loops as invalid or forbidden.

use std::path::Path;

use anyhow::ensure;

/// Refusals that scenarios provoke: the scenario's name, and a part of the warning.
const EXPECTED: &[(&str, &str)] = &[
    // A node that boots starts its last known pods, and asks for their tokens. The test has deleted these pods.
    ("clusters", "cannot create resource \\\"serviceaccounts/token\\\""),
];

/// Returns the warnings about refused writes in a log.
pub fn logged(log: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().filter(|line| line.contains(client::refusals::WARNING)).map(str::to_owned).collect()
}

/// Fails unless the scenario expects all these warnings.
pub fn check(scenario: &str, warnings: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
    let is_expected = |line: &str| EXPECTED.iter().any(|(name, part)| *name == scenario && line.contains(part));
    let unexpected: Vec<String> = warnings.into_iter().filter(|line| !is_expected(line)).collect();
    ensure!(unexpected.is_empty(), "writes of loops were refused:\n{}", unexpected.join("\n"));
    Ok(())
}

/// Checks the logs of all hosts of this run.
pub fn check_hosts(scenario: &str) -> anyhow::Result<()> {
    let hosts = std::fs::read_dir(crate::host::work_dir())?.flatten();
    check(scenario, hosts.flat_map(|host| logged(&host.path().join("coracle.log"))))
}

//! Fails a scenario in which the API server refused a write of Coracle's own loops as invalid or forbidden.

use std::path::Path;

use anyhow::ensure;

/// Refusals that scenarios provoke: the scenario's name, and parts of the warning. An empty name stands for all.
const EXPECTED: &[(&str, &[&str])] = &[
    // A node asks for the token of a pod that a test has just deleted by force, or while the node was off.
    ("", &["/token\"", "no relationship found"]),
    ("an_old_release_is_refused_until_all_stop", &["runs a release of Coracle before"]),
    ("conformance", &["replicas-quota-exceeded/pods", "exceeded quota"]),
    ("volumes_survive_kills", &["/volumeoperations/", "the test holds this step"]),
    ("a_power_cut_is_predicted", &["/limited/pods", "exceeded quota"]),
    ("an_editor_harms_no_other_team", &["/namespaces/rival/"]),
    ("signed_certificates_are_kept", &["/full/secrets", "exceeded quota"]),
];

/// Returns the warnings about refused writes in a log.
pub fn logged(log: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().filter(|line| line.contains(client::refusals::WARNING)).map(str::to_owned).collect()
}

/// Fails unless the scenario expects all these warnings.
pub fn check(scenario: &str, warnings: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
    let expected = || EXPECTED.iter().filter(|(name, _)| name.is_empty() || *name == scenario);
    let is_expected = |line: &str| expected().any(|(_, parts)| parts.iter().all(|part| line.contains(part)));
    let unexpected: Vec<String> = warnings.into_iter().filter(|line| !is_expected(line)).collect();
    ensure!(unexpected.is_empty(), "writes of loops were refused:\n{}", unexpected.join("\n"));
    Ok(())
}

/// Checks the logs of all hosts of this run.
pub fn check_hosts(scenario: &str) -> anyhow::Result<()> {
    let hosts = std::fs::read_dir(crate::host::work_dir())?.flatten();
    check(scenario, hosts.flat_map(|host| logged(&host.path().join("coracle.log"))))
}

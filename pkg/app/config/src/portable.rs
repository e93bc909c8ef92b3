//! The settings that a machine passes on to the one that replaces it.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::CommandFactory as _;
use serde_json::json;

use crate::Cli;
use crate::effective::EffectiveSettings;
use crate::scope::ClusterScope;

/// These describe one machine, or its way into the cluster.
const NOT_PORTABLE: &str = "config server token token-file cluster-init cluster-reset cluster-reset-restore-path \
    node-name node-ip node-external-ip node-external-dns node-internal-dns provider-id advertise-address bind-address";
/// The service writes these files, or the machine has its own.
const NOT_INPUTS: [&str; 4] = ["write-kubeconfig", "audit-log-path", "resolv-conf", "watchdog-device"];
const INPUT_DIRECTORIES: [&str; 3] =
    ["containerd-config-dir", "image-credential-provider-bin-dir", "pod-manifest-path"];

#[derive(Default)]
pub struct PortableSettings {
    /// A configuration file with the values that differ from the defaults.
    pub text: String,
    /// The files and directories that it names, and that a start reads.
    pub inputs: Vec<PathBuf>,
}

impl PortableSettings {
    /// Leaves out the cluster's settings, which a machine gets when it joins.
    pub fn of(role: &str, effective: &EffectiveSettings) -> anyhow::Result<Self> {
        let mut cli = Cli::command();
        cli.build();
        let mut portable = Self::default();

        for flag in cli.find_subcommand(role).context("the role is unknown")?.get_arguments() {
            let Some((key, value)) = flag.get_long().and_then(|key| effective.values.get_key_value(key)) else {
                continue;
            };
            let mut texts = value.texts.clone();
            if let (Some(ClusterScope(rules)), "server") = (flag.get(), role) {
                texts.retain(|item| rules.local_items.contains(&item.as_str()));
            }
            let defaults: Vec<_> = flag.get_default_values().iter().map(|text| text.to_string_lossy()).collect();
            if texts.is_empty()
                || texts.join(",") == defaults.join(",")
                || NOT_PORTABLE.split(' ').any(|own| own == key)
            {
                continue;
            }

            writeln!(portable.text, "{key}: {}", if value.is_list { json!(texts) } else { json!(texts.join(",")) })?;
            let is_file = flag.get_value_names().is_some_and(|names| names == ["FILE"]);
            if is_file && !NOT_INPUTS.contains(&key.as_str()) || INPUT_DIRECTORIES.contains(&key.as_str()) {
                portable.inputs.extend(texts.iter().map(PathBuf::from));
            }
        }
        Ok(portable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::pretend;
    use crate::invocation::ServiceInvocation;

    #[test]
    fn a_successor_gets_neither_identity_nor_tokens_nor_the_clusters_settings() {
        let invocation = ServiceInvocation {
            source: String::new(),
            arguments: ["server", "--max-pods=7"].map(str::to_owned).into(),
            environment: [("CORACLE_TOKEN".to_owned(), "secret".to_owned())].into(),
            directory: "/".into(),
        };
        let file = "node-name: a\ncluster-init: true\nvip: 192.0.2.1\nprivate-registry: /srv/r.yaml";
        let effective = EffectiveSettings::of(&invocation, &pretend(&[("/etc/coracle/config.yaml", file)])).unwrap();
        let portable = PortableSettings::of("server", &effective).unwrap();

        let lines: std::collections::BTreeSet<_> = portable.text.lines().collect();
        assert_eq!(lines, ["max-pods: \"7\"", "private-registry: \"/srv/r.yaml\""].into());
        assert_eq!(portable.inputs, [PathBuf::from("/srv/r.yaml")]);
        for key in NOT_PORTABLE.split(' ').chain(NOT_INPUTS).chain(INPUT_DIRECTORIES) {
            assert!(effective.values.contains_key(key), "{key} is no flag");
        }
    }
}

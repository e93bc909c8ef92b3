//! The flags of `coracle settings`, and the changes that they ask for.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, Command, CommandFactory as _, FromArgMatches as _, Subcommand};
use cluster_settings::SettingsChange;

use crate::cluster_wide::{self, RULES};
use crate::config_sources::{self, Settings};
use crate::config_values::ConfigValue;
use crate::given_flags::{GivenFlags, SWITCHED_OFF};
use crate::joining::AdminOptions;
use crate::store::StoreOutputFormat;
use crate::{Cli, config_file, config_keys, k3s};

/// The parts that a command cannot disable for all servers.
const ONLY_IN_FILES: [&str; 2] = ["offline-secrets", "peer-checks"];

#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct SettingsOptions {
    #[command(subcommand)]
    pub action: Option<SettingsAction>,
    /// Print only the value of this key, even a secret one; a list has a line for each item
    #[arg(long, value_name = "KEY")]
    pub get: Option<String>,
    /// Output format
    #[arg(long, short = 'o', value_enum, default_value_t, conflicts_with = "get", value_name = "FORMAT")]
    pub output: StoreOutputFormat,
    /// Print tokens and keys too
    #[arg(long)]
    pub show_secrets: bool,
    /// server or agent with flags, as if started from this shell [default: the systemd service, or else the running process]
    #[arg(trailing_var_arg = true, value_name = "ROLE")]
    pub command: Vec<String>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum SettingsAction {
    /// Show the settings that all servers share, where each comes from, and the servers that differ
    #[command(alias = "ls")]
    List {
        /// Output format
        #[arg(long, short = 'o', value_name = "FORMAT", default_value = "table")]
        output: StoreOutputFormat,
        #[command(flatten)]
        admin: AdminOptions,
    },
    /// Change settings on all servers, and wait until they use them
    Set {
        /// A key of config.yaml with its value, such as volume-backups=true or tls-san=a.example,b.example
        #[arg(value_name = "KEY=VALUE", required_unless_present = "file")]
        pairs: Vec<String>,
        /// File with keys as in config.yaml, or - for standard input. Use it for secrets
        #[arg(long, short = 'f', value_name = "FILE")]
        file: Option<PathBuf>,
        #[command(flatten)]
        admin: AdminOptions,
    },
    /// Take back `set`, so that the servers' files or the defaults hold. It also works on a stopped server
    Unset {
        /// The keys
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        admin: AdminOptions,
    },
}

/// The change of `coracle settings set`. The servers check how the values fit the others.
pub fn to_values(pairs: &[String], file: Option<&PathBuf>) -> anyhow::Result<SettingsChange> {
    let mut settings = match file {
        Some(path) if path.as_os_str() == "-" => config_sources::merge([(path, Ok(std::io::stdin()))].into_iter())?,
        _ => config_sources::merge(file.into_iter().map(|path| (path, File::open(path))))?,
    };
    let mut of_arguments = Settings::new();
    for pair in pairs {
        let (key, text) =
            pair.split_once('=').context("give each setting as KEY=VALUE, and quote a value with spaces")?;
        let (value, _) = of_arguments.entry(key.to_owned()).or_insert((ConfigValue::Texts(Vec::new()), "set".into()));
        *value = value.clone().and(ConfigValue::Texts(vec![text.to_owned()]));
    }
    settings.extend(of_arguments);

    for (key, (value, _)) in &settings {
        if let ConfigValue::Texts(texts) = value
            && RULES.defaults.get(key).is_some_and(|default| default.is_off())
        {
            ensure!(k3s::boolean(&texts.join(",")).is_some(), "{key} is either true or false");
        }
        let is_empty = matches!(value, ConfigValue::Texts(texts) if texts.concat().is_empty());
        ensure!(!is_empty, "{key} has no value; `coracle settings unset {key}` takes a command back");
    }
    let values = cluster_wide::values_in(&flags_of(&settings)?)?;
    ensure!(!values.is_empty(), "nothing to change: no key is a setting of the cluster");
    Ok(SettingsChange { values: values.into_iter().map(|(key, value)| (key, Some(value))).collect() })
}

/// The change of `coracle settings unset`.
pub fn to_unset(keys: &[String]) -> anyhow::Result<SettingsChange> {
    let mut change = SettingsChange { values: Default::default() };
    for key in keys {
        if let Some((key, _)) = key.split_once('=') {
            bail!("unset takes only keys, without values; `coracle settings unset {key}` takes back the whole key");
        }
        if let Some(problem) = config_keys::unknown(&Cli::command(), key) {
            bail!(problem);
        }
        let key = match k3s::table::foreign(key).map(|row| row.rule) {
            Some(k3s::table::K3sFlagRule::Flag(own)) => own,
            Some(_) if RULES.rules.contains_key(key) => key,
            Some(_) => bail!("{key} is a key of k3s; `coracle settings list` shows the keys that it stands for"),
            None => key,
        };
        check_scope(key)?;
        change.values.insert(key.to_owned(), None);
    }
    Ok(change)
}

fn check_scope(key: &str) -> anyhow::Result<()> {
    ensure!(
        RULES.rules.contains_key(key),
        "{key} is a setting of each machine; change it in that machine's config.yaml"
    );
    Ok(())
}

/// Translates and parses the keys as a server's start does. Refuses all that the cluster would not keep.
fn flags_of(settings: &Settings) -> anyhow::Result<GivenFlags> {
    let mut cli = Cli::command();
    cli.build();
    let (line, problems) = config_file::with_usable_settings(&cli, vec!["coracle".into(), "server".into()], settings);
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    for key in settings.keys().filter(|key| k3s::table::foreign(key).is_none()) {
        check_scope(key)?;
    }

    let server = cluster_wide::server_command();
    let matches =
        Command::new("set").args(server.get_arguments().map(config_keys::alone)).try_get_matches_from(&line[1..]);
    let given = GivenFlags::from_arg_matches(&matches.map_err(|error| anyhow!(config_keys::summary(&error)))?)?;
    for flag in server.get_arguments().filter(|flag| flag.get_id() != SWITCHED_OFF) {
        let key = flag.get_long().unwrap_or_default();
        for text in given.texts(flag.get_id().as_str()).iter().map(|text| text.to_string_lossy()) {
            check_scope(key)?;
            let rules = &RULES.rules[key];
            ensure!(key != "disable" || !ONLY_IN_FILES.contains(&&*text), "{key}: {text} is a setting of each machine");
            ensure!(!rules.is_file || PathBuf::from(&*text).is_file(), "{key}: {text} is no file on this machine");
        }
    }
    Ok(given)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_takes_no_value() {
        let refusal = to_unset(&["disable=spare-pods".to_owned()]).err().unwrap().to_string();
        assert!(refusal.contains("only keys") && refusal.contains("unset disable`"), "{refusal}");
    }

    #[test]
    fn keys_that_k3s_has_too_can_be_unset() {
        for key in ["disable", "flannel-backend"] {
            let change = to_unset(&[key.to_owned()]).unwrap();
            assert!(change.values.len() == 1 && change.values[key].is_none(), "{key}");
        }

        let refusal = to_unset(&["kube-apiserver-arg".to_owned()]).err().unwrap().to_string();
        assert!(refusal.contains("is a key of k3s"), "{refusal}");
    }

    #[test]
    fn a_change_has_only_valid_settings_of_the_cluster() {
        let cases = [
            ("volume-backups=no vip-spread=true", "vip-spread=true volume-backups=false"),
            ("tls-san=a,b tls-san=c", "tls-san=a,b,c"),
            ("disable=traefik etcd-snapshot-retention=9", "disable=ingress snapshot-retention=9"),
            ("volume-backup=true", "did you mean \"volume-backups\""),
            ("snapshot-retention=many", "invalid value 'many'"),
            ("node-name=a", "setting of each machine"),
            ("kubelet-arg=max-pods=9", "max-pods is a setting of each machine"),
            ("disable=peer-checks", "setting of each machine"),
            ("audit-policy-file=/no/such/file", "is no file"),
            ("vip=", "settings unset vip"),
            ("volume-backups=maybe", "either true or false"),
            ("vip", "KEY=VALUE"),
        ];
        for (line, expected) in cases {
            let shown = |(key, value): (String, Option<_>)| format!("{key}={}", RULES.describe(&key, value.as_ref()));
            let found = match to_values(&Vec::from_iter(line.split(' ').map(str::to_owned)), None) {
                Ok(change) => Vec::from_iter(change.values.into_iter().map(shown)).join(" "),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{line}: {found}");
        }
    }
}

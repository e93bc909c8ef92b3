//! Converts between a server's flags and the settings of its cluster.

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::{Context as _, anyhow};
use clap::builder::Resettable::Reset;
use clap::{Arg, Args as _, Command, FromArgMatches as _};
use cluster_settings::{RuleBook, SettingRules, SettingValue, SettingValues};

use crate::given_flags::{GivenFlags, SWITCHED_OFF};
use crate::scope::ClusterScope;
use crate::{ServerOptions, config_keys};

/// The cluster-wide flags, as they are declared.
pub static RULES: LazyLock<RuleBook> = LazyLock::new(|| {
    let mut book =
        RuleBook { reaching_others: &["cluster-domain", "flannel-backend", "store-quota"], ..RuleBook::default() };
    for (key, flag, rules) in cluster_flags(&server_command()) {
        book.rules.insert(key.to_owned(), rules);
        let default = match flag.get_default_values() {
            _ if is_switch(flag) => vec!["false".to_owned()],
            [text] => text.to_string_lossy().split(',').map(str::to_owned).collect(),
            _ => continue,
        };
        book.defaults.insert(key.to_owned(), SettingValue::new(default));
    }
    book
});

/// The flags of a server, without their variables.
pub(crate) fn server_command() -> Command {
    ServerOptions::augment_args(Command::new("server")).mut_args(|flag| flag.env(Reset))
}

fn cluster_flags(command: &Command) -> impl Iterator<Item = (&str, &Arg, SettingRules)> {
    command.get_arguments().filter_map(|flag| Some((flag.get_long()?, flag, flag.get::<ClusterScope>()?.0)))
}

fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values()
}

fn is_local(item: &OsStr, rules: &SettingRules) -> bool {
    rules.local_items.iter().any(|local| item == *local)
}

/// The cluster-wide values among these flags, with the contents of their files.
pub(crate) fn values_in(given: &GivenFlags) -> anyhow::Result<SettingValues> {
    let mut values = SettingValues::new();
    for (key, flag, rules) in cluster_flags(&server_command()) {
        let id = flag.get_id().as_str();
        let texts = given.texts(id);
        let value = match texts {
            [] if given.texts(SWITCHED_OFF).iter().any(|off| off == key) => SettingValue::new(vec!["false".to_owned()]),
            [] => continue,
            // A shell may have the variables of AWS for another purpose.
            _ if given.is_from_variable(id) && given.texts("etcd_s3").is_empty() => continue,
            // A pipe can be read only once, and the reader of the flag reports a missing file.
            [path] if rules.is_file && !Path::new(path).is_file() => continue,
            [path] if rules.is_file => SettingValue::read_file(path.as_ref()).with_context(|| format!("--{key}"))?,
            _ => SettingValue::new(texts.iter().map(|text| text.to_string_lossy().into_owned()).collect()),
        };
        values.insert(key.to_owned(), value);
    }
    Ok(values)
}

impl ServerOptions {
    /// The cluster-wide values in this server's own flags and files, with the items that concern only its machine.
    pub fn own_settings(&self) -> anyhow::Result<SettingValues> {
        values_in(&self.given)
    }

    /// These options with the cluster's `values` in place of the shared ones of its files, which are `own`. Files that come
    /// from elsewhere are written to `files`.
    pub fn with_settings(&self, own: &SettingValues, values: &SettingValues, files: &Path) -> anyhow::Result<Self> {
        if own == values {
            return Ok(self.clone());
        }

        let command = server_command();
        let mut arguments = vec![OsString::from("server")];
        for flag in command.get_arguments() {
            let key = flag.get_long().unwrap_or_default();
            let mut texts = self.given.texts(flag.get_id().as_str()).to_vec();
            if let Some(ClusterScope(rules)) = flag.get()
                && own.get(key) != values.get(key)
                && (own.contains_key(key) || !rules.is_file || texts.is_empty())
            {
                texts.retain(|item| is_local(item, rules));
                match values.get(key) {
                    Some(value) if rules.is_file => texts.push(value.write_file(files, key)?.into()),
                    Some(value) => texts.extend(value.texts.iter().map(Into::into)),
                    None => {}
                }
            }
            arguments.extend(texts.iter().filter_map(|text| argument(flag, key, text)));
        }

        let parsed = command.try_get_matches_from(arguments).and_then(|matches| Self::from_arg_matches(&matches));
        let parsed = parsed.map_err(|error| anyhow!(config_keys::summary(&error)))?;
        // A start may have directed this server to another cluster.
        Ok(Self { member: self.member.clone(), reset: self.reset.clone(), ..parsed })
    }

    /// Whether a cluster-wide flag names a pipe as its file.
    pub fn names_pipe(&self) -> bool {
        let command = server_command();
        let flags = command.get_arguments().filter(|flag| flag.get().is_some_and(|ClusterScope(rules)| rules.is_file));
        let mut files = flags.flat_map(|flag| self.given.texts(flag.get_id().as_str()));
        files.any(|file| std::fs::metadata(file).is_ok_and(|found| found.file_type().is_fifo()))
    }

    /// Whether no server runs this part, so that its objects can go.
    pub fn is_off_everywhere(&self, part: &str) -> bool {
        self.off_everywhere.iter().any(|off| off == part)
    }

    /// Whether the retention was set, even to its default.
    pub fn has_snapshot_retention(&self) -> bool {
        !self.given.texts("snapshot_retention").is_empty()
    }
}

fn argument(flag: &Arg, key: &str, text: &OsStr) -> Option<OsString> {
    match text.to_str() {
        Some("true") if is_switch(flag) => Some(format!("--{key}").into()),
        Some("false") if is_switch(flag) => None,
        _ => Some([OsStr::new(&format!("--{key}=")), text].into_iter().collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scope::MachineScope;

    fn parse(line: &str) -> ServerOptions {
        let matches = server_command().try_get_matches_from(line.split(' ')).unwrap();
        ServerOptions::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn every_flag_has_a_scope() {
        for flag in server_command().get_arguments().filter(|flag| flag.get_id() != SWITCHED_OFF) {
            let name = flag.get_id();
            let cluster = flag.get::<ClusterScope>();
            let is_of_machine = flag.get::<MachineScope>().is_some();
            assert!(cluster.is_some() != is_of_machine, "give {name} `add = MACHINE` or another scope of scope.rs");
            let is_public = cluster.is_some_and(|scope| !scope.0.is_secret);
            assert!(!is_public || !flag.is_hide_env_values_set(), "{name} is a secret");
        }
    }

    #[test]
    fn a_server_keeps_its_machines_flags_beside_the_clusters() {
        let cluster = parse("server --volume-backups --snapshot-retention=5 --disable=ingress");
        let options = parse("server --node-name=two --disable=peer-checks,dns,runtimes --disable-snapshots");
        let own = options.own_settings().unwrap();
        let merged = options.with_settings(&own, &cluster.own_settings().unwrap(), Path::new("unused")).unwrap();

        assert_eq!(merged.node.node_name.as_deref(), Some("two"));
        assert_eq!(merged.disable, ["peer-checks", "dns", "ingress"]);
        assert!(merged.volumes.volume_backups && !merged.snapshots.disable_snapshots);
        assert!(merged.has_snapshot_retention() && !options.has_snapshot_retention());
    }
}

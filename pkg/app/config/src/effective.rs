//! The values that a server or an agent ends up with. It uses the same code as a start, but opens no file that a setting names.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory as _};
use cluster_settings::plan::OwnSettings;
use cluster_settings::{LocalUnset, SavedSettings, SettingValue, SettingValues, SettingsRecord};

use crate::cluster_wide::RULES;
use crate::config_sources::{self, Settings};
use crate::files::ReadFiles;
use crate::given_flags::SWITCHED_OFF;
use crate::invocation::ServiceInvocation;
use crate::unit::HOST_NAME;
use crate::{Cli, config_file};

/// The value of a flag.
pub struct FlagValue {
    /// Empty if the flag has no value.
    pub texts: Vec<String>,
    /// Whether the user has set it.
    pub is_given: bool,
    pub is_list: bool,
    pub is_secret: bool,
}

pub struct EffectiveSettings {
    pub values: BTreeMap<String, FlagValue>,
    /// What a start would refuse.
    pub problems: Vec<String>,
}

impl EffectiveSettings {
    pub fn of(invocation: &ServiceInvocation, read: ReadFiles<'_>) -> anyhow::Result<Self> {
        let mut cli = Cli::command();
        cli.build();
        let role = invocation.arguments.first().filter(|role| ["server", "agent"].contains(&role.as_str()));
        let command =
            role.and_then(|role| cli.find_subcommand(role)).context("give server or agent, and then its flags")?;
        let line: Vec<OsString> =
            ["coracle"].into_iter().chain(invocation.arguments.iter().map(String::as_str)).map(Into::into).collect();
        let variable = invocation.environment.get(config_sources::VARIABLE).map(OsString::from);
        let (path, is_named) = config_sources::config_path_or(&line, variable);
        let path = invocation.directory.join(path);
        let (line, problems) = config_file::with_usable_settings(&cli, line, &settings_in(&path, is_named, read)?);
        let flags = || command.get_arguments().filter(|flag| flag.get_id() != "help");
        let matches =
            Command::new("coracle").args(flags().map(crate::config_keys::unchecked)).try_get_matches_from(&line[1..]);
        // The message names a flag, but no value.
        let matches = matches.map_err(|error| {
            anyhow!("{}", error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: "))
        })?;
        let named = |flag: &Arg| Some((flag.get_long()?.to_owned(), value_of(flag, &matches, invocation)));
        let mut effective =
            Self { values: flags().filter(|flag| !flag.is_hide_set()).filter_map(named).collect(), problems };
        effective.set_default("config", path.display().to_string());
        if let Some((_, host)) = read(&[HOST_NAME.into()])?.first() {
            effective.set_default("node-name", String::from_utf8_lossy(host).trim().to_lowercase());
        }
        Ok(effective)
    }

    /// Adds the values that this machine's server has from its cluster. An edit since its last start wins, unless it was refused.
    pub fn add_those_of_cluster(&mut self) {
        let path = |key: &str| self.values.get(key)?.texts.first().map(PathBuf::from);
        let (Some(data_dir), true) = (path("data-dir"), self.values.contains_key("cluster-cidr")) else { return };
        let Ok(Some(saved)) = SavedSettings::read(&data_dir, path("secrets-encryption-key-file").as_deref()) else {
            return;
        };

        let mut now = SettingValues::new();
        for (key, value) in self.values.iter().filter(|(_, value)| value.is_given) {
            let Some(rules) = RULES.rules.get(key) else { continue };
            match &value.texts[..] {
                [] => {}
                [file] if rules.is_file => {
                    now.extend(SettingValue::read_file(file.as_ref()).map(|read| (key.clone(), read)))
                }
                _ => drop(now.insert(key.clone(), SettingValue::new(value.texts.clone()))),
            }
        }

        let own = OwnSettings::new(&saved.server, &now, Some(&saved), &RULES);
        let record = self.without_unset(&data_dir, &saved.record, &saved.server);
        let values = own.start(&record, &RULES).wanted;
        for (key, rules) in RULES.rules.iter().filter(|(key, _)| values.get(*key) != own.files.get(*key)) {
            let Some(FlagValue { texts, .. }) = self.values.get_mut(key) else { continue };
            texts.retain(|item| rules.local_items.contains(&item.as_str()));
            match values.get(key).or(RULES.defaults.get(key)) {
                Some(_) if rules.is_file => {
                    texts.push(SavedSettings::files_directory(&data_dir).join(key).display().to_string())
                }
                Some(value) => {
                    texts.retain(|item| !value.texts.contains(item));
                    texts.extend_from_slice(&value.texts);
                }
                None => {}
            }
        }
    }

    /// The record after a local `coracle settings unset`. If its note is unreadable, each key of the record is in doubt.
    fn without_unset(&mut self, data_dir: &Path, record: &SettingsRecord, server: &str) -> SettingsRecord {
        match LocalUnset::read(data_dir) {
            Ok(unset) => unset.applied_to(record, server, &RULES),
            Err(error) => {
                let keys = Vec::from_iter(record.values(&RULES).into_keys());
                self.problems.push(format!("{error}, so the values of {keys:?} are unknown"));
                record.clone()
            }
        }
    }

    fn set_default(&mut self, key: &str, text: String) {
        if let Some(value) = self.values.get_mut(key).filter(|value| value.texts.is_empty()) {
            value.texts.push(text);
        }
    }

    /// The values of one key. Problems with other keys do not matter, so that a broken machine can be repaired or removed.
    fn get(&self, key: &str) -> anyhow::Result<Option<&[String]>> {
        let forms = [format!("\"{key}\""), format!("'--{key} "), format!("'--{key}'")];
        if let Some(problem) = self.problems.iter().find(|problem| forms.iter().any(|form| problem.contains(form))) {
            bail!("{problem}");
        }
        Ok(self.values.get(key).map(|value| &value.texts[..]))
    }
}

/// The values of a key, on which all candidates that have the key must agree. `None` if none has it.
pub fn agreed<'a>(candidates: &'a [EffectiveSettings], key: &str) -> anyhow::Result<Option<&'a [String]>> {
    let mut found = Vec::new();
    for candidate in candidates {
        found.extend(candidate.get(key)?);
    }
    found.dedup();
    if found.len() > 1 {
        bail!("cannot tell {key}: this machine has several services or processes, and they have different values");
    }
    Ok(found.pop())
}

fn settings_in(path: &Path, is_named: bool, read: ReadFiles<'_>) -> anyhow::Result<Settings> {
    let directory = config_sources::drop_in_directory(path);
    let mut files = read(&[path.to_owned(), directory.clone()])?;
    files.retain(|(file, _)| file == path || (file.parent() == Some(&directory) && config_sources::is_drop_in(file)));
    files.sort_by_key(|(file, _)| (file != path, file.clone()));
    if is_named && files.first().is_none_or(|(file, _)| file != path) {
        bail!("--config {}: no such file", path.display());
    }
    config_sources::merge(files.iter().map(|(file, bytes)| (file, Ok(&bytes[..]))))
}

fn value_of(flag: &Arg, matches: &ArgMatches, invocation: &ServiceInvocation) -> FlagValue {
    let id = flag.get_id().as_str();
    let variable = flag.get_env().and_then(|name| invocation.environment.get(name.to_str()?));
    let mut texts: Vec<String> = match variable.filter(|_| matches.value_source(id) != Some(ValueSource::CommandLine)) {
        Some(text) => vec![text.clone()],
        None => matches.get_raw(id).into_iter().flatten().map(|text| text.to_string_lossy().into_owned()).collect(),
    };
    let kind = flag.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str());
    if ["DIR", "FILE"].contains(&kind) {
        for text in texts.iter_mut().filter(|text| !text.is_empty()) {
            *text = invocation.directory.join(&text).components().collect::<PathBuf>().display().to_string();
        }
    }
    let is_off = matches
        .try_get_raw(SWITCHED_OFF)
        .ok()
        .flatten()
        .is_some_and(|mut all| all.any(|off| off.to_str() == flag.get_long()));
    FlagValue {
        texts,
        is_given: is_off || variable.is_some() || matches.value_source(id) == Some(ValueSource::CommandLine),
        is_list: matches!(flag.get_action(), ArgAction::Append),
        is_secret: flag.is_hide_env_values_set(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::pretend;

    const CONFIG: &str = "/etc/coracle/config.yaml";

    fn effective(line: &str, variables: &[(&str, &str)], files: &[(&str, &str)]) -> anyhow::Result<EffectiveSettings> {
        let invocation = ServiceInvocation {
            source: String::new(),
            arguments: line.split(' ').map(str::to_owned).collect(),
            environment: variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            directory: "/".into(),
        };
        EffectiveSettings::of(&invocation, &pretend(files))
    }

    fn data_dir(line: &str, variables: &[(&str, &str)], files: &[(&str, &str)]) -> Option<String> {
        Some(agreed(&[effective(line, variables, files).ok()?], "data-dir").ok()??.concat())
    }

    #[test]
    fn every_form_of_yaml_gives_the_same_value() {
        for text in [
            "data-dir: /srv/c",
            "\u{feff}data-dir: /srv/c",
            "\"data-dir\": /srv/c",
            "  data-dir: /srv/c",
            "{\"data-dir\": \"/srv/c\"}",
            "data-dir:\n  /srv/c",
            "data-dir: /srv/c ",
            "data-dir: >-\n  /srv/c\r\n",
            "data-dir: srv//c/ # a comment",
            "data-dir: /srv/c\nunknown-key-of-a-later-version: 1\nmax-pods: many\nscheduler-config: /missing",
        ] {
            for role in ["server", "agent"] {
                assert_eq!(data_dir(role, &[], &[(CONFIG, text)]).as_deref(), Some("/srv/c"), "{role}: {text}");
            }
        }
    }

    #[test]
    fn flags_win_over_drop_ins_over_the_file_over_variables() {
        let variables = [("CORACLE_DATA_DIR", "/variable")];
        let files = [
            ("/etc/coracle/config.yaml.d/b.yml", "data-dir: /drop-in"),
            ("/etc/coracle/config.yaml.d/a.yaml", "data-dir: /earlier"),
            ("/etc/coracle/config.yaml.d/c.yaml.new", "data-dir: /ignored"),
            (CONFIG, "data-dir: /file"),
            ("/other.yaml", "data-dir: /other"),
        ];
        let found = [
            data_dir("server", &[], &[]),
            data_dir("server", &variables, &[]),
            data_dir("server", &variables, &files[3..]),
            data_dir("server", &variables, &files),
            data_dir("server -d /flag", &variables, &files),
            data_dir("agent --config /other.yaml", &[], &files),
            data_dir("agent", &[("CORACLE_CONFIG_FILE", "/other.yaml")], &files),
        ];
        let expected = ["/var/lib/coracle", "/variable", "/file", "/drop-in", "/flag", "/other", "/other"];
        assert_eq!(found, expected.map(|directory| Some(directory.to_owned())));
    }

    #[test]
    fn a_value_in_doubt_is_not_replaced_by_the_default() {
        for text in ["data-dir: [", "data-dir: {a: b}", "data_dir: /srv/c", "data-dir: ''"] {
            assert_eq!(data_dir("server", &[], &[(CONFIG, text)]), None, "{text}");
        }
        assert_eq!(data_dir("server --config /missing", &[], &[]), None);
        assert_eq!(data_dir("server --data-dri /srv/c", &[], &[]), None);
        let two = ["server -d /a", "agent -d /b"].map(|line| effective(line, &[], &[]).expect("good flags"));
        assert!(agreed(&two, "data-dir").is_err() && agreed(&two, "run-dir").is_ok());
    }

    #[test]
    fn tokens_and_keys_are_secret() {
        let values = effective("server", &[], &[]).expect("the defaults").values;
        let secrets: Vec<&str> =
            values.iter().filter(|(_, value)| value.is_secret).map(|(key, _)| key.as_str()).collect();
        let sounds_secret = |key: &&str| ["token", "-key", "password"].iter().any(|end| key.ends_with(end));
        assert_eq!(secrets, values.keys().map(String::as_str).filter(sounds_secret).collect::<Vec<_>>());
    }

    #[test]
    fn an_unreadable_note_of_unset_puts_only_the_values_of_the_cluster_in_doubt() {
        let data = tempfile::tempdir().expect("a directory");
        let values = [("vip".to_owned(), Some(SettingValue::new(vec!["192.0.2.1".to_owned()])))].into();
        let mut record = SettingsRecord::default();
        record.change(&cluster_settings::SettingsChange { values }, &["a".to_owned()]);
        let mut settings = effective("server", &[], &[]).expect("the defaults");
        settings.without_unset(data.path(), &record, "a");
        assert!(settings.get("vip").is_ok());

        std::fs::create_dir_all(data.path().join("server/cluster-settings-unset")).expect("created");
        settings.without_unset(data.path(), &record, "a");
        assert!(settings.get("vip").is_err() && settings.get("data-dir").is_ok());
    }
}

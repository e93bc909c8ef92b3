//! Gives the commands on a server the bucket that the server uses, also if its own files name none.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use cluster_settings::SavedSettings;

use crate::config_sources::Settings;
use crate::config_values::ConfigValue;
use crate::scope::ClusterScope;

/// `arguments` is the command line with the keys of the file, which are `settings`. A command that names another bucket
/// or endpoint gets nothing, least of all the keys.
pub(crate) fn add(command: &Command, arguments: &[OsString], settings: &mut Settings) {
    let lenient =
        Command::new("coracle").args(command.get_arguments().filter(|flag| !flag.is_positional()).map(lenient));
    let lenient = lenient.disable_help_flag(true).arg(Arg::new("words").action(clap::ArgAction::Append));
    let Ok(matches) = lenient.try_get_matches_from(arguments) else { return };
    let given = |id: &str| matches.try_get_raw(id).ok().flatten()?.next().map(PathBuf::from);
    let in_file = |key: &str| match settings.get(key) {
        Some((ConfigValue::Texts(texts), _)) => texts.first().cloned(),
        _ => None,
    };

    let data_dir = given("data_dir").or_else(|| std::env::var_os("CORACLE_DATA_DIR").map(Into::into));
    let data_dir = data_dir.unwrap_or_else(|| "/var/lib/coracle".into());
    let key_file =
        given("secrets_encryption_key_file").or_else(|| in_file("secrets-encryption-key-file").map(Into::into));
    let Ok(Some(saved)) = SavedSettings::read(&data_dir, key_file.as_deref()) else { return };
    let values = saved.record.values_of(&saved.server, &crate::cluster_wide::RULES);
    let is_known = |key: &str, text: &Path| {
        [saved.own.get(key), values.get(key)].into_iter().flatten().any(|value| Path::new(&value.joined()) == text)
    };
    let is_other = |key: &str| given(&key.replace('-', "_")).is_some_and(|text| !is_known(key, &text));
    if is_other("etcd-s3-bucket") || is_other("etcd-s3-endpoint") {
        return;
    }

    for flag in command.get_arguments() {
        let (Some(key), Some(ClusterScope(rules))) = (flag.get_long(), flag.get()) else { continue };
        let has_variable = flag.get_env().and_then(std::env::var_os).is_some();
        let is_users = if settings.contains_key(key) { is_other(key) && !rules.is_file } else { has_variable };
        if is_users {
            continue;
        }

        let copy = SavedSettings::files_directory(&data_dir).join(key);
        let texts = match values.get(key) {
            value if value == saved.own.get(key) && (rules.is_file || value.is_none()) => continue,
            Some(_) if rules.is_file => vec![copy.display().to_string()],
            value => value.map(|value| value.texts.clone()).unwrap_or_default(),
        };
        settings.insert(key.to_owned(), (ConfigValue::Texts(texts), "the cluster's settings".into()));
    }
}

/// The flag with any text as its value, and without a default.
fn lenient(flag: &Arg) -> Arg {
    let flag = crate::config_keys::unchecked(flag).default_value(clap::builder::Resettable::Reset);
    match flag.get_action() {
        clap::ArgAction::SetTrue => flag.action(clap::ArgAction::Set).num_args(0).default_missing_value("true"),
        _ => flag,
    }
}

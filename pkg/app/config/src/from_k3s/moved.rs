//! Turns all settings of a k3s machine into Coracle's files, for `coracle import files`. It writes nothing.
//!
//! k3s takes its variables, then its files, and then its flags; a later one wins, but lists of files and flags add up. The
//! files are copied with their comments, and one further drop-in gets the rest.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::given::{self, Keys};
pub use super::left_behind::NewMachine;
use super::named_files;
use super::service::{self, K3sService, below};
use crate::config_sources::{self, Settings};
use crate::config_values::{self, ConfigValue};
use crate::environment_file::{EnvironmentEntry, EnvironmentFormat};
use crate::k3s::{K3sTranslation, table};

pub const CONFIG: &str = "config.yaml";
const OLD_SETTINGS: &str = "/etc/rancher/k3s";
const OLD_DATA: &str = "/var/lib/rancher/k3s";
const DROP_IN: &str = "zz-from-k3s.yaml";
const INGRESS_ON_AGENTS: &str = "ingress-on-agents";
const PROXIES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
/// Files in k3s' data directory that users write, with what replaces them.
const OTHER_FILES: [(&str, &str); 4] = [
    ("agent/images", "copy your archives of images to agent/images in Coracle's data directory"),
    ("agent/etc/containerd/config.toml.tmpl", "put your additions into /etc/coracle/containerd.d"),
    ("agent/etc/containerd/config-v3.toml.tmpl", "put your additions into /etc/coracle/containerd.d"),
    ("agent/etc/kubelet.conf.d", "copy your own files, and name their directory in `kubelet-arg: config-dir=`"),
];

/// It lacks `Debug`, because the files may have secrets.
#[derive(Default)]
pub struct MovedSettings {
    /// The names in Coracle's directory of settings, with the contents.
    pub files: Vec<(PathBuf, Vec<u8>)>,
    /// Everything that is not carried over, with the reason. No line has a secret.
    pub left_out: Vec<String>,
    pub is_agent: bool,
    /// k3s' data directory, below the root.
    pub old_data: PathBuf,
}

impl MovedSettings {
    /// `root` is `/`, or a directory with a copy of the old machine's files. `config_dir` is where the new files go.
    pub fn read(root: &Path, config_dir: &Path, machine: &NewMachine<'_>) -> anyhow::Result<Self> {
        let (service, left_out) = service::find(root);
        let [settings, data] = [OLD_SETTINGS, OLD_DATA].map(|path| below(root, path.as_ref()));
        ensure!(
            service.is_some() || !left_out.is_empty() || settings.exists() || data.exists(),
            "neither {} nor {} exists",
            settings.display(),
            data.display()
        );

        let mut moved = Self { left_out, ..Self::default() };
        let (flags, variables) = moved.take_service(service.as_ref(), root, machine);
        let config = variables.get("config").or(flags.get("config")).and_then(|values| values.last());
        let of_files = moved.take_files(root, config, machine)?;
        let added = additions(&of_files, flags, variables);
        let all =
            |key: &str| Vec::from_iter(texts_of(&of_files, key).iter().chain(added.get(key).into_iter().flatten()));

        moved.old_data = all("data-dir").last().map_or(data, |directory| below(root, directory.as_ref()));
        let has_only_url = !all("server").is_empty() && !moved.old_data.join("server/manifests").exists();
        moved.is_agent = service.map_or(has_only_url, |service| service.is_agent);
        let has_ingress_on_agents = !moved.is_agent && answers_on_all_nodes(all("disable"));

        let keys = of_files.keys().chain(added.keys());
        moved
            .left_out
            .extend(keys.flat_map(|key| without_meaning(key, &Vec::from_iter(all(key).into_iter().cloned()))));
        moved.add_drop_in(&added, has_ingress_on_agents && !of_files.contains_key(INGRESS_ON_AGENTS), machine);
        moved.take_other_files(&settings)?;
        moved.left_out.extend(named_files::bring_along(&mut moved.files, root, config_dir));
        moved.name_missing_files(&settings, !all("data-dir").is_empty());
        moved.left_out.sort();
        moved.left_out.dedup();
        Ok(moved)
    }

    /// Returns the keys of the flags, and those of the variables. The proxies go to the environment file of Coracle's service.
    fn take_service(&mut self, service: Option<&K3sService>, root: &Path, machine: &NewMachine<'_>) -> (Keys, Keys) {
        let Some(service) = service else {
            if self.left_out.is_empty() {
                self.left_out.push(format!("the flags and variables of k3s' service: {} has none", root.display()));
            }
            return Default::default();
        };

        let (flags, strays) = given::keys_of_flags(&service.flags);
        if strays > 0 {
            self.left_out.push(format!(
                "{strays} of the words in {}: they belong to no flag, or lack their value",
                service.file.display()
            ));
        }
        for file in service.missing_files.iter().filter(|_| !machine.is_the_old_one) {
            self.left_out.push(format!("the variables in {}: the copy lacks that file", file.display()));
        }

        let (mut variables, mut proxies) = (Keys::new(), Vec::new());
        for (name, value) in service.variables.iter().filter(|(_, value)| !value.is_empty()) {
            match given::key_of_variable(name) {
                Some(key) => drop(variables.insert(key.to_owned(), vec![value.clone()])),
                None if PROXIES.contains(&name.to_uppercase().as_str()) => {
                    // A list may go on in further lines, which a file for OpenRC cannot hold.
                    proxies.push(EnvironmentEntry::Variable { name: name.clone(), value: value.replace('\n', " ") });
                }
                None if name.starts_with("CONTAINERD_") && name.ends_with("_PROXY") => {
                    self.left_out
                        .push(format!("the variable {name}: containerd gets the proxies of Coracle's service"));
                }
                None => self.left_out.push(format!("the variable {name}: Coracle has no setting for it")),
            }
        }
        if !proxies.is_empty() {
            let name = if service.is_agent { "coracle-agent.env" } else { "coracle.env" };
            let has_openrc = Path::new("/run/openrc").is_dir();
            let format = if has_openrc { EnvironmentFormat::OpenRc } else { EnvironmentFormat::Systemd };
            self.files.push((name.into(), format.text(&proxies).into_bytes()));
        }
        (flags, variables)
    }

    /// Copies the configuration file and its drop-ins. Returns their keys as k3s had them.
    fn take_files(
        &mut self,
        root: &Path,
        named: Option<&String>,
        machine: &NewMachine<'_>,
    ) -> anyhow::Result<Settings> {
        let usual = Path::new(OLD_SETTINGS).join(CONFIG);
        let config = below(root, named.map_or(&usual, Path::new));
        ensure!(named.is_none() || config.exists(), "the service of k3s reads {}, which is missing", config.display());

        let mut files = config_sources::files(&config, false)?;
        files.extend(config_sources::skipped_drop_ins(&config)?);
        files.sort_by_key(|file| (*file != config, file.clone()));
        for file in &files {
            let name = match *file == config {
                true => CONFIG.into(),
                false => config_sources::drop_in_directory(CONFIG.as_ref()).join(drop_in_name(file)),
            };
            let text = self.filtered(file, machine).with_context(|| file.display().to_string())?;
            self.files.push((name, text.into_bytes()));
        }
        config_sources::merged(&files)
    }

    fn filtered(&mut self, file: &Path, machine: &NewMachine<'_>) -> anyhow::Result<String> {
        let text = apimachinery::text::read_settings(fs::File::open(file)?)?;
        let given = config_values::parse(text.as_bytes())?;

        let mut kept = given.clone();
        for (key, value) in &given {
            let ConfigValue::Texts(values) = value else { continue };
            match self.fitting(key.trim_end_matches('+'), values, machine) {
                fitting if fitting == *values => {}
                fitting if fitting.is_empty() => drop(kept.remove(key)),
                fitting => drop(kept.insert(key.clone(), ConfigValue::Texts(fitting))),
            }
        }
        Ok(rewritten(&text, &given, &kept))
    }

    /// The values that may come along. It notes the others.
    fn fitting(&mut self, key: &str, values: &[String], machine: &NewMachine<'_>) -> Vec<String> {
        let mut kept = Vec::new();
        for value in values {
            match machine.refusal(key, value) {
                Some(remark) => self.left_out.push(remark),
                None => kept.push(value.clone()),
            }
        }
        kept
    }

    fn add_drop_in(&mut self, added: &Keys, has_ingress_on_agents: bool, machine: &NewMachine<'_>) {
        let mut text = String::new();
        for (key, values) in added {
            let values = self.fitting(key, values, machine);
            if !values.is_empty() {
                let key = if given::is_list(key) { format!("{key}+") } else { key.clone() };
                text += &line(&key, &ConfigValue::Texts(values));
            }
        }
        if !text.is_empty() {
            text.insert_str(0, "# The flags and variables of k3s' service.\n");
        }
        if has_ingress_on_agents {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "# On k3s, all nodes answered on ports 80 and 443.\n{INGRESS_ON_AGENTS}: true");
        }

        // It must be the last one.
        let directory = config_sources::drop_in_directory(CONFIG.as_ref());
        let usual = directory.join(DROP_IN);
        let later =
            self.files.iter().map(|(name, _)| name).filter(|name| name.starts_with(&directory) && **name >= usual);
        let name = later.max().map(|last| last.with_added_extension(DROP_IN)).unwrap_or(usual.clone());
        self.files.extend((!text.is_empty()).then(|| (name, text.into_bytes())));
    }

    /// Names what a copy of the old machine's files lacks.
    fn name_missing_files(&mut self, settings: &Path, has_own_data_dir: bool) {
        let manifests = self.old_data.join("server/manifests");
        if has_own_data_dir && !self.is_agent && !manifests.exists() {
            self.left_out.push(format!("the manifests in k3s' data-dir: {} is missing", manifests.display()));
        }

        let directories = [settings.to_owned(), config_sources::drop_in_directory(&settings.join(CONFIG)), manifests];
        let entries = directories.iter().flat_map(fs::read_dir).flatten().flatten();
        for link in entries.map(|entry| entry.path()).filter(|path| path.is_symlink() && !path.exists()) {
            self.left_out.push(format!("{}: it is a link to a missing file", link.display()));
        }
    }

    fn take_other_files(&mut self, settings: &Path) -> anyhow::Result<()> {
        let registries = settings.join("registries.yaml");
        if registries.exists() {
            let bytes = fs::read(&registries).with_context(|| registries.display().to_string())?;
            self.files.push(("registries.yaml".into(), bytes));
        }

        for (name, instead) in OTHER_FILES {
            let path = self.old_data.join(name);
            // k3s itself writes files whose names begin with a number and its name.
            let is_of_user = |entry: fs::DirEntry| !entry.file_name().to_string_lossy().contains("-k3s-");
            if path.is_file() || component_base::files::entries(&path)?.into_iter().any(is_of_user) {
                self.left_out.push(format!("{}: {instead}", path.display()));
            }
        }
        Ok(())
    }
}

/// Whether k3s with these values of `disable` runs Traefik behind its load balancer, which opens ports on all nodes.
pub(super) fn answers_on_all_nodes<'a>(disabled: impl IntoIterator<Item = &'a String>) -> bool {
    !disabled.into_iter().flat_map(|value| value.split(',')).any(|part| ["traefik", "servicelb"].contains(&part.trim()))
}

fn texts_of<'a>(settings: &'a Settings, key: &str) -> &'a [String] {
    match settings.get(key) {
        Some((ConfigValue::Texts(texts), _)) => texts,
        _ => &[],
    }
}

/// What the service adds to the files, or replaces in them.
fn additions(of_files: &Settings, flags: Keys, mut variables: Keys) -> Keys {
    variables.retain(|key, _| texts_of(of_files, key).is_empty());
    let mut added = variables;
    added.extend(flags);
    added.remove("config");

    for (key, values) in added.iter_mut().filter(|(key, _)| given::is_list(key)) {
        values.retain(|value| !texts_of(of_files, key).contains(value));
    }
    added
}

fn without_meaning(key: &str, values: &[String]) -> Vec<String> {
    let mut translation = K3sTranslation::default();
    if let Some(row) = table::foreign(key) {
        translation.add(row, values, false);
    }
    translation.notes.iter().map(|(setting, why)| format!("{setting}: it has no meaning here. {why}")).collect()
}

/// k3s also reads a drop-in whose ending has capital letters.
fn drop_in_name(file: &Path) -> OsString {
    let name = file.with_extension(file.extension().unwrap_or_default().to_ascii_lowercase());
    name.file_name().unwrap_or_default().to_owned()
}

fn line(key: &str, value: &ConfigValue) -> String {
    match value {
        ConfigValue::Texts(texts) if texts.len() == 1 => format!("{key}: {}\n", json!(texts[0])),
        ConfigValue::Texts(texts) => format!("{key}: {}\n", json!(texts)),
        ConfigValue::Map => format!("{key}: {{}}\n"),
    }
}

type FileKeys = BTreeMap<String, ConfigValue>;

/// The text of a file with only the `kept` values. The usual layout keeps its comments; any other is written anew.
fn rewritten(text: &str, given: &FileKeys, kept: &FileKeys) -> String {
    let mut edited = String::new();
    let mut is_replaced = false;
    for old in text.split_inclusive('\n') {
        if old.trim().is_empty() || old.starts_with('#') {
            edited += old;
            continue;
        }
        if !old.starts_with([' ', '-']) {
            let key = old.split(':').next().unwrap_or_default();
            is_replaced = given.get(key) != kept.get(key);
            edited.extend(kept.get(key).filter(|_| is_replaced).map(|value| line(key, value)));
        }
        if !is_replaced {
            edited += old;
        }
    }

    match config_values::parse(edited.as_bytes()) {
        Ok(found) if found == *kept => edited,
        _ => kept.iter().map(|(key, value)| line(key, value)).collect(),
    }
}

#[cfg(test)]
mod tests;

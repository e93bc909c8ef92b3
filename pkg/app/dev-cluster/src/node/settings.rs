//! The settings of a node's server or agent. From weakest to strongest: the defaults of a development node, the user's
//! configuration files on the node, the description, and the flags for servers.
//!
//! Everything is put together in [`GENERATED`]. The user's files are only read.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use apimachinery::text::{read_settings, yaml_as_text};
use component_base::{durable, files};
use config::effective::EffectiveSettings;
use config::invocation::ServiceInvocation;
use serde_json::{Value, json};

use super::network;
use crate::driver::root_fs::{CONFIG_VARIABLE, DATA_DIR, GENERATED, PATH};
use crate::record::{API_PORT, DevCluster, DevNode};

const USER_CONFIG: &str = "/etc/coracle/config.yaml";
const USER_REGISTRIES: &str = "/etc/coracle/registries.yaml";
const USER_CONTAINERD: &str = "/etc/coracle/containerd.d";

/// The service restarts when these change.
#[derive(PartialEq, Eq)]
pub(super) struct ServiceSettings {
    pub invocation: ServiceInvocation,
    /// Texts by their paths within [`GENERATED`].
    generated: BTreeMap<String, String>,
    /// Settings may name these.
    described_files: BTreeMap<PathBuf, String>,
}

/// What follows from the settings of all sources.
#[derive(Clone)]
pub(super) struct ServiceFacts {
    pub kubeconfig: PathBuf,
    pub data_dir: PathBuf,
    pub run_dir: PathBuf,
    pub has_kubelet: bool,
    pub needs_network_plugin: bool,
}

impl ServiceSettings {
    pub fn of(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<Self> {
        let description = &cluster.description;
        let (named_config, flags) = take_config(if node.is_server { &description.server_flags } else { &[] });
        let user_config = Path::new(named_config.unwrap_or(USER_CONFIG));
        let mut user_files = files_in(&config::config_file::drop_in_directory(user_config), &["yaml", "yml"])?;
        if named_config.is_some() || user_config.exists() {
            user_files.insert(0, user_config.to_owned());
        }

        let mut generated = BTreeMap::new();
        let mut described = json!(node.description.settings);
        generated.insert("config.yaml".to_owned(), defaults(cluster, node)?.to_string());
        generated.extend(copies(&user_files, "config.yaml.d")?);
        if let Some(registries) = registries(cluster, node)? {
            generated.insert("registries.yaml".to_owned(), registries.to_string());
            described["private-registry"] = format!("{GENERATED}/registries.yaml").into();
        }
        if !description.containerd.is_empty() {
            let directory = path_setting(node, "containerd-config-dir", USER_CONTAINERD);
            generated.extend(copies(&files_in(directory, &["toml"])?, "containerd.d")?);
            let patches = description.containerd.iter().enumerate();
            generated
                .extend(patches.map(|(at, text)| (format!("containerd.d/description-{at:03}.toml"), text.clone())));
            described["containerd-config-dir"] = format!("{GENERATED}/containerd.d").into();
        }
        if description.api_address.is_some() && node.is_server {
            described["tls-san+"] = json!(cluster.api_endpoint().ip());
        }
        generated.insert("config.yaml.d/description.yaml".to_owned(), described.to_string());

        let invocation = ServiceInvocation {
            source: node.name.clone(),
            arguments: [node.description.role.name()].into_iter().chain(flags).map(str::to_owned).collect(),
            environment: environment(cluster, node),
            directory: "/".into(),
        };
        Ok(Self { invocation, generated, described_files: node.description.files.clone() })
    }

    /// Writes the files, and checks them as a start would.
    pub fn install(&self, node: &DevNode) -> anyhow::Result<ServiceFacts> {
        let root = Path::new(GENERATED);
        for directory in ["config.yaml.d", "containerd.d"].map(|name| root.join(name)) {
            fs::create_dir_all(&directory)?;
            files_in(&directory, &["yaml", "toml"])?.into_iter().try_for_each(fs::remove_file)?;
        }
        for (name, text) in &self.generated {
            durable::write_private(&root.join(name), text.as_bytes())?;
        }
        // Only the first registration uses these, so their changes need no restart.
        let taints = json!({"node-taint+": node.description.taints});
        durable::write_private(&root.join("config.yaml.d/taints.yaml"), taints.to_string().as_bytes())?;

        let effective = EffectiveSettings::of(&self.invocation, &config::files::local)?;
        ensure!(effective.problems.is_empty(), "{}", effective.problems.join("; "));
        let value = |key: &str| effective.values.get(key).map(|value| value.texts.join(",")).unwrap_or_default();
        for (key, own) in [("node-name", node.name.clone()), ("https-listen-port", API_PORT.to_string())] {
            ensure!(
                [own, String::new()].contains(&value(key)),
                "`coracle dev` chooses {key} itself; remove that setting"
            );
        }
        Ok(ServiceFacts {
            kubeconfig: value("write-kubeconfig").into(),
            data_dir: value("data-dir").into(),
            run_dir: value("run-dir").into(),
            has_kubelet: value("disable-agent") != "true" && value("disable-apiserver") != "true",
            needs_network_plugin: value("flannel-backend") == "none",
        })
    }
}

fn defaults(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<Value> {
    let first = cluster.first_server()?;
    let second_address = network::ipv6_address(node).map(|address| format!(",{address}")).unwrap_or_default();
    // A server refuses any token but its own, which a rotation or the user's file may have replaced.
    let has_other_token =
        files::read_text(format!("{DATA_DIR}/server/token"))?.is_some_and(|own| !own.contains(&cluster.token));
    Ok(json!({
        "node-name": node.name,
        "node-ip": format!("{}{second_address}", node.address),
        "server": (first.name != node.name).then(|| format!("https://{}:{API_PORT}", first.address)),
        "token": (!has_other_token).then_some(&cluster.token),
        "write-kubeconfig": format!("{GENERATED}/kubeconfig"),
        "write-kubeconfig-name": cluster.context(),
        "prefer-imported-images": true,
        // Developers' disks are large and often nearly full.
        "eviction-hard": "memory.available<100Mi,nodefs.available<1Gi,imagefs.available<1Gi",
        "image-gc-high-threshold": 100,
    }))
}

fn environment(cluster: &DevCluster, node: &DevNode) -> BTreeMap<String, String> {
    let mut all = cluster.host.proxy_variables(cluster.gateway(), &cluster.subnet().to_string());
    all.extend(node.description.environment.clone());
    // The node shares the host's kernel, and must never reset it.
    let own = [("CORACLE_WATCHDOG_DEVICE", "/run/no-watchdog"), CONFIG_VARIABLE];
    all.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let path = all.get("PATH").map_or_else(|| PATH.to_owned(), |more| format!("{PATH}:{more}"));
    all.insert("PATH".to_owned(), path);
    all
}

/// The description's mirrors and logins on top of the user's file; `None` if it has none.
fn registries(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<Option<Value>> {
    let mut description = cluster.description.clone();
    for alias in cluster.registry_aliases() {
        description.set_mirrors(&alias, vec![format!("http://localhost:{}", cluster.registry_port)]);
    }
    if description.registries.is_null() {
        return Ok(None);
    }

    let file = path_setting(node, "private-registry", USER_REGISTRIES);
    let mut all = Value::Null;
    if file.exists() {
        all = yaml_as_text(&read(file)?).with_context(|| file.display().to_string())?;
    }
    json_patch::merge(&mut all, &description.registries);
    Ok(Some(all))
}

fn path_setting<'a>(node: &'a DevNode, key: &str, default: &'a str) -> &'a Path {
    node.description.settings.get(key).and_then(|values| values.first()).map_or(default, String::as_str).as_ref()
}

/// Takes `--config FILE` out of the flags, where it would replace the generated file.
fn take_config(flags: &[String]) -> (Option<&str>, Vec<&str>) {
    let mut file = None;
    let mut others = Vec::new();
    let mut words = flags.iter().map(String::as_str).peekable();
    while let Some(word) = words.next() {
        match word.split_once('=') {
            Some(("--config" | "-c", path)) => file = Some(path),
            None if ["--config", "-c"].contains(&word) && words.peek().is_some() => file = words.next(),
            _ => others.push(word),
        }
    }
    (file, others)
}

fn files_in(directory: &Path, endings: &[&str]) -> std::io::Result<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = files::entries(directory)?.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|own| endings.iter().any(|ending| own == *ending)));
    files.sort();
    Ok(files)
}

/// The copies keep the order of the files, and come before the description's.
fn copies(files: &[PathBuf], directory: &str) -> anyhow::Result<Vec<(String, String)>> {
    let copy = |(at, file): (usize, &PathBuf)| {
        let ending = if file.extension().is_some_and(|ending| ending == "toml") { "toml" } else { "yaml" };
        Ok((format!("{directory}/{at:03}-{}.{ending}", file.file_stem().unwrap_or_default().display()), read(file)?))
    };
    files.iter().enumerate().map(copy).collect()
}

fn read(file: &Path) -> anyhow::Result<String> {
    let opened =
        fs::File::open(file).with_context(|| format!("the node cannot open {}; is it mounted?", file.display()))?;
    read_settings(opened).with_context(|| file.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_configuration_file_adds_to_the_generated_one() {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = crate::record::tests::example(directory.path());
        let file = directory.path().join("own.conf");
        fs::write(&file, "disable: traefik").unwrap();
        cluster.description.server_flags[1] = file.display().to_string();

        let settings = ServiceSettings::of(&cluster, &cluster.first_server().unwrap()).unwrap();
        assert_eq!(settings.invocation.arguments, ["server", "--debug"]);
        assert_eq!(settings.generated["config.yaml.d/000-own.yaml"], "disable: traefik");
        assert!(settings.generated["config.yaml"].contains(r#""node-name":"server-1""#));
    }
}

//! The check of a machine's settings: a start runs it, and `coracle settings`, the installation and `import files` run it ahead.
//!
//! It changes nothing, and asks no other machine. This file has the rules of all machines; a server adds its own.
//!
//! Some mistakes stop no start, but make the machine work wrongly. They are refused only in a value that the machine has not
//! started with before. So an upgrade, or an address that comes late at boot, keeps no machine down.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{IpAddr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use component_base::{durable, files};
use config::{CommonOptions, NodeOptions, log_filter, names};
use join::ClusterClient;

pub use crate::checked_node::CheckOccasion;
use crate::checked_node::CheckedNode;
use crate::node::LocalNode;

const FILE: &str = "started-with.json";
/// A machine that has run has one of these.
const TRACES: [&str; 4] = ["address-flags.json", "agent/kubelet", "agent/cluster", "server/db"];

/// Values by key.
type Values = BTreeMap<String, Vec<String>>;

/// Collects the outcomes of all rules.
pub struct StartCheck {
    pub occasion: CheckOccasion,
    /// Those of the last start; `None` on a new machine. A version that lacked the rule for a key has not recorded that key.
    earlier: Option<Values>,
    errors: Vec<anyhow::Error>,
    passed: PassedCheck,
}

#[must_use]
pub struct PassedCheck {
    pub warnings: Vec<String>,
    file: PathBuf,
    values: Values,
}

impl StartCheck {
    pub fn new(occasion: CheckOccasion, common: &CommonOptions) -> Self {
        let warnings = config::config_file::unread_drop_ins(common.config.as_deref());
        let passed = PassedCheck { warnings, file: common.data_dir.join(FILE), values: Values::new() };
        // Only root may look into the directory.
        let has_run = TRACES.iter().any(|trace| common.data_dir.join(trace).try_exists().unwrap_or(true));
        let mut check = Self { occasion, earlier: None, errors: Vec::new(), passed };
        if has_run {
            check.earlier = Some(check.require(read_values(&check.passed.file)).unwrap_or_default());
        }

        check.require(migrations::check(&common.data_dir).map_err(Into::into));
        check.require(can_create_in(&common.data_dir).with_context(|| in_flag("data-dir", &common.data_dir)));
        check.require_of_new("data-dir", [common.data_dir.display()], |_| has_no_tilde("data-dir", &common.data_dir));
        check.require_of_new("log-level", [&common.log_level], |filter| log_filter::check(filter));
        check
    }

    /// For a rule without which no start succeeds.
    pub fn require<T>(&mut self, outcome: anyhow::Result<T>) -> Option<T> {
        match outcome {
            Ok(value) => return Some(value),
            Err(error) if self.occasion != CheckOccasion::Start && needs_root(&error) => {
                self.passed.warnings.push(format!("only root can check this: {error:#}"));
            }
            Err(error) => self.refuse(error),
        }
        None
    }

    pub fn refuse(&mut self, error: impl Into<anyhow::Error>) {
        self.errors.push(error.into());
    }

    /// For a value that is right in rare cases.
    pub fn warn(&mut self, warning: String) {
        self.passed.warnings.push(warning);
    }

    /// Whether a machine that seems not to have joined must have a token now. Only root can see that it has joined.
    pub fn needs_token(&self) -> bool {
        self.occasion != CheckOccasion::Preparation && self.passed.file.try_exists().is_ok()
    }

    /// For a rule that only warns about a value with which this machine has started before.
    pub fn require_of_new<T: Display>(
        &mut self,
        key: &str,
        values: impl IntoIterator<Item = T>,
        rule: impl Fn(&T) -> anyhow::Result<()>,
    ) {
        let mut texts = Vec::new();
        for value in values {
            let text = value.to_string();
            let is_known = |earlier: &Values| earlier.get(key).is_none_or(|known| known.contains(&text));
            match rule(&value) {
                Err(error) if self.earlier.as_ref().is_some_and(is_known) => {
                    self.passed.warnings.push(format!("{error:#}"));
                }
                outcome => drop(self.require(outcome)),
            }
            texts.push(text);
        }
        self.passed.values.insert(key.to_owned(), texts);
    }

    /// The way into a cluster. Whether the URL answers, and accepts the token, shows only at the join.
    pub fn require_form_of_join(&mut self, url: Option<&str>, token: Option<&str>) {
        self.require(ClusterClient::check_form(url, token).map_err(Into::into));
    }

    /// The addresses and names of the machine, which also a server without a node uses.
    pub async fn require_identity(&mut self, options: &NodeOptions) {
        let is_own = host::interfaces::own_address_test().await;
        self.require_of_new("node-ip", options.node_ip.iter().flat_map(families::PerFamily::iter), |address| {
            ensure!(is_own(**address), "--node-ip {address}: no interface of this machine has this address");
            Ok(())
        });
        let interface = options.flannel_iface.iter().filter(|_| options.node_ip.is_some());
        self.require_of_new("flannel-iface", interface, |name| {
            ensure!(host::interfaces::has_address(name), "--flannel-iface {name}: no such interface has an address");
            Ok(())
        });
        for (key, given) in
            [("node-internal-dns", &options.node_internal_dns), ("node-external-dns", &options.node_external_dns)]
        {
            self.require_of_new(key, given, |name| names::check_certificate_name(key, name));
        }
    }

    pub async fn require_node(&mut self, node: &LocalNode) -> Option<CheckedNode> {
        let options = &node.options;
        self.require_of_new("run-dir", [options.run_dir.display()], |_| {
            can_create_in(&options.run_dir).with_context(|| in_flag("run-dir", &options.run_dir))
        });
        self.require_of_new("kubelet-port", [options.kubelet_port], |port| {
            is_free("kubelet-port", node.bind_address, *port)
        });
        self.require_of_new("lb-server-port", [options.lb_server_port], |port| {
            ensure!(*port == 0 || *port != options.kubelet_port, "--lb-server-port {port} is the --kubelet-port too");
            Ok(())
        });
        self.require(crate::offline_secrets::check(node));
        let checked = CheckedNode::check(node, self.occasion).await;
        self.require(checked)
    }

    /// Fails with all mistakes.
    pub fn finish(mut self) -> anyhow::Result<PassedCheck> {
        if self.errors.len() > 1 {
            bail!("{}", Vec::from_iter(self.errors.iter().map(|error| format!("{error:#}"))).join("\n       "));
        }
        self.errors.pop().map_or(Ok(self.passed), Err)
    }
}

impl PassedCheck {
    pub fn log_warnings(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }

    /// Call it when the data directory has become this machine's. A full disk must not stop the start.
    pub fn record(&self) {
        if !read_values(&self.file).is_ok_and(|saved| saved == self.values)
            && let Err(error) =
                durable::write_private(&self.file, &serde_json::to_vec(&self.values).unwrap_or_default())
        {
            tracing::warn!(%error, "cannot record the settings of this start");
        }
    }
}

/// Damaged contents count as none, and the start replaces them.
fn read_values(file: &Path) -> anyhow::Result<Values> {
    Ok(files::read(file)?.and_then(|bytes| apimachinery::json::from_slice(&bytes).ok()).unwrap_or_default())
}

/// Whether a check has failed only because this user may not do what root can.
pub fn needs_root(problem: &anyhow::Error) -> bool {
    let text = format!("{problem:#}");
    !rustix::process::geteuid().is_root() && ["Permission denied", "need root"].iter().any(|cause| text.contains(cause))
}

pub fn in_flag(key: &str, path: &Path) -> String {
    format!("--{key} {}", path.display())
}

/// Whether this process can put files into the directory, which may be missing.
pub fn can_create_in(directory: &Path) -> anyhow::Result<()> {
    let directory = std::path::absolute(directory)?;
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(&directory);
    ensure!(existing.is_dir(), "{} is no directory", existing.display());
    Ok(rustix::fs::access(existing, rustix::fs::Access::WRITE_OK)?)
}

/// Only a shell replaces the tilde.
fn has_no_tilde(key: &str, path: &Path) -> anyhow::Result<()> {
    let has_it = path.components().any(|part| part.as_os_str() == "~");
    ensure!(!has_it, "{}: write the home directory in full, without ~", in_flag(key, path));
    Ok(())
}

pub fn can_listen_on(address: IpAddr) -> anyhow::Result<()> {
    match address.is_unspecified() || TcpListener::bind((address, 0)).is_ok() {
        true => Ok(()),
        false => Err(anyhow!("--bind-address {address}: no interface of this machine has this address")),
    }
}

/// Whether no other program than Coracle has the port.
pub fn is_free(key: &str, address: IpAddr, port: u16) -> anyhow::Result<()> {
    match host::ports::other_listener((address, port).into()) {
        Some(process) => Err(anyhow!("{} ({process})", port_in_use(key, port))),
        None => Ok(()),
    }
}

pub fn port_in_use(key: &str, port: u16) -> String {
    format!("port {port} is in use by another process; stop it or give another --{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(data_dir: &Path, log_level: &str) -> anyhow::Result<usize> {
        let common = CommonOptions { config: None, data_dir: data_dir.to_owned(), log_level: log_level.to_owned() };
        let passed = StartCheck::new(CheckOccasion::Start, &common).finish()?;
        std::fs::create_dir_all(data_dir.join("agent/kubelet"))?;
        passed.record();
        Ok(passed.warnings.len())
    }

    #[test]
    fn only_a_mistake_that_the_machine_has_started_with_is_a_warning() {
        let [new, upgraded] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::fs::create_dir_all(upgraded.path().join("agent/kubelet")).unwrap();

        for (machine, level, warnings) in [
            (&new, "warning", None),
            (&new, "warn", Some(0)),
            (&new, "warning", None),
            (&upgraded, "warning", Some(1)),
            (&upgraded, "debg", None),
            (&upgraded, "warning", Some(1)),
        ] {
            assert_eq!(start(machine.path(), level).ok(), warnings, "{level}");
        }
    }

    #[test]
    fn unreadable_values_of_the_last_start_excuse_no_mistake() {
        let machine = tempfile::tempdir().unwrap();
        for directory in ["agent/kubelet", FILE] {
            std::fs::create_dir_all(machine.path().join(directory)).unwrap();
        }
        let error = start(machine.path(), "warning").unwrap_err().to_string();
        assert!(error.contains(FILE), "{error}");
    }
}

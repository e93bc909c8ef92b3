//! Disks of iSCSI targets, attached with the node's `iscsiadm`.

mod session;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::json;
use async_trait::async_trait;
use client::Api;
use k8s_openapi::api::core::v1::Secret;
use kubelet_base::pod::PodExt as _;
use serde::{Deserialize, Serialize};

use self::session::session;
use super::{Disk, FromNetwork, RemoteDisk, scsi};
use crate::volumes::tools::{HostTools, ToolOutput};
use crate::volumes::{SetUpRequest, VolumeError, VolumeSpec};

/// With several portals: how often to try those that have not provided the disk yet.
const ROUNDS: usize = 5;
/// After this many rounds, this many paths to the disk are enough.
const ENOUGH: usize = 2;
/// How long a disk may take to appear after the scan.
const PATIENCE: Duration = Duration::from_secs(10);
/// The exit code of `iscsiadm` if the object already exists.
const EXISTS: i32 = 15;
const PORT: u16 = 3260;

/// The keys of the Secret, which equal the names of `iscsiadm`'s settings.
const DISCOVERY: [&str; 4] = [
    "discovery.sendtargets.auth.username",
    "discovery.sendtargets.auth.password",
    "discovery.sendtargets.auth.username_in",
    "discovery.sendtargets.auth.password_in",
];
const SESSION: [&str; 4] = [
    "node.session.auth.username",
    "node.session.auth.password",
    "node.session.auth.username_in",
    "node.session.auth.password_in",
];

/// A logical unit of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IscsiDisk {
    portals: Vec<String>,
    target: String,
    lun: i32,
    interface: String,
    /// An initiator name for this volume only.
    initiator: Option<String>,
    volume: String,
    /// Never written to disk.
    #[serde(skip)]
    secrets: ChapSecrets,
}

#[derive(Clone, Default, PartialEq, Eq)]
struct ChapSecrets {
    for_discovery: bool,
    for_session: bool,
    values: BTreeMap<String, String>,
}

impl std::fmt::Debug for ChapSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

fn refused(why: String) -> VolumeError {
    VolumeError::Refused(why)
}

impl IscsiDisk {
    /// Runs `iscsiadm` for the node record of this target.
    async fn node(
        &self,
        tools: &dyn HostTools,
        interface: &str,
        portal: &str,
        rest: &[&str],
    ) -> Result<ToolOutput, VolumeError> {
        let start = ["-m", "node", "-p", portal, "-T", &self.target, "-I", interface];
        tools.run("iscsiadm", &[&start, rest].concat()).await
    }

    /// The interface for sessions with the volume's own initiator name, if it has one.
    fn own_interface(&self) -> Option<String> {
        let portal = self.portals.first()?;
        self.initiator.as_ref().map(|_| format!("{portal}:{}", self.volume))
    }

    async fn make_interface(&self, tools: &dyn HostTools, name: &str) -> Result<(), VolumeError> {
        let iface = async |name: &str, rest: &[&str]| {
            tools.run("iscsiadm", &[&["-m", "iface", "-I", name, "-o"], rest].concat()).await
        };
        let failed = |what: &str, answer: &ToolOutput| {
            refused(format!("iscsi: failed to {what}: {} ({})", answer.said.trim(), answer.status()))
        };
        let shown = iface(&self.interface, &["show"]).await?;
        if !shown.is_ok() {
            return Err(failed("show iface records", &shown));
        }
        let made = iface(name, &["new"]).await?;
        if !made.is_ok() && made.code != Some(EXISTS) {
            return Err(failed("create new iface", &made));
        }
        let mut settings = settings(&shown.said);
        settings.insert("iface.initiatorname", self.initiator.as_deref().unwrap_or_default());
        for (key, value) in settings {
            let set = iface(name, &["update", "-n", key, "-v", value]).await?;
            if !set.is_ok() {
                iface(name, &["delete"]).await?;
                return Err(failed("update iface records", &set));
            }
        }
        Ok(())
    }

    /// Configures CHAP with the names and passwords from the Secret. The values never appear in errors.
    async fn authenticate(
        &self,
        tools: &dyn HostTools,
        record: &[&str],
        method: &str,
        keys: &[&str],
        what: &str,
    ) -> Result<(), VolumeError> {
        let set = async |key: &str, value: &str| {
            tools.run("iscsiadm", &[record, &["-o", "update", "-n", key, "-v", value]].concat()).await
        };
        let answer = set(method, "CHAP").await?;
        if !answer.is_ok() {
            return Err(refused(format!("iscsi: failed to update {what} with CHAP, output: {}", answer.said.trim())));
        }
        for key in keys {
            let Some(value) = self.secrets.values.get(*key).filter(|value| !value.is_empty()) else { continue };
            let answer = set(key, value).await?;
            if !answer.is_ok() {
                return Err(refused(format!("iscsi: failed to update {what} key {key:?}: {}", answer.status())));
            }
        }
        Ok(())
    }

    async fn log_in(&self, tools: &dyn HostTools, interface: &str, portal: &str) -> Result<(), VolumeError> {
        let record = ["-m", "discoverydb", "-t", "sendtargets", "-p", portal, "-I", interface];
        let discovery = async |rest: &[&str]| tools.run("iscsiadm", &[&record, rest].concat()).await;
        discovery(&["-o", "new"]).await?;
        if self.secrets.for_discovery {
            let method = "discovery.sendtargets.auth.authmethod";
            self.authenticate(tools, &record, method, &DISCOVERY, "discoverydb").await?;
        }
        let found = discovery(&["--discover"]).await?;
        if !found.is_ok() {
            discovery(&["-o", "delete"]).await?;
            let said = found.said.trim();
            let status = found.status();
            return Err(refused(format!(
                "iscsi: failed to sendtargets to portal {portal} output: {said}, err {status}"
            )));
        }
        if self.secrets.for_session {
            let record = ["-m", "node", "-p", portal, "-T", &self.target, "-I", interface];
            self.authenticate(tools, &record, "node.session.auth.authmethod", &SESSION, "node").await?;
        }
        let answer = self.node(tools, interface, portal, &["--login"]).await?;
        if !answer.is_ok() {
            self.node(tools, interface, portal, &["-o", "delete"]).await?;
            let said = answer.said.trim();
            let status = answer.status();
            return Err(refused(format!("iscsi: failed to attach disk: Error: {said} ({status})")));
        }
        // Otherwise the next start of the machine would wait for the target.
        let manual = ["-o", "update", "-n", "node.startup", "-v", "manual"];
        let answer = self.node(tools, interface, portal, &manual).await?;
        if !answer.is_ok() {
            tracing::warn!(
                portal,
                said = answer.said,
                "cannot disable automatic login; the machine will reconnect to the target when it starts"
            );
        }
        Ok(())
    }

    /// Returns the disk as attached through one portal.
    async fn through(&self, tools: &dyn HostTools, interface: &str, portal: &str) -> Result<String, VolumeError> {
        let root = tools.root();
        if session(root, &self.target, portal).is_none() {
            self.log_in(tools, interface, portal).await?;
        }
        let session = session(root, &self.target, portal).ok_or_else(|| {
            refused(format!("iscsi: there is no session with {} through {portal} after the login", self.target))
        })?;
        // Scan only for this unit; the node should not see the others.
        let scanned = scsi::scan(root, &session.host, &format!("0 0 {}", self.lun));
        scanned.map_err(|error| refused(format!("iscsi: scanning {} failed: {error}", session.host)))?;
        let find = || session.disk(self.lun).filter(|disk| root.join("dev").join(disk).exists());
        let found = scsi::wait_for(root, PATIENCE, find).await;
        found.ok_or_else(|| refused("Could not attach disk: Timeout after 10s".to_owned()))
    }

    /// Returns the disk's devices, one for each path.
    async fn ways(&self, tools: &dyn HostTools, interface: &str) -> Result<Vec<String>, VolumeError> {
        let mut found: BTreeMap<&str, String> = BTreeMap::new();
        let mut last = None;
        for round in 1..=ROUNDS {
            for portal in &self.portals {
                if found.contains_key(portal.as_str()) {
                    continue;
                }
                match self.through(tools, interface, portal).await {
                    Ok(disk) => drop(found.insert(portal, disk)),
                    Err(error @ VolumeError::NoTool { .. }) => return Err(error),
                    Err(error) => last = Some(error),
                }
            }
            if found.is_empty() || found.len() == self.portals.len() || found.len() >= ENOUGH && round >= ENOUGH {
                break;
            }
        }
        match last {
            Some(error) if found.is_empty() => {
                Err(refused(format!("failed to get any path for iscsi disk, last err seen:\n{error}")))
            }
            _ => Ok(found.into_values().collect()),
        }
    }
}

/// The settings of an interface, except for its name and unset values.
fn settings(shown: &str) -> BTreeMap<&str, &str> {
    let pairs = shown.lines().filter_map(|line| line.trim().split_once(" = "));
    pairs
        .filter(|(key, value)| key.starts_with("iface.") && *key != "iface.iscsi_ifacename" && *value != "<empty>")
        .collect()
}

#[async_trait]
impl Disk for IscsiDisk {
    const TYPE: &'static str = "iscsi";

    fn place(&self) -> PathBuf {
        let portal = self.portals.first().map(String::as_str).unwrap_or_default();
        let interface = self.own_interface().unwrap_or_else(|| self.interface.clone());
        Path::new(&format!("iface-{interface}")).join(format!("{portal}-{}-lun-{}", self.target, self.lun))
    }

    /// All units of a target share its sessions.
    fn turn(&self) -> String {
        self.target.clone()
    }

    async fn attach(&self, tools: &dyn HostTools) -> Result<PathBuf, VolumeError> {
        let own = self.own_interface();
        if let Some(name) = &own {
            self.make_interface(tools, name).await?;
        }
        let ways = self.ways(tools, own.as_deref().unwrap_or(&self.interface)).await;
        if let (Err(_), Some(name)) = (&ways, &own) {
            tools.run("iscsiadm", &["-m", "iface", "-I", name, "-o", "delete"]).await?;
        }
        let ways = ways?;
        let root = tools.root();
        let multipath = || ways.iter().find_map(|disk| scsi::multipath_of(root, disk));
        // With a single path, a multipath device exists immediately or never.
        let patience = if self.portals.len() > 1 { PATIENCE } else { Duration::ZERO };
        let found = match multipath() {
            None => scsi::wait_for(root, patience, multipath).await,
            found => found,
        };
        Ok(scsi::device(&found.or_else(|| ways.first().cloned()).unwrap_or_default()))
    }

    async fn detach(&self, tools: &dyn HostTools, others: &[Self]) -> Result<(), VolumeError> {
        let root = tools.root();
        let sessions = self.portals.iter().filter_map(|portal| session(root, &self.target, portal));
        let mut disks: Vec<String> = sessions.filter_map(|session| session.disk(self.lun)).collect();
        disks.dedup();
        scsi::forget(tools, &disks).await?;
        if others.iter().any(|other| other.target == self.target) {
            return Ok(());
        }
        let own = self.own_interface();
        let interface = own.as_deref().unwrap_or(&self.interface);
        for portal in &self.portals {
            for rest in [&["--logout"][..], &["-o", "delete"]] {
                let answer = match self.node(tools, interface, portal, rest).await {
                    // Without `iscsiadm` there was never a session, and the pod must not get stuck.
                    Err(VolumeError::NoTool { .. }) => return Ok(()),
                    answer => answer?,
                };
                if !answer.is_ok() {
                    tracing::warn!(
                        portal,
                        target = self.target,
                        said = answer.said,
                        "cannot log out of target cleanly"
                    );
                }
            }
        }
        if let Some(name) = own {
            tools.run("iscsiadm", &["-m", "iface", "-I", &name, "-o", "delete"]).await?;
        }
        Ok(())
    }
}

/// The common fields of both forms of the source.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct IscsiSource {
    target_portal: String,
    portals: Vec<String>,
    iqn: String,
    lun: i32,
    iscsi_interface: Option<String>,
    initiator_name: Option<String>,
    chap_auth_discovery: bool,
    chap_auth_session: bool,
    fs_type: Option<String>,
    read_only: bool,
    secret_ref: Option<SecretRef>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SecretRef {
    name: String,
    namespace: Option<String>,
}

impl IscsiSource {
    fn of(spec: &VolumeSpec<'_>) -> Option<Self> {
        let tree = match spec.persistent_spec() {
            Some(persistent) => serde_json::to_value(persistent.iscsi.as_ref()?),
            None => serde_json::to_value(spec.volume.iscsi.as_ref()?),
        };
        json::from_value(&tree.ok()?).ok()
    }

    fn disk(&self, volume: &str) -> Result<IscsiDisk, VolumeError> {
        let with_port = |portal: &String| {
            let has_port = portal.rsplit(']').next().unwrap_or_default().contains(':');
            if has_port { portal.clone() } else { format!("{portal}:{PORT}") }
        };
        let mut portals = vec![with_port(&self.target_portal)];
        for portal in self.portals.iter().map(with_port) {
            if !portals.contains(&portal) {
                portals.push(portal);
            }
        }
        let interface = self.iscsi_interface.clone().filter(|name| !name.is_empty());
        let interface = interface.unwrap_or_else(|| "default".to_owned());
        // The names become parts of paths and arguments of a program.
        let names = portals.iter().chain([&self.iqn, &interface]);
        if let Some(bad) = names.into_iter().find(|name| name.contains('/') || name.starts_with(['-', '.'])) {
            return Err(refused(format!("iscsi: invalid name {bad:?}")));
        }
        Ok(IscsiDisk {
            portals,
            target: self.iqn.clone(),
            lun: self.lun,
            interface,
            initiator: self.initiator_name.clone().filter(|name| !name.is_empty()),
            volume: volume.to_owned(),
            secrets: ChapSecrets::default(),
        })
    }

    async fn secrets(&self, request: &SetUpRequest<'_>) -> Result<ChapSecrets, VolumeError> {
        let for_discovery = self.chap_auth_discovery;
        let for_session = self.chap_auth_session;
        if !for_discovery && !for_session {
            return Ok(ChapSecrets::default());
        }
        let reference = self.secret_ref.as_ref().filter(|reference| !reference.name.is_empty());
        let reference =
            reference.ok_or_else(|| refused("CHAP enabled but secret name or namespace is empty".to_owned()))?;
        let context = request.context;
        let namespace = reference.namespace.as_deref().unwrap_or(context.pod.namespace());
        let failed = |why: String| refused(format!("couldn't get secret {namespace}/{} error: {why}", reference.name));
        let client = context.objects.client().ok_or_else(|| failed("this node has no API server".to_owned()))?;
        let found = Api::<Secret>::namespaced(client.clone(), namespace).get(&reference.name).await;
        let data = found.map_err(|error| failed(error.to_string()))?.data.unwrap_or_default();
        let values = data.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned()));
        Ok(ChapSecrets { for_discovery, for_session, values: values.collect() })
    }
}

#[async_trait]
impl FromNetwork for IscsiDisk {
    fn is_meant(spec: &VolumeSpec<'_>) -> bool {
        match spec.persistent_spec() {
            Some(persistent) => persistent.iscsi.is_some(),
            None => spec.volume.iscsi.is_some(),
        }
    }

    async fn find(request: &SetUpRequest<'_>) -> Result<RemoteDisk<Self>, VolumeError> {
        let source = IscsiSource::of(request.spec).unwrap_or_default();
        let mut disk = source.disk(request.spec.name())?;
        disk.secrets = source.secrets(request).await?;
        let read_only = source.read_only || request.spec.is_read_only();
        Ok(RemoteDisk { disk, fs_type: source.fs_type, read_only })
    }
}

#[cfg(test)]
mod tests;

//! `coracle check-config`: checks whether this machine can run a node, and prints a remedy for everything that is
//! missing.

use std::path::Path;

use anyhow::bail;
use component_base::programs::is_installed;
use config::invocation::ServiceInvocation;
use config::{CheckOptions, NetworkOptions, config_file, files, unit};
use host::cgroups;
use host::finding::HostCheckResult;
use host::network_trial::NetworkUse;
use host::requirements::free_bytes;
use kubelet_images::containerd::{self, snapshotter};

use crate::installed_programs::kubectl_download;
use crate::local_service::LocalService;
use crate::next_start;

/// Prints a line for each check. Fails if anything needed is missing.
pub fn run(options: &CheckOptions) -> anyhow::Result<()> {
    let services = services(options);
    let machine = vec![overlay(options), root(), space(&options.data_dir), settings(&services)];
    let mut findings: Vec<HostCheckResult> = [
        programs(),
        versions(),
        kernel(),
        cgroups::check(cgroups::ROOT.as_ref()),
        machine,
        network(options),
        firewalls(),
    ]
    .into_iter()
    .flatten()
    .collect();
    if !findings.iter().any(is_missing) {
        findings.extend(services.iter().flatten().next().and_then(sandbox));
    }

    for finding in &findings {
        match (&finding.remedy, finding.needed) {
            (None, _) => println!("ok       {}", finding.what),
            (Some(remedy), true) => println!("missing  {}: {remedy}", finding.what),
            (Some(remedy), false) => println!("optional {}: {remedy}", finding.what),
        }
    }
    if findings.iter().any(is_missing) {
        bail!("a node cannot run here yet: see the lines marked \"missing\"");
    }
    Ok(())
}

fn is_missing(finding: &HostCheckResult) -> bool {
    finding.needed && finding.remedy.is_some()
}

/// The machine's service, or the given file in that service's role.
fn services(options: &CheckOptions) -> anyhow::Result<Vec<ServiceInvocation>> {
    let services = unit::invocations(&files::local, ServiceInvocation::running)?;
    let Some(file) = &options.config else { return Ok(services) };
    let role = services[0].arguments[0].clone();
    let data_dir = format!("--data-dir={}", options.data_dir.display());
    Ok(vec![ServiceInvocation::here(vec![role, format!("--config={}", file.display()), data_dir])?])
}

fn settings(services: &anyhow::Result<Vec<ServiceInvocation>>) -> HostCheckResult {
    let remedy = match services {
        Ok(services) => {
            // The programs have lines of their own.
            let services = Vec::from_iter(services.iter().cloned().map(ServiceInvocation::before_installation));
            next_start::check_all(&services).err().map(|problem| format!("{problem:#}"))
        }
        Err(problem) => Some(format!("{problem:#}")),
    };
    // A unit that Coracle cannot read may still work.
    HostCheckResult { what: "valid settings".to_owned(), remedy, needed: services.is_ok() }
}

/// `None` without a private containerd.
fn sandbox(service: &ServiceInvocation) -> Option<HostCheckResult> {
    let settings = LocalService::of(service.clone()).ok()?;
    if settings.setting("disable-agent") == "true" || !settings.setting("container-runtime-endpoint").is_empty() {
        return None;
    }

    let outcome = service.check_with("/proc/self/exe".as_ref(), &["installer", "try-sandbox"]);
    let remedy = outcome.err().map(|problem| format!("{problem:#}"));
    Some(HostCheckResult { what: "a pod starts and answers".to_owned(), remedy, needed: true })
}

fn versions() -> Vec<HostCheckResult> {
    let problems = [("kernel", host::versions::old_kernel()), ("nft", host::versions::old_nft())];
    let finding = |(name, remedy)| HostCheckResult { what: format!("version of {name}"), remedy, needed: true };
    problems.into_iter().filter(|(name, _)| *name == "kernel" || is_installed(name)).map(finding).collect()
}

/// The programs that nodes and users start.
fn programs() -> Vec<HostCheckResult> {
    let find = |name: &str, source: &str, needed| HostCheckResult {
        what: format!("program {name}"),
        remedy: (!is_installed(name)).then(|| format!("install it: {source}")),
        needed,
    };
    vec![
        find("containerd", "the package containerd, or the full archive", true),
        find("runc", "the package runc, or the full archive", true),
        find("nft", "the package nftables, or the full archive", true),
        find("kubectl", &kubectl_download(), false),
    ]
}

/// Kernel features that pods need for their file system and network.
const KERNEL: &[(&str, &str)] = &[
    ("/proc/sys/net/ipv4/ip_forward", "a kernel with IPv4 networking"),
    ("/proc/self/ns/net", "a kernel with network namespaces (CONFIG_NET_NS)"),
    ("/proc/self/ns/pid", "a kernel with process namespaces (CONFIG_PID_NS)"),
];

fn kernel() -> Vec<HostCheckResult> {
    let exists = |&(path, remedy): &(&str, &str)| HostCheckResult {
        what: path.to_owned(),
        remedy: (!Path::new(path).exists()).then(|| remedy.to_owned()),
        needed: true,
    };
    KERNEL.iter().map(exists).collect()
}

/// A node needs overlayfs only if its settings name it, or its images are stored in it.
fn overlay(options: &CheckOptions) -> HostCheckResult {
    let runtime = containerd::ContainerdOptions::below(&options.data_dir);
    let named = config_file::values_of(options.config.as_deref(), "snapshotter").map(|values| values.concat());
    let needed = named.as_deref().or(runtime.snapshotter_in_use()) == Some(snapshotter::OVERLAYFS);
    let otherwise = if needed { "or set `snapshotter: native`" } else { "without it, a node copies its images" };
    let remedy = snapshotter::try_overlay(&runtime.root).err().map(|error| format!("{error}; {otherwise}"));
    HostCheckResult { what: "overlay file system".to_owned(), remedy, needed }
}

/// The settings of the configuration file, and those that an agent has from its servers.
fn network_use(options: &CheckOptions) -> NetworkUse {
    let value = |key| config_file::values_of(options.config.as_deref(), key).map(|values| values.join(","));
    let mut network = NetworkOptions::default();
    network.cluster_cidr = value("cluster-cidr").and_then(|text| text.parse().ok()).unwrap_or(network.cluster_cidr);
    let mut flannel_backend = value("flannel-backend").unwrap_or_else(|| "vxlan".to_owned());
    let mut disable: Vec<String> = value("disable").unwrap_or_default().split(',').map(str::to_owned).collect();
    // Only root may read it, and the start of an agent reports a damaged one.
    if let Ok(Some(info)) = join::node::saved_info(&options.data_dir) {
        network.adopt(&info);
        flannel_backend = info.flannel_backend;
        disable.extend(info.disabled);
    }
    // The cluster's settings may have changed it.
    if let Some(transport) = overlay::saved_transport(&options.data_dir.join("agent"))
        && value("flannel-backend").is_none()
    {
        transport.backend.as_str().clone_into(&mut flannel_backend);
    }
    NetworkUse { cluster_cidr: network.cluster_cidr, flannel_backend, disable }
}

/// Tries the network's features, and reads the firewalls. Other checks report it if that is impossible.
fn network(options: &CheckOptions) -> Vec<HostCheckResult> {
    if !rustix::process::geteuid().is_root() || !is_installed("nft") {
        return Vec::new();
    }
    let network = network_use(options);
    let mut findings = network.check();
    if network.has_own_pod_network() {
        findings.extend(cni::firewall::obstacles(&network.cluster_cidr, cni::BRIDGE).iter().map(closed_chain));
    }
    findings
}

/// The chain may allow pods in a way that Coracle cannot read, so this fails no check.
fn closed_chain(obstacle: &cni::firewall::FirewallObstacle) -> HostCheckResult {
    let remedy = match obstacle.is_opened_by_node {
        true => OPENED_BY_NODE.to_owned(),
        false => format!("allow it, and add the same rules to the firewall's file: {}", obstacle.commands.join(" && ")),
    };
    HostCheckResult {
        what: format!("firewall ({}) drops pod traffic", obstacle.chain),
        remedy: Some(remedy),
        needed: false,
    }
}

const OPENED_BY_NODE: &str = "a running node opens it for pods, but not for clients; for several machines, open TCP 6443, 2380 and 10250 and UDP 8472 (51820 with WireGuard) yourself";
/// Programs that manage a firewall, and the argument that shows its state.
const FIREWALLS: &[(&str, &str)] = &[("firewall-cmd", "--state"), ("ufw", "status")];

fn firewalls() -> Vec<HostCheckResult> {
    let is_on = |program: &str, status: &str| {
        let output = component_base::programs::command(program).arg(status).output();
        let says_off = |text: &[u8]| String::from_utf8_lossy(text).contains("inactive");
        output.is_ok_and(|output| output.status.success() && !says_off(&output.stdout))
    };
    let on = FIREWALLS.iter().filter(|(program, status)| is_on(program, status));
    let finding = |&(program, _): &(&str, &str)| HostCheckResult {
        what: format!("firewall ({program}) is active"),
        remedy: Some(OPENED_BY_NODE.to_owned()),
        needed: false,
    };
    on.map(finding).collect()
}

fn root() -> HostCheckResult {
    let is_root = rustix::process::geteuid().is_root();
    HostCheckResult { what: "run as root".to_owned(), remedy: (!is_root).then(|| "use sudo".to_owned()), needed: true }
}

fn space(data_dir: &Path) -> HostCheckResult {
    const WANTED: u64 = 2 << 30;
    let free = free_bytes(data_dir).unwrap_or(0);
    HostCheckResult {
        what: format!("{} MiB free for {}", free >> 20, data_dir.display()),
        remedy: (free < WANTED)
            .then(|| "2 GiB are recommended; free some space, or give another --data-dir".to_owned()),
        needed: false,
    }
}

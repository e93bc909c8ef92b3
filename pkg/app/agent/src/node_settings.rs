//! Reads a node's settings with all files that they name. It changes nothing, so it can run beside the node.

use std::path::Path;

use anyhow::bail;
use config::NodeOptions;
use kubelet::config::RuntimeChoice;
use kubelet::containerd::ContainerdOptions;

/// Fails with the settings that cannot work on this machine.
pub fn read(options: &NodeOptions, data_dir: &Path) -> anyhow::Result<kubelet::Config> {
    let runtime = match &options.container_runtime_endpoint {
        Some(endpoint) => existing_runtime(options, endpoint)?,
        None => RuntimeChoice::Private(Box::new(private_runtime(options, data_dir)?)),
    };
    let name = host::identity::node_name(options.node_name.as_deref())?;
    crate::kubelet::configure(&name, options, data_dir, runtime)
}

pub fn check_pod_network(options: &NodeOptions, network: &config::NetworkOptions) -> anyhow::Result<()> {
    if options.flannel_backend() == "none" && !options.routed_networks.is_empty() {
        bail!("--routed-networks: with --flannel-backend=none, your CNI plugin decides who reaches pods");
    }
    let Some(mtu) = options.pod_mtu else { return Ok(()) };
    if options.flannel_backend() == "none" {
        bail!("--pod-mtu: with --flannel-backend=none, set the MTU in your CNI plugin");
    }
    if mtu < overlay::IPV6_MTU && network.cluster_cidr.get(families::Family::V6).is_some() {
        bail!("--pod-mtu {mtu}: IPv6 needs at least {}", overlay::IPV6_MTU);
    }
    Ok(())
}

fn existing_runtime(options: &NodeOptions, endpoint: &str) -> anyhow::Result<RuntimeChoice> {
    let mut given = options.containerd.given();
    if migrations::is_only_preferred(options.containerd.default_runtime.as_deref()) {
        given.retain(|flag| *flag != "--default-runtime");
    }
    if !given.is_empty() {
        bail!(
            "{}: only for the private containerd; with --container-runtime-endpoint, configure that runtime",
            given.join(", ")
        );
    }

    if !options.containerd.registries().is_ok_and(|registries| registries.in_use().is_empty())
        && client::should_log("unused registries.yaml")
    {
        tracing::warn!("registries.yaml does not apply with --container-runtime-endpoint; configure that runtime");
    }
    Ok(RuntimeChoice::Endpoint(endpoint.to_owned()))
}

/// The containerd that the kubelet starts for itself. It gets its proxies when the cluster's network is known.
pub fn private_runtime(options: &NodeOptions, data_dir: &Path) -> anyhow::Result<ContainerdOptions> {
    let flags = &options.containerd;
    let mut private = ContainerdOptions {
        state: options.run_dir.join("containerd"),
        registries: flags.registries()?,
        drop_in_dir: Some(flags.drop_in_dir()?),
        runtimes: kubelet::containerd::runtimes::installed(),
        default_runtime: default_runtime(flags),
        snapshotter: flags.snapshotter.clone(),
        pause_image: flags.pause_image.clone(),
        selinux: flags.selinux,
        ..ContainerdOptions::below(data_dir)
    };
    if options.flannel_backend() == "none" {
        private.cni_bin_dir = "/opt/cni/bin".into();
        private.cni_conf_dir = "/etc/cni/net.d".into();
    }

    private.check()?;
    Ok(private)
}

fn default_runtime(flags: &config::images::ContainerdOptions) -> Option<String> {
    let runtime = flags.default_runtime.as_deref()?;
    if migrations::is_only_preferred(Some(runtime)) && !component_base::programs::is_installed(runtime) {
        tracing::warn!("CORACLE_DEFAULT_RUNTIME names {runtime}, which is not installed; using runc");
        return None;
    }
    Some(runtime.to_owned())
}

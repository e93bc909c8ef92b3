//! Flags of the node, in a server or an agent.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use families::PerFamily;
use kubelet_base::settings::ShutdownGrace;

use crate::images::{ContainerdOptions, ImageOptions};
use crate::lost_nodes::PermitOptions;
use crate::parsers::{parse_duration, parse_item};
use crate::resources::{ContainerOptions, ResourceOptions};
use crate::scope::{CLUSTER, CLUSTER_LOOPS, MACHINE};

pub(crate) const BACKENDS: [&str; 4] = ["vxlan", "wireguard-native", "host-gw", "none"];

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Node")]
pub struct NodeOptions {
    /// Node name [default: the host name]
    #[arg(long, value_name = "NAME", env = "CORACLE_NODE_NAME", add = MACHINE)]
    pub node_name: Option<String>,
    /// Node IP address; in dual-stack clusters one of each family, separated by a comma [default: the address of
    /// --flannel-iface, of the default route, or else of a network interface, for each family of the cluster]
    #[arg(long, value_name = "IP", add = MACHINE)]
    pub node_ip: Option<PerFamily<IpAddr>>,
    /// External IP address of the node, which a server also advertises for its API; may be repeated
    #[arg(long, value_name = "IP", value_delimiter = ',', add = MACHINE)]
    pub node_external_ip: Vec<IpAddr>,
    /// Internal DNS name for the node's status; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_item, add = MACHINE)]
    pub node_internal_dns: Vec<String>,
    /// External DNS name for the node's status, and for the certificate of its API server; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_item, add = MACHINE)]
    pub node_external_dns: Vec<String>,
    /// With external, the node is tainted until a cloud controller manager has initialised it
    #[arg(long, value_name = "PROVIDER", value_parser = ["external"], add = MACHINE)]
    pub cloud_provider: Option<String>,
    /// The machine's ID at its cloud provider
    #[arg(long, value_name = "ID", add = MACHINE)]
    pub provider_id: Option<String>,
    /// File with the resolvers for names outside the cluster [default: /etc/resolv.conf]
    #[arg(long, value_name = "FILE", add = MACHINE)]
    pub resolv_conf: Option<PathBuf>,
    /// Label for the node at registration, KEY=VALUE; may be repeated
    #[arg(long, value_name = "LABEL", value_delimiter = ',', value_parser = parse_item, add = MACHINE)]
    pub node_label: Vec<String>,
    /// Taint for the node at registration, KEY=VALUE:EFFECT; may be repeated
    #[arg(long, value_name = "TAINT", value_delimiter = ',', value_parser = parse_item, add = MACHINE)]
    pub node_taint: Vec<String>,
    /// Socket of an existing CRI runtime [default: Coracle starts its own containerd]
    #[arg(long, value_name = "SOCKET", add = MACHINE)]
    pub container_runtime_endpoint: Option<String>,
    /// Port of the kubelet API
    #[arg(long, value_name = "PORT", default_value_t = 10250, add = MACHINE)]
    pub kubelet_port: u16,
    /// Port on 127.0.0.1 of this node that leads to the API of a live server; 0 disables it
    #[arg(long, value_name = "PORT", default_value_t = 6444, add = MACHINE)]
    pub lb_server_port: u16,
    /// Directory with manifests of static pods
    #[arg(long, value_name = "DIR", add = MACHINE)]
    pub pod_manifest_path: Option<PathBuf>,
    /// Pod network between nodes: vxlan, wireguard-native (encrypted, also through NAT), host-gw (all nodes on one link),
    /// or none to install another CNI plugin [default: vxlan; agents use the servers' setting]
    #[arg(long, value_name = "BACKEND", value_parser = BACKENDS)]
    #[arg(add = CLUSTER.spreading())]
    pub flannel_backend: Option<String>,
    /// Upper limit for the MTU of pods, also of running ones; on an agent, it limits only that node [default: the MTU of the
    /// link to other nodes, less the backend's headers]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(576..=65535))]
    #[arg(add = CLUSTER_LOOPS.spreading())]
    pub pod_mtu: Option<u32>,
    /// Addresses or CIDRs of further networks, such as a VPN, that may reach pods and cluster IPs through a node. Agents add
    /// the servers' list to their own
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = parse_routed_network)]
    #[arg(add = CLUSTER)]
    pub routed_networks: Vec<ipnet::IpNet>,
    /// UDP port of this node with --flannel-backend=wireguard-native
    #[arg(long, value_name = "PORT", default_value_t = 51820, value_parser = clap::value_parser!(u16).range(1..))]
    #[arg(add = MACHINE)]
    pub wireguard_port: u16,
    /// Network interface for traffic between nodes, and for the node's address [default: the one with the node's address]
    #[arg(long, value_name = "NAME", add = MACHINE)]
    pub flannel_iface: Option<String>,
    /// Time that pods get to stop when the machine shuts down, critical pods last; 0 disables this
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    #[arg(add = MACHINE)]
    pub shutdown_grace_period: Duration,
    /// Part of --shutdown-grace-period that is reserved for critical pods
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    #[arg(add = MACHINE)]
    pub shutdown_grace_period_critical_pods: Duration,
    /// Let an agent's pods start after a boot without a server: it keeps their Secrets and tokens, encrypted with a key on
    /// the same disk [default: only servers keep them, with the store's key]
    #[arg(long, add = MACHINE)]
    pub offline_secrets: bool,
    /// Directory for sockets and other files that do not outlive a reboot
    #[arg(long, value_name = "DIR", default_value = "/run/coracle", add = MACHINE)]
    pub run_dir: PathBuf,
    #[command(flatten)]
    pub permits: PermitOptions,
    #[command(flatten)]
    pub resources: ResourceOptions,
    #[command(flatten)]
    pub containers: ContainerOptions,
    #[command(flatten)]
    pub images: ImageOptions,
    #[command(flatten)]
    pub containerd: ContainerdOptions,
}

impl NodeOptions {
    /// The pod network between nodes.
    pub fn flannel_backend(&self) -> &str {
        self.flannel_backend.as_deref().unwrap_or("vxlan")
    }

    /// The time that pods get when the machine shuts down; `None` if that is disabled.
    pub fn shutdown_grace(&self) -> Result<Option<ShutdownGrace>, ShutdownGraceError> {
        let total = self.shutdown_grace_period;
        let critical = self.shutdown_grace_period_critical_pods;
        if total.is_zero() {
            return Ok(None);
        }
        if critical > total {
            return Err(ShutdownGraceError { total, critical });
        }
        Ok(Some(ShutdownGrace { total, critical }))
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "--shutdown-grace-period-critical-pods {critical:?} is a part of --shutdown-grace-period {total:?}, and longer"
)]
pub struct ShutdownGraceError {
    total: Duration,
    critical: Duration,
}

/// Refuses an address with the length of its network, as `ip address` prints it. It would let in all of its neighbours too.
fn parse_routed_network(text: &str) -> Result<ipnet::IpNet, String> {
    let range = crate::trusted_proxies::parse_range(text)?;
    if range != range.trunc() {
        return Err(format!("write {} for that machine alone, or {} for its network", range.addr(), range.trunc()));
    }
    Ok(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_one_machine_does_not_open_its_network() {
        assert_eq!(parse_routed_network("192.0.2.7").unwrap().to_string(), "192.0.2.7/32");
        assert_eq!(parse_routed_network("192.0.2.0/24").unwrap().to_string(), "192.0.2.0/24");
        let error = parse_routed_network("192.0.2.7/24").unwrap_err();
        assert_eq!(error, "write 192.0.2.7 for that machine alone, or 192.0.2.0/24 for its network");
    }
}

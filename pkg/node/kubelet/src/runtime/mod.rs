//! The pod's sandboxes and containers in the runtime, and operations on them.
//! Follows `k8s.io/kubernetes/pkg/kubelet/kuberuntime`.

pub mod confirmation;
pub mod container_config;
pub mod env;
mod env_file;
pub mod needs;
pub mod observe;
pub mod pod_network;
pub mod restarts;
pub mod sandbox;
pub mod security;

use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;

/// A container's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerRunState {
    Created,
    Running,
    Exited,
    Unknown,
}

/// A container in the runtime, with the metadata that we attached when creating it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerStatus {
    pub id: String,
    pub name: String,
    pub sandbox_id: String,
    pub state: ContainerRunState,
    pub restart_count: u32,
    /// See [`restarts`].
    pub round: u32,
    pub hash: String,
    pub created_at: Option<Timestamp>,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
    pub exit_code: i32,
    pub reason: String,
    pub message: String,
    pub image: String,
    pub image_id: String,
    pub log_path: String,
    /// The user of its first process, if the runtime reports it.
    pub user: Option<cri::v1::LinuxContainerUser>,
    /// Set while it runs but does not count as running yet: see [`confirmation`].
    pub unconfirmed_until: Option<tokio::time::Instant>,
}

impl ContainerStatus {
    pub fn is_confirmed(&self) -> bool {
        self.unconfirmed_until.is_none()
    }

    /// The time since its start.
    pub fn age(&self) -> Duration {
        Duration::try_from(Timestamp::now().duration_since(self.started_at.unwrap_or_default())).unwrap_or_default()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxStatus {
    pub id: String,
    pub ready: bool,
    pub attempt: u32,
    pub created_at: i64,
    pub ips: Vec<String>,
    pub host_network: bool,
}

/// All sandboxes and containers of a pod, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRuntimeStatus {
    pub sandboxes: Vec<SandboxStatus>,
    pub containers: Vec<ContainerStatus>,
}

impl PodRuntimeStatus {
    /// The newest container with this name.
    pub fn find(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().find(|c| c.name == name)
    }

    pub fn by_id(&self, id: &str) -> Option<&ContainerStatus> {
        self.containers.iter().find(|c| c.id == id)
    }

    /// The last state of a container: the newest instance that has exited, not counting the current one.
    pub fn previous(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().filter(|c| c.name == name).skip(1).find(|c| c.state == ContainerRunState::Exited)
    }

    pub fn ready_sandbox(&self) -> Option<&SandboxStatus> {
        self.sandboxes.first().filter(|s| s.ready)
    }

    pub fn running(&self) -> impl Iterator<Item = &ContainerStatus> {
        self.containers.iter().filter(|c| c.state == ContainerRunState::Running)
    }

    /// Whether no process of the pod runs any more. Its sandboxes may still have their addresses.
    pub fn is_stopped(&self) -> bool {
        self.running().next().is_none() && self.sandboxes.iter().all(|s| !s.ready)
    }

    pub fn ips(&self) -> &[String] {
        self.ready_sandbox().map_or(&[], |s| s.ips.as_slice())
    }
    /// Puts the pods' addresses of the same family as the node's first. Runtimes start with IPv4.
    pub fn prefer_family_of(&mut self, node_ip: IpAddr) {
        let is_other = |ip: &String| ip.contains(':') != node_ip.is_ipv6();
        self.sandboxes.iter_mut().for_each(|sandbox| sandbox.ips.sort_by_key(is_other));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_primary_address_has_the_family_of_the_node() {
        let both = ["10.42.0.2", "fd42::2"].map(str::to_owned);
        for (node_ip, first) in [("192.0.2.1", "10.42.0.2"), ("2001:db8::1", "fd42::2")] {
            let sandbox = SandboxStatus { ready: true, ips: both.to_vec(), ..SandboxStatus::default() };
            let mut status = PodRuntimeStatus { sandboxes: vec![sandbox], containers: Vec::new() };
            status.prefer_family_of(node_ip.parse().unwrap());
            assert_eq!((status.ips()[0].as_str(), status.ips().len()), (first, 2));
        }
    }
}

//! The kernel parameters that pods may set. Follows `k8s.io/kubernetes/pkg/kubelet/sysctl`.

use std::str::FromStr;

use k8s_openapi::api::core::v1::Pod;

use crate::pod::PodExt as _;
use crate::reasons::PodFailure;

/// Kernel parameters that affect only the pod itself.
const SAFE_SYSCTLS: [&str; 14] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_notsent_lowat",
];

/// k3s allows these too, and manifests of VPN servers rely on that. They concern only the pod's own network.
const FORWARDING: [&str; 2] = ["net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding"];

/// The beginnings of the parameters of the IPC namespace.
const OF_IPC: [&str; 4] = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} would change the whole machine; only net.*, kernel.shm*, kernel.msg*, kernel.sem and fs.mqueue.* belong to a pod"
)]
pub struct NotNamespaced(String);

/// The name of a parameter, or its beginning and a star.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SysctlPattern(pub String);

impl FromStr for SysctlPattern {
    type Err = NotNamespaced;

    fn from_str(text: &str) -> Result<Self, NotNamespaced> {
        let name = text.replace('/', ".");
        let is_namespaced = name.starts_with("net.") || is_of_ipc(&name);
        if is_namespaced { Ok(Self(name)) } else { Err(NotNamespaced(text.to_owned())) }
    }
}

fn is_of_ipc(name: &str) -> bool {
    OF_IPC.iter().any(|start| name.starts_with(start))
}

/// Rejects a pod with a parameter that is neither safe nor `allowed`, or that would change a namespace of the node.
pub fn check(pod: &Pod, allowed: &[SysctlPattern]) -> Result<(), PodFailure> {
    let sysctls = pod.pod_spec().security_context.as_ref().and_then(|s| s.sysctls.as_ref());
    for sysctl in sysctls.into_iter().flatten() {
        let name = sysctl.name.replace('/', ".");
        let matches = |SysctlPattern(pattern): &SysctlPattern| {
            pattern.strip_suffix('*').map_or(*pattern == name, |start| name.starts_with(start))
        };
        let is_built_in = SAFE_SYSCTLS.iter().chain(&FORWARDING).any(|known| *known == name);
        let refusal = if !is_built_in && !allowed.iter().any(matches) {
            "not allowlisted"
        } else if pod.host_network() && name.starts_with("net.") {
            "not allowed with host net enabled"
        } else if pod.pod_spec().host_ipc == Some(true) && is_of_ipc(&name) {
            "not allowed with host ipc enabled"
        } else {
            continue;
        };
        let message = format!("forbidden sysctl: {:?} {refusal}", sysctl.name);
        return Err(PodFailure::new("SysctlForbidden", message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unsafe_parameters_need_a_pattern_and_a_namespace() {
        let allowed = ["net.core.somaxconn", "kernel.msg*"].map(|text| text.parse().expect("a pattern"));
        for (name, shared, refusal) in [
            ("net/core/somaxconn", "hostPID", ""),
            ("kernel.msgmax", "hostPID", ""),
            ("net.ipv4.ip_forward", "hostPID", ""),
            ("net.ipv6.conf.all.forwarding", "hostPID", ""),
            ("net.ipv4.ip_forward", "hostNetwork", "host net"),
            ("net.core.rmem_max", "hostPID", "not allowlisted"),
            ("net.core.somaxconn", "hostNetwork", "host net"),
            ("kernel.msgmax", "hostIPC", "host ipc"),
        ] {
            let spec =
                json!({"containers": [], shared: true, "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
            let pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).expect("a pod");
            let message = check(&pod, &allowed).err().map(|failure| failure.message).unwrap_or_default();
            assert!(message.contains(refusal) && message.is_empty() == refusal.is_empty(), "{name}: {message}");
        }
        assert!("vm.swappiness".parse::<SysctlPattern>().is_err() && "*".parse::<SysctlPattern>().is_err());
    }
}

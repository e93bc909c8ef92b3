//! `/configz`: the settings of this kubelet under the names of a KubeletConfiguration.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::duration::format_go_duration;
use kubelet_base::reservations::ReservedResources;
use kubelet_base::thresholds::EvictionThresholds;
use serde_json::{Value, json};

use crate::config::Config;

fn duration(time: Duration) -> String {
    format_go_duration(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX))
}

fn thresholds(all: &EvictionThresholds) -> BTreeMap<String, String> {
    let text = all.to_string();
    text.split(',').filter_map(|one| one.split_once('<')).map(|(name, amount)| (name.into(), amount.into())).collect()
}

fn reserved(ReservedResources { resources, pids }: ReservedResources) -> BTreeMap<&'static str, String> {
    let amounts = [
        ("cpu", resources.cpu_milli, "m"),
        ("memory", resources.memory, ""),
        ("ephemeral-storage", resources.ephemeral_storage, ""),
        ("pid", pids, ""),
    ];
    amounts.into_iter().filter(|row| row.1 > 0).map(|(name, amount, unit)| (name, format!("{amount}{unit}"))).collect()
}

pub fn render(config: &Config) -> Value {
    let reservations = &config.reservations;
    let eviction = &config.eviction;
    let containers = &config.containers;
    let enforced = [
        ("pods", reservations.limits_pods),
        ("kube-reserved", reservations.kube_cgroup.is_some()),
        ("system-reserved", reservations.system_cgroup.is_some()),
    ];
    let grace = eviction.soft_grace.0.iter().map(|(signal, grace)| (signal.name(), duration(*grace)));
    json!({"kubeletconfig": {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "port": config.server.as_ref().map(|server| server.port),
        "authentication": {"anonymous": {"enabled": false}, "webhook": {"enabled": true}},
        "authorization": {"mode": "Webhook"},
        "clusterDNS": config.cluster_dns,
        "clusterDomain": config.cluster_domain,
        "cgroupDriver": if config.systemd_cgroups { "systemd" } else { "cgroupfs" },
        "maxPods": config.max_pods,
        "podPidsLimit": config.pod_pids_max.unwrap_or(-1),
        "kubeReserved": reserved(reservations.kube),
        "systemReserved": reserved(reservations.system),
        "reservedSystemCPUs": reservations.cpus.to_string(),
        "enforceNodeAllocatable": enforced.iter().filter(|row| row.1).map(|row| row.0).collect::<Vec<_>>(),
        "evictionHard": thresholds(&eviction.hard),
        "evictionSoft": thresholds(&eviction.soft),
        "evictionSoftGracePeriod": grace.collect::<BTreeMap<_, _>>(),
        "evictionPressureTransitionPeriod": duration(eviction.transition),
        "imageGCHighThresholdPercent": config.image_gc.high_threshold,
        "imageGCLowThresholdPercent": config.image_gc.low_threshold,
        "imageMinimumGCAge": duration(config.image_gc.min_age),
        "imageMaximumGCAge": duration(config.image_gc.max_age.unwrap_or_default()),
        "containerLogMaxSize": containers.logs.file_bytes.to_string(),
        "containerLogMaxFiles": containers.logs.files,
        "allowedUnsafeSysctls": containers.allowed_unsafe_sysctls.iter().map(|pattern| &pattern.0).collect::<Vec<_>>(),
        "seccompDefault": containers.seccomp_default,
        "cpuManagerPolicy": if containers.static_cpus { "static" } else { "none" },
        "memorySwap": {"swapBehavior": if containers.limited_swap { "LimitedSwap" } else { "NoSwap" }},
    }})
}

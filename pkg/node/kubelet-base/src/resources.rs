//! Requests and limits as numbers, and their conversion to kernel settings.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;

use cri::v1;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use pod_rules::priority::is_node_critical;
use pod_rules::{PodResources, Requirement};

use crate::machine::MachineInfo;
use crate::pod::{PodExt as _, QosClass, is_sidecar};
use crate::quantities::parse;
pub use crate::quantities::{milli, whole};

/// The `cpu.shares` of one CPU, and the kernel's minimum.
const SHARES_PER_CPU: i64 = 1024;
const SHARES_MIN: i64 = 2;
const SHARES_MAX: i64 = 262_144;
/// The CFS period, and the kernel's minimum quota.
const CFS_PERIOD_MICROS: i64 = 100_000;
const CFS_QUOTA_MICROS_MIN: i64 = 1_000;

pub type List = BTreeMap<String, Quantity>;

pub fn requests(container: &Container) -> List {
    container.resources.as_ref().and_then(|r| r.requests.clone()).unwrap_or_default()
}

pub fn limits(container: &Container) -> List {
    container.resources.as_ref().and_then(|r| r.limits.clone()).unwrap_or_default()
}

/// The container's limits, and the pod's own for CPU and memory where the container has none.
pub fn effective_limits(spec: &PodSpec, container: &Container) -> List {
    let mut own = limits(container);
    for name in ["cpu", "memory"] {
        if let Some(limit) = pod_level(spec, |whole| &whole.limits, name)
            && own.get(name).is_none_or(|own| milli(own) == 0)
        {
            own.insert(name.to_owned(), limit.clone());
        }
    }
    own
}

/// An amount of `spec.resources`.
fn pod_level<'a>(
    spec: &'a PodSpec,
    list: fn(&ResourceRequirements) -> &Option<List>,
    resource: &str,
) -> Option<&'a Quantity> {
    list(spec.resources.as_ref()?).as_ref()?.get(resource).filter(|amount| milli(amount) > 0)
}

/// The pod's request of `resource` in thousandths.
pub fn pod_request_milli(spec: &PodSpec, resource: &str) -> i64 {
    PodResources::from_spec(spec).total(Requirement::Requests, resource).map_or(0, |total| total.milli_value())
}

/// All requests of the pod as a whole.
pub fn pod_requests(spec: &PodSpec) -> List {
    let totals = PodResources::from_spec(spec).totals(Requirement::Requests);
    totals.into_iter().map(|(name, total)| (name, Quantity(total.to_string()))).collect()
}

/// The pod's limit in thousandths, if it has its own or every container has one.
pub fn pod_limit_milli(spec: &PodSpec, resource: &str) -> Option<i64> {
    PodResources::from_spec(spec).enforced_limit(resource).map(|limit| limit.milli_value())
}

/// The sum of the containers' limits, ignoring containers without one; `None` if no container has a limit.
pub fn pod_limit_of_some(spec: &PodSpec, resource: &str) -> Option<Quantity> {
    let total = PodResources::from_spec(spec).total(Requirement::Limits, resource)?;
    (!total.is_zero()).then(|| Quantity(total.to_string()))
}

/// The quantity in Kubernetes' canonical format.
pub fn canonical(quantity: &Quantity) -> String {
    parse(quantity).map_or_else(|| quantity.0.clone(), |parsed| parsed.to_string())
}

pub fn cpu_shares(milli_cpu: i64) -> i64 {
    (milli_cpu.saturating_mul(SHARES_PER_CPU) / 1000).clamp(SHARES_MIN, SHARES_MAX)
}

/// Converts a limit to (quota, period) in microseconds.
pub fn cpu_quota(milli_cpu: i64) -> (i64, i64) {
    let quota = milli_cpu.saturating_mul(CFS_PERIOD_MICROS) / 1000;
    (quota.max(CFS_QUOTA_MICROS_MIN), CFS_PERIOD_MICROS)
}

/// How likely the kernel is to kill a container when memory runs out; lower for containers with larger requests.
pub fn oom_score_adj(pod: &Pod, container: &Container, node_memory: i64) -> i64 {
    const GUARANTEED: i64 = -997;
    const BEST_EFFORT: i64 = 1000;
    let spec = pod.pod_spec();
    if is_node_critical(spec.priority_class_name.as_deref(), spec.priority, pod.is_static()) {
        return GUARANTEED;
    }
    match pod.qos_class() {
        QosClass::Guaranteed => GUARANTEED,
        QosClass::BestEffort => BEST_EFFORT,
        QosClass::Burstable => {
            let adjusted = 1000 - protected_memory(pod, container).saturating_mul(1000) / node_memory.max(1);
            // Always between guaranteed and best-effort pods.
            adjusted.clamp(1000 + GUARANTEED, BEST_EFFORT - 1)
        }
    }
}

/// The request that sets the OOM score of a burstable container.
fn protected_memory(pod: &Pod, container: &Container) -> i64 {
    let request_of = |container: &Container| requests(container).get("memory").map_or(0, whole);
    let mut request = request_of(container);
    // The kernel must not kill a sidecar before all of the containers that it serves.
    if is_sidecar(container) && pod.init_containers().iter().any(|init| init.name == container.name) {
        request = request.max(pod.containers().iter().map(request_of).min().unwrap_or(0));
    }

    // The containers share what only the pod as a whole has requested.
    let resources = PodResources::from_spec(pod.pod_spec());
    let of_pod = resources.pod_level.requests.get("memory").unwrap_or_default();
    let spare = of_pod - resources.containers_total(Requirement::Requests, "memory").unwrap_or_default();
    request.saturating_add(spare.value().max(0) / pod.all_containers().count().max(1) as i64)
}

/// The kernel's optional resource controls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KernelFeatures {
    /// Whether cgroups have version 2.
    unified: bool,
    swap: bool,
    /// The page sizes as named by cgroups: `2MB`.
    huge_pages: Vec<String>,
}

impl KernelFeatures {
    /// Detected once, because it cannot change while the kubelet runs.
    fn here() -> &'static Self {
        static HERE: OnceLock<KernelFeatures> = OnceLock::new();
        HERE.get_or_init(|| {
            let unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
            Self { unified, swap: has_swap_limits(unified), huge_pages: huge_page_sizes() }
        })
    }
}

/// The file is missing in the root group, and on kernels without swap accounting.
fn has_swap_limits(unified: bool) -> bool {
    if !unified {
        return Path::new("/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes").exists();
    }
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let own = own.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    Path::new("/sys/fs/cgroup").join(own).join("memory.swap.max").exists()
}

fn huge_page_sizes() -> Vec<String> {
    let directories = std::fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten();
    let kib = directories.filter_map(|directory| {
        directory.file_name().to_str()?.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse::<u64>().ok()
    });
    let mut sizes: Vec<u64> = kib.collect();
    sizes.sort();
    sizes.into_iter().map(page_size_name).collect()
}

fn page_size_name(kib: u64) -> String {
    match kib {
        _ if kib.is_multiple_of(1 << 20) => format!("{}GB", kib >> 20),
        _ if kib.is_multiple_of(1 << 10) => format!("{}MB", kib >> 10),
        _ => format!("{kib}KB"),
    }
}

/// The resource settings of a container for the runtime.
pub fn linux_resources(pod: &Pod, container: &Container, node_memory: i64) -> v1::LinuxContainerResources {
    resources_on(KernelFeatures::here(), pod, container, node_memory)
}

/// The swap that a container gets with `LimitedSwap`: the share that its request has of the node's memory. Only burstable
/// containers that may exceed their request get any, and no critical ones.
pub fn limited_swap(pod: &Pod, container: &Container, machine: &MachineInfo) -> i64 {
    let amount = |list: List| list.get("memory").map_or(0, whole);
    let request = amount(requests(container));
    let limit = amount(limits(container));
    if pod.qos_class() != QosClass::Burstable || pod.is_critical() || request == limit || request > machine.memory {
        return 0;
    }
    i64::try_from(i128::from(request) * i128::from(machine.swap) / i128::from(machine.memory.max(1))).unwrap_or(0)
}

fn resources_on(
    kernel: &KernelFeatures,
    pod: &Pod,
    container: &Container,
    node_memory: i64,
) -> v1::LinuxContainerResources {
    let requests = requests(container);
    let limits = effective_limits(pod.pod_spec(), container);
    let cpu_limit = limits.get("cpu").map(milli).filter(|v| *v > 0);
    let cpu_request = requests.get("cpu").map(milli).or(cpu_limit).unwrap_or(0);
    let (cpu_quota, cpu_period) = cpu_limit.map_or((0, CFS_PERIOD_MICROS), cpu_quota);
    let memory = limits.get("memory").map_or(0, whole);
    let mut unified = BTreeMap::new();
    if kernel.unified {
        // If a container runs out of memory, kill all of its processes, not just one.
        unified.insert("memory.oom.group".to_owned(), "1".to_owned());
        if kernel.swap {
            unified.insert("memory.swap.max".to_owned(), "0".to_owned());
        }
    }
    v1::LinuxContainerResources {
        cpu_period,
        cpu_quota,
        cpu_shares: cpu_shares(cpu_request),
        memory_limit_in_bytes: memory,
        // The limit of memory and swap together, so that there is no swap.
        memory_swap_limit_in_bytes: if kernel.swap && !kernel.unified { memory } else { 0 },
        oom_score_adj: oom_score_adj(pod, container, node_memory),
        hugepage_limits: hugepage_limits(kernel, &limits),
        unified,
        ..Default::default()
    }
}

/// A limit for each page size; 0 for those that the container did not request.
fn hugepage_limits(kernel: &KernelFeatures, limits: &List) -> Vec<v1::HugepageLimit> {
    let asked = |size: &str| {
        // Containers request `2MB` pages as `hugepages-2Mi`.
        let name = format!("hugepages-{}i", size.trim_end_matches('B'));
        limits.get(&name).and_then(|limit| u64::try_from(whole(limit)).ok()).unwrap_or(0)
    };
    let sizes = kernel.huge_pages.iter();
    sizes.map(|size| v1::HugepageLimit { page_size: size.clone(), limit: asked(size) }).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(spec: serde_json::Value) -> Pod {
        serde_json::from_value(json!({ "spec": spec })).expect("a pod")
    }

    fn cpu(name: &str, value: &str) -> serde_json::Value {
        json!({"name": name, "resources": {"requests": {"cpu": value}, "limits": {"cpu": value}}})
    }

    #[test]
    fn oom_scores_follow_the_class_and_protect_sidecars() {
        for (class, priority, want) in
            [("system-cluster-critical", 2_000_000_000, 750), ("system-node-critical", 2_000_001_000, -997)]
        {
            let pod: Pod = serde_json::from_value(serde_json::json!({"spec": {
                "priorityClassName": class, "priority": priority,
                "initContainers": [{"name": "sidecar", "restartPolicy": "Always"}],
                "containers": [{"name": "main", "resources": {"requests": {"memory": "1Gi"}}}],
            }}))
            .expect("a pod");
            for container in pod.all_containers() {
                assert_eq!(oom_score_adj(&pod, container, 4 << 30), want, "{class}: {}", container.name);
            }
        }
    }

    #[test]
    fn init_containers_raise_the_request_and_sidecars_add_to_it() {
        let mut sidecar = cpu("s", "100m");
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({
            "containers": [cpu("a", "200m"), cpu("b", "300m")],
            "initContainers": [cpu("i", "1"), sidecar, cpu("j", "800m")],
        });
        let pod = pod(spec);
        assert_eq!(pod_request_milli(pod.pod_spec(), "cpu"), 1000);
        assert_eq!(pod_limit_milli(pod.pod_spec(), "cpu"), Some(1000));
        assert_eq!(pod_limit_milli(pod.pod_spec(), "memory"), None);
    }

    #[test]
    fn shares_and_quota_have_the_kernels_bounds() {
        assert_eq!(cpu_shares(0), 2);
        assert_eq!(cpu_shares(1500), 1536);
        assert_eq!(cpu_quota(250), (25_000, 100_000));
        assert_eq!(cpu_quota(1), (1_000, 100_000));
    }

    #[test]
    fn swap_huge_pages_and_the_end_by_memory() {
        let pod = pod(json!({"containers": [{"name": "a",
            "resources": {"limits": {"memory": "1Mi", "hugepages-2Mi": "4Mi"}}}]}));
        let sizes = [2048, 1 << 20, 64].map(page_size_name);
        assert_eq!(sizes, ["2MB", "1GB", "64KB"]);
        let mut kernel = KernelFeatures { unified: true, swap: true, huge_pages: sizes.to_vec() };
        let on = |kernel: &KernelFeatures| resources_on(kernel, &pod, &pod.containers()[0], 1 << 30);
        let unified = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let told = on(&kernel);
        assert_eq!(told.unified, unified(&[("memory.oom.group", "1"), ("memory.swap.max", "0")]));
        assert_eq!(told.memory_swap_limit_in_bytes, 0);
        let pages: Vec<_> = told.hugepage_limits.iter().map(|l| (l.page_size.as_str(), l.limit)).collect();
        assert_eq!(pages, [("2MB", 4 << 20), ("1GB", 0), ("64KB", 0)]);
        kernel.unified = false;
        assert_eq!((on(&kernel).unified.len(), on(&kernel).memory_swap_limit_in_bytes), (0, 1 << 20));
    }

    #[test]
    fn oom_scores_by_class() {
        let burstable = json!({"containers": [{"name": "a", "resources": {"requests": {"memory": "1Gi"}}}]});
        let burstable = pod(burstable);
        assert_eq!(oom_score_adj(&burstable, &burstable.containers()[0], 4 << 30), 750);
        let plain = pod(json!({"containers": [{"name": "a"}]}));
        assert_eq!(oom_score_adj(&plain, &plain.containers()[0], 4 << 30), 1000);
    }

    #[test]
    fn resources_of_the_whole_pod_count_for_class_and_containers() {
        let whole = json!({"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"cpu": "1", "memory": "2Gi"}});
        let pod = pod(json!({"resources": whole, "containers": [{"name": "a"}, cpu("b", "200m")]}));
        assert_eq!((pod.qos_class(), pod_request_milli(pod.pod_spec(), "cpu")), (QosClass::Burstable, 500));
        let told =
            pod.containers().iter().map(|container| resources_on(&KernelFeatures::default(), &pod, container, 4 << 30));
        let told: Vec<_> = told.map(|told| (told.cpu_quota, told.memory_limit_in_bytes, told.oom_score_adj)).collect();
        assert_eq!(told, [(100_000, 2 << 30, 875), (20_000, 2 << 30, 875)]);
    }

    #[test]
    fn swap_follows_the_request() {
        let machine = MachineInfo { memory: 8 << 30, swap: 2 << 30, ..MachineInfo::default() };
        let swap = |resources: serde_json::Value| {
            let spec = serde_json::json!({"containers": [{"name": "a", "resources": resources}]});
            let pod: Pod = serde_json::from_value(serde_json::json!({"metadata": {}, "spec": spec})).expect("a pod");
            limited_swap(&pod, &pod.containers()[0], &machine)
        };
        assert_eq!(swap(serde_json::json!({"requests": {"memory": "2Gi"}})), 512 << 20);
        assert_eq!(swap(serde_json::json!({"requests": {"memory": "2Gi"}, "limits": {"memory": "2Gi"}})), 0);
        assert_eq!(swap(serde_json::json!({})), 0);
    }
}

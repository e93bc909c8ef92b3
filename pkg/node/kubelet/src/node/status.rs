//! Computes the node's status; [`super::report`] sends it.

use std::sync::Arc;

use cri::v1;
use jiff::Timestamp;
use k8s_openapi::api::core::v1 as api;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubelet_base::machine::{NodeResources, file_system};
use kubelet_base::names::NODE_IMAGES_MAX;

use crate::eviction;
use crate::kubelet::Kubelet;
use crate::shutdown;

/// The last reported conditions, for their transition times.
#[derive(Clone, Debug, Default)]
pub struct ReportedConditions {
    pub conditions: Vec<api::NodeCondition>,
}

/// The size of a ZFS dataset changes with every write to its pool, so a change counts only if it exceeds one percent.
fn follow_disk_size(kubelet: &Kubelet) {
    let Some(disk) = file_system(&kubelet.config.root_dir) else { return };
    let measured = i64::try_from(disk.capacity).unwrap_or(i64::MAX);
    let mut known = kubelet.disk_size.lock();
    if (measured - *known).abs() > *known / 100 {
        *known = measured;
    }
}

/// The pods of a runtime that hangs still serve, so this only keeps new ones away.
async fn report_hanging_runtime(kubelet: &Kubelet) -> std::convert::Infallible {
    const PATIENCE_SECONDS: u64 = 40;
    tokio::time::sleep(std::time::Duration::from_secs(PATIENCE_SECONDS)).await;
    let cause = format!("the container runtime has not answered for more than {PATIENCE_SECONDS} s");
    kubelet.config.runtime_health.send_replace(Some(Err(cause)));
    std::future::pending().await
}

/// The complete current status.
pub async fn compute(kubelet: &Arc<Kubelet>, known: &ReportedConditions) -> api::NodeStatus {
    let config = &kubelet.config;
    follow_disk_size(kubelet);
    let machine = &kubelet.present_machine();
    // All at once, so that a runtime that hangs costs one timeout.
    let asking = futures::future::join4(
        kubelet.runtime.status(),
        kubelet.answers.version.get(kubelet.runtime.version()),
        images(kubelet),
        eviction::measure(kubelet),
    );
    let (runtime, version, images, shortages) = tokio::select! {
        biased;
        answers = asking => answers,
        never = report_hanging_runtime(kubelet) => match never {},
    };
    if runtime.is_ok() {
        config.runtime_health.send_if_modified(|health| health.replace(Ok(())) != Some(Ok(())));
    }

    let version = version.map(|v| format!("{}://{}", v.runtime_name, v.runtime_version));
    let mut addresses: Vec<api::NodeAddress> = config
        .node_ips
        .iter()
        .map(|ip| api::NodeAddress { type_: "InternalIP".to_owned(), address: ip.to_string() })
        .collect();
    addresses.extend(config.other_addresses.iter().cloned());
    addresses.push(api::NodeAddress { type_: "Hostname".to_owned(), address: config.node_name.clone() });
    let git_version = component_base::version::git_version();
    let (features, runtime_handlers) = runtime.as_ref().map(abilities).unwrap_or_default();
    api::NodeStatus {
        addresses: Some(addresses),
        capacity: Some(quantities(machine.capacity(), kubelet, |(name, all, _)| (name, all))),
        allocatable: Some(quantities(config.allocatable(machine), kubelet, |(name, _, healthy)| (name, healthy))),
        conditions: Some(conditions(kubelet, known, runtime, &shortages.conditions)),
        daemon_endpoints: config.server.as_ref().map(|server| api::NodeDaemonEndpoints {
            kubelet_endpoint: Some(api::DaemonEndpoint { port: i32::from(server.port) }),
        }),
        declared_features: Some(apimachinery::node_features::declared(config.secrets.on_disk.copies)),
        features,
        images: Some(images),
        node_info: Some(api::NodeSystemInfo {
            architecture: component_base::version::architecture().to_owned(),
            boot_id: machine.boot_id.clone(),
            container_runtime_version: version.unwrap_or_else(|_| "containerd://Unknown".to_owned()),
            kernel_version: machine.kernel_version.clone(),
            kube_proxy_version: String::new(),
            kubelet_version: git_version,
            machine_id: machine.machine_id.clone(),
            operating_system: "linux".to_owned(),
            os_image: machine.os_image.clone(),
            system_uuid: machine.system_uuid.clone(),
            swap: (machine.swap > 0).then_some(api::NodeSwapStatus { capacity: Some(machine.swap) }),
            ..api::NodeSystemInfo::default()
        }),
        runtime_handlers,
        // Also set if empty, so that the last volume disappears from the status.
        volumes_in_use: Some(kubelet.volumes.in_use().into_iter().collect()),
        ..api::NodeStatus::default()
    }
}

/// `devices` selects the number of a resource's devices that counts.
fn quantities(
    amount: NodeResources,
    kubelet: &Kubelet,
    devices: fn((String, usize, usize)) -> (String, usize),
) -> std::collections::BTreeMap<String, Quantity> {
    let cpu = if amount.cpu_milli % 1000 == 0 {
        (amount.cpu_milli / 1000).to_string()
    } else {
        format!("{}m", amount.cpu_milli)
    };
    let kib = |bytes: i64| if bytes % 1024 == 0 { format!("{}Ki", bytes / 1024) } else { bytes.to_string() };
    let mut all = vec![
        ("cpu".to_owned(), cpu),
        ("memory".to_owned(), kib(amount.memory)),
        ("ephemeral-storage".to_owned(), kib(amount.ephemeral_storage)),
        ("pods".to_owned(), kubelet.config.max_pods.to_string()),
    ];
    for (size, bytes) in &kubelet.machine.hugepages {
        let name = if size % (1 << 30) == 0 { format!("{}Gi", size >> 30) } else { format!("{}Mi", size >> 20) };
        all.push((format!("hugepages-{name}"), if *bytes == 0 { "0".to_owned() } else { kib(*bytes) }));
    }
    all.extend(kubelet.devices.amounts().into_iter().map(devices).map(|(name, count)| (name, count.to_string())));
    all.into_iter().map(|(name, value)| (name, Quantity(value))).collect()
}

/// The features that the runtime and its handlers report.
fn abilities(runtime: &v1::StatusResponse) -> (Option<api::NodeFeatures>, Option<Vec<api::NodeRuntimeHandler>>) {
    let features = runtime
        .features
        .map(|features| api::NodeFeatures { supplemental_groups_policy: Some(features.supplemental_groups_policy) });
    let handler = |handler: &v1::RuntimeHandler| api::NodeRuntimeHandler {
        name: Some(handler.name.clone()),
        features: handler.features.map(|features| api::NodeRuntimeHandlerFeatures {
            recursive_read_only_mounts: Some(features.recursive_read_only_mounts),
            user_namespaces: Some(features.user_namespaces),
        }),
    };
    let handlers: Vec<_> = runtime.runtime_handlers.iter().map(handler).collect();
    (features, Some(handlers).filter(|handlers| !handlers.is_empty()))
}

async fn images(kubelet: &Kubelet) -> Vec<api::ContainerImage> {
    let mut images = kubelet.answers.images.get(kubelet.images.list_with_origin()).await.unwrap_or_default();
    images.sort_by(|(a, _), (b, _)| b.size.cmp(&a.size).then(a.id.cmp(&b.id)));
    images.truncate(NODE_IMAGES_MAX);
    images
        .into_iter()
        .map(|(image, is_imported)| {
            // The id among the names tells `coracle availability` that no registry is known to have the image.
            let id = is_imported.then_some(image.id);
            let names = image.repo_digests.into_iter().chain(image.repo_tags).take(5).chain(id).collect();
            api::ContainerImage { names: Some(names), size_bytes: i64::try_from(image.size).ok() }
        })
        .collect()
}

/// (type, status, reason, message)
type Verdict = (&'static str, bool, &'static str, String);

fn conditions(
    kubelet: &Kubelet,
    known: &ReportedConditions,
    runtime: Result<v1::StatusResponse, cri::Error>,
    shortages: &[&str],
) -> Vec<api::NodeCondition> {
    let short_of = |condition: &str| shortages.contains(&condition);
    let pressure = |kind, on, name: &'static str, bad: &'static str, good: &str, text: &str| -> Verdict {
        if on { (kind, true, bad, format!("kubelet has {text}")) } else { (kind, false, name, good.to_owned()) }
    };
    let verdicts = [
        pressure(
            "MemoryPressure",
            short_of("MemoryPressure"),
            "KubeletHasSufficientMemory",
            "KubeletHasInsufficientMemory",
            "kubelet has sufficient memory available",
            "insufficient memory available",
        ),
        pressure(
            "DiskPressure",
            short_of("DiskPressure"),
            "KubeletHasNoDiskPressure",
            "KubeletHasDiskPressure",
            "kubelet has no disk pressure",
            "disk pressure",
        ),
        pressure(
            "PIDPressure",
            short_of("PIDPressure"),
            "KubeletHasSufficientPID",
            "KubeletHasInsufficientPID",
            "kubelet has sufficient PID available",
            "insufficient PID available",
        ),
        ready(runtime, kubelet.is_going_down()),
    ];
    let now = Timestamp::now();
    verdicts.into_iter().map(|verdict| condition(verdict, known, now)).collect()
}

fn condition((kind, on, reason, message): Verdict, known: &ReportedConditions, now: Timestamp) -> api::NodeCondition {
    let status = if on { "True" } else { "False" };
    let before = known.conditions.iter().find(|c| c.type_ == kind && c.status == status);
    api::NodeCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_heartbeat_time: Some(Time(now)),
        last_transition_time: before.and_then(|c| c.last_transition_time.clone()).or(Some(Time(now))),
    }
}

/// The runtime and its network must be ready, and the machine must not be shutting down.
fn ready(runtime: Result<v1::StatusResponse, cri::Error>, going_down: bool) -> Verdict {
    let mut problems = match runtime {
        Err(error) => vec![format!("container runtime is down: {error}")],
        Ok(status) => runtime_problems(&status.status.unwrap_or_default().conditions),
    };
    if going_down {
        problems.push(shutdown::NODE_MESSAGE.to_owned());
    }
    if problems.is_empty() {
        return ("Ready", true, "KubeletReady", "kubelet is posting ready status".to_owned());
    }
    ("Ready", false, "KubeletNotReady", apimachinery::field::aggregate(&problems))
}

/// The runtime conditions that pods need. Runtimes report others in the same list, such as deprecation warnings.
const NEEDED: [(&str, &str); 2] =
    [("RuntimeReady", "container runtime not ready"), ("NetworkReady", "container runtime network not ready")];

fn runtime_problems(conditions: &[v1::RuntimeCondition]) -> Vec<String> {
    let problem = |(kind, what): (&str, &str)| match conditions.iter().find(|c| c.r#type == kind) {
        Some(found) if found.status => None,
        Some(found) => Some(format!("{what}: {kind}=false reason:{} message:{}", found.reason, found.message)),
        None => Some(format!("{what}: {kind} is not reported")),
    };
    NEEDED.into_iter().filter_map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::tests::Bench;

    #[tokio::test(start_paused = true)]
    async fn a_runtime_that_hangs_makes_the_node_not_ready_after_one_timeout() {
        let bench = Bench::new();
        for (hangs, expected, takes) in [(true, "False", cri::fake::TIMEOUT), (false, "True", Default::default())] {
            bench.fake.set_hanging(hangs);
            let begun = tokio::time::Instant::now();
            let conditions =
                compute(&bench.kubelet, &ReportedConditions::default()).await.conditions.expect("conditions");
            let ready = conditions.iter().find(|condition| condition.type_ == "Ready").expect("Ready");
            assert_eq!((ready.status.as_str(), begun.elapsed().as_secs()), (expected, takes.as_secs()));
        }
    }

    #[test]
    fn only_the_runtime_and_its_network_decide_on_readiness() {
        let verdict = |conditions: &[(&str, bool)]| {
            let condition = |(kind, status): &(&str, bool)| v1::RuntimeCondition {
                r#type: (*kind).into(),
                status: *status,
                reason: "R".into(),
                message: "m".into(),
            };
            let status = v1::RuntimeStatus { conditions: conditions.iter().map(condition).collect() };
            let (_, on, _, message) =
                ready(Ok(v1::StatusResponse { status: Some(status), ..Default::default() }), false);
            (on, message)
        };
        let warned = [("RuntimeReady", true), ("NetworkReady", true), ("ContainerdHasNoDeprecationWarnings", false)];
        assert_eq!(verdict(&warned), (true, "kubelet is posting ready status".to_owned()));
        let network = "container runtime network not ready: NetworkReady=false reason:R message:m";
        assert_eq!(verdict(&[("RuntimeReady", true), ("NetworkReady", false)]), (false, network.to_owned()));
        let neither = format!("[container runtime not ready: RuntimeReady is not reported, {network}]");
        assert_eq!(verdict(&[("NetworkReady", false)]), (false, neither));
    }
}

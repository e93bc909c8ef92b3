//! `/stats/summary`, with the types of `k8s.io/kubelet/pkg/apis/stats/v1alpha1`. What was not measured is left out.

mod types;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubelet_base::pod::PodExt as _;
use kubelet_volumes::volumes::{DirectorySize, VolumeUsage};

use self::types::*;
use crate::pod_files;
use crate::stats::{InterfaceCounters, MeasuredGroup, NodeSample, PodSample, StorageSample};

pub fn render<'a>(node_name: &'a str, sample: &'a NodeSample) -> Summary<'a> {
    let pods = sample.pods.iter().filter(|pod| pod.is_running());
    Summary { node: node(node_name, sample), pods: pods.map(|it| pod(it, sample)).collect() }
}

fn node<'a>(node_name: &'a str, sample: &'a NodeSample) -> NodeStats<'a> {
    let machine = &sample.machine;
    let of_images = layer_disk(sample).map(|usage| fs(usage, machine));

    let mut pods = container("pods", &sample.all_pods);
    let memory_limit = sample.all_pods.counters.memory_limit.or(machine.counters.memory_limit);
    pods.usage.memory.iter_mut().for_each(|it| it.available_bytes = left(memory_limit, Some(it.working_set_bytes)));
    let own = sample.own_process.as_ref().map(|process| container("kubelet", process));

    NodeStats {
        node_name,
        system_containers: own.into_iter().chain([pods]).collect(),
        start_time: machine.started.map(Time),
        usage: usage(machine),
        network: network(machine),
        fs: node_disk(sample).map(|usage| fs(usage, machine)),
        runtime: of_images.map(|image_fs| RuntimeStats { container_fs: image_fs.clone(), image_fs }),
        rlimit: sample.process_ids.map(|ids| RlimitStats {
            time: Time(machine.at),
            maxpid: ids.capacity,
            curproc: ids.capacity.saturating_sub(ids.available),
        }),
    }
}

fn pod<'a>(sample: &'a PodSample, node: &'a NodeSample) -> PodStats<'a> {
    let pod = &sample.pod;
    let storage = node.storage.as_ref();
    let logs = storage.and_then(|storage| Some((storage.log_disk?, &storage.files.get(pod.uid())?.logs)));
    let with_disks = |group: &'a MeasuredGroup| {
        let layer = layer_disk(node).zip(group.writable_layer).map(|(disk, used)| VolumeUsage { used, ..disk });
        let logs =
            logs.and_then(|(file_system, all)| Some(VolumeUsage { file_system, used: *all.get(&group.container)? }));
        let [rootfs, logs] = [layer, logs].map(|usage| usage.map(|usage| fs(usage, group)));
        ContainerStats { rootfs, logs, ..container(&group.container, group) }
    };
    let process_count = sample.containers.iter().map(|group| group.counters.processes.len()).sum();

    PodStats {
        pod_ref: PodReference { name: pod.name(), namespace: pod.namespace(), uid: pod.uid() },
        start_time: sample.started.map(Time),
        containers: sample.containers.iter().map(with_disks).collect(),
        usage: sample.whole.as_ref().map(usage).unwrap_or_default(),
        network: sample.sandbox.as_ref().and_then(network),
        volume: storage.map(|storage| volumes(pod.uid(), storage, &node.machine)).unwrap_or_default(),
        ephemeral_storage: ephemeral_storage(sample, node).map(|usage| fs(usage, &node.machine)),
        process_stats: (process_count > 0).then_some(ProcessStats { process_count }),
    }
}

fn container<'a>(name: &'a str, group: &MeasuredGroup) -> ContainerStats<'a> {
    ContainerStats { name, start_time: group.started.map(Time), usage: usage(group), rootfs: None, logs: None }
}

fn usage(group: &MeasuredGroup) -> UsageStats {
    let counters = &group.counters;
    UsageStats {
        cpu: counters.cpu_nanos.map(|usage_core_nano_seconds| CpuStats {
            time: Time(group.at),
            usage_nano_cores: group.cpu_now,
            usage_core_nano_seconds,
        }),
        memory: counters.working_set.map(|working_set_bytes| MemoryStats {
            time: Time(group.at),
            available_bytes: left(counters.memory_limit, counters.working_set),
            usage_bytes: counters.memory,
            working_set_bytes,
            rss_bytes: counters.rss,
            page_faults: counters.page_faults,
            major_page_faults: counters.major_page_faults,
        }),
        swap: counters.swap.map(|swap_usage_bytes| SwapStats {
            time: Time(group.at),
            swap_available_bytes: left(counters.swap_limit, counters.swap),
            swap_usage_bytes,
        }),
    }
}

fn left(limit: Option<u64>, used: Option<u64>) -> Option<u64> {
    Some(limit?.saturating_sub(used?))
}

fn network(group: &MeasuredGroup) -> Option<NetworkStats<'_>> {
    let network = group.network.as_ref()?;
    Some(NetworkStats {
        time: Time(group.at),
        main: interface(network.main_interface()?),
        interfaces: network.interfaces.iter().map(interface).collect(),
    })
}

fn interface(InterfaceCounters { name, received, sent }: &InterfaceCounters) -> InterfaceStats<'_> {
    InterfaceStats {
        name,
        rx_bytes: received.bytes,
        rx_errors: received.errors,
        tx_bytes: sent.bytes,
        tx_errors: sent.errors,
    }
}

fn node_disk(sample: &NodeSample) -> Option<VolumeUsage> {
    sample.disk.as_ref().map(|(_, usage)| *usage)
}

fn layer_disk(sample: &NodeSample) -> Option<VolumeUsage> {
    sample.storage.as_ref()?.images.or(node_disk(sample))
}

/// The usage at the time of `group`.
fn fs(VolumeUsage { file_system, used }: VolumeUsage, group: &MeasuredGroup) -> FsStats {
    FsStats {
        time: Time(group.at),
        available_bytes: file_system.available,
        capacity_bytes: file_system.capacity,
        used_bytes: used.bytes,
        inodes_free: file_system.inodes_free,
        inodes: file_system.inodes,
        inodes_used: used.inodes,
    }
}

fn volumes<'a>(uid: &str, storage: &'a StorageSample, machine: &MeasuredGroup) -> Vec<VolumeStats<'a>> {
    let claims = storage.claims.iter().filter(|(claimed, _)| claimed.uid == uid).map(|(claimed, usage)| {
        (&claimed.volume, usage, Some(PvcReference { name: &claimed.claim, namespace: &claimed.namespace }))
    });
    let own = storage.files.get(uid).into_iter().flat_map(|files| &files.volumes);
    let all = claims.chain(own.map(|(name, usage)| (name, usage, None)));
    all.map(|(name, usage, pvc_ref)| VolumeStats { fs: fs(*usage, machine), name, pvc_ref }).collect()
}

/// What counts against the pod's limit: logs, writable layers, and the volumes on the node's disk.
fn ephemeral_storage(sample: &PodSample, node: &NodeSample) -> Option<VolumeUsage> {
    let files = node.storage.as_ref()?.files.get(sample.pod.uid())?;
    let counted = sample.pod.pod_spec().volumes.iter().flatten().filter(|it| pod_files::is_ephemeral_storage(it));
    let volumes = counted.filter_map(|volume| Some(files.volumes.get(&volume.name)?.used));
    let layers = sample.containers.iter().filter_map(|group| group.writable_layer);

    let add =
        |a: DirectorySize, b: DirectorySize| DirectorySize { bytes: a.bytes + b.bytes, inodes: a.inodes + b.inodes };
    let used = volumes.chain(layers).chain(files.logs.values().copied()).fold(DirectorySize::default(), add);
    Some(VolumeUsage { used, ..node_disk(node)? })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cgroups::CounterSet;
    use crate::stats::StatsProvider;
    use crate::worker::tests::Bench;

    #[tokio::test]
    async fn the_ephemeral_storage_of_a_pod_is_its_layers_and_its_volumes() {
        let bench = Bench::new();
        let container = json!({"name": "a", "image": "busybox:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        bench.bind("stored", json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {}}]}));
        bench.until("running", |b| b.phase("stored") == "Running").await;
        bench.fake.write("sandbox-0-a-0", 2 << 20);
        let volume = bench.kubelet.directories().volume("stored", "empty-dir", "v");
        std::fs::write(volume.join("file"), vec![1; 1 << 20]).unwrap();

        // Paused time stands still while a thread works, so the walk is never too slow.
        tokio::time::pause();
        let sample = StatsProvider::default().sample(&bench.kubelet, CounterSet::Summary).await;
        let summary = json!(render("n", &sample));
        let parts = ["volume/0", "containers/0/rootfs", "containers/0/logs", "ephemeral-storage"];
        let mebibytes = |part| Some(summary.pointer(&format!("/pods/0/{part}/usedBytes"))?.as_u64()? >> 20);
        assert_eq!(parts.map(mebibytes), [1, 2, 0, 3].map(Some), "{summary}");
    }
}

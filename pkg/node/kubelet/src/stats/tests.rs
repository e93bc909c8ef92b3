//! Samples of pods on a fake runtime.

use std::time::Duration;

use kubelet_base::pod::PodExt as _;
use serde_json::json;

use super::*;
use crate::cgroups::CgroupManager;
use crate::worker::tests::Bench;

async fn run(bench: &Bench, uid: &str) {
    let container = json!({"name": "a", "image": "busybox:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    bench.bind(uid, json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {}}]}));
    bench.until("running", |b| b.phase(uid) == "Running").await;
}

#[tokio::test]
async fn the_numbers_of_cgroups_outlive_a_failure_of_the_runtimes_statistics() {
    let bench = Bench::new();
    run(&bench, "counted").await;
    run(&bench, "virtual").await;
    let root = tempfile::tempdir().unwrap();
    let cgroups = CgroupManager::below(root.path());
    let group = root.path().join("cpuacct/kubepods/besteffort/podcounted/sandbox-0-a-0");
    let sampler = ContainerSampler::default();
    let samples = async || {
        bench.fake.fail("list_container_stats", 1);
        sampler.samples(&bench.kubelet, &cgroups, CounterSet::Usage).await
    };
    assert!(samples().await.is_err(), "nothing is known, and that is no success");

    std::fs::create_dir_all(&group).unwrap();
    std::fs::write(group.join("cpuacct.usage"), "77\n").unwrap();
    let found = Vec::from_iter(samples().await.unwrap().into_iter().map(|it| (it.uid, it.counters.cpu_nanos)));
    assert_eq!(found, [("counted".to_owned(), Some(77))]);
}

#[tokio::test]
async fn a_sample_says_that_the_runtime_has_failed_and_keeps_the_rest() {
    let bench = Bench::new();
    run(&bench, "u").await;
    let stats = StatsProvider::default();
    bench.fake.fail("list_container_stats", 1);
    let sample = stats.sample(&bench.kubelet, CounterSet::Usage).await;
    assert!(sample.has_failed && sample.machine.counters.working_set > Some(0));
    assert_eq!((sample.pods[0].pod.uid(), sample.pods[0].is_running()), ("u", true));

    let sample = stats.sample(&bench.kubelet, CounterSet::Usage).await;
    assert!(!sample.has_failed);
    // Without a cgroup, the pod has the sum of what the runtime reports for its containers.
    assert_eq!(sample.pods[0].whole.as_ref().unwrap().counters.cpu_nanos, Some(1));
}

#[tokio::test]
async fn only_the_summary_walks_through_files_and_at_most_once_a_minute() {
    let bench = Bench::new();
    run(&bench, "u").await;
    let stats = StatsProvider::default();
    for wanted in [CounterSet::Usage, CounterSet::All] {
        assert!(stats.sample(&bench.kubelet, wanted).await.storage.is_none());
    }

    // Paused time stands still while a thread works, so no walk is too slow.
    tokio::time::pause();
    let mebibytes = async || {
        let storage = stats.sample(&bench.kubelet, CounterSet::Summary).await.storage.unwrap();
        storage.files["u"].volumes["v"].used.bytes >> 20
    };
    assert_eq!(mebibytes().await, 0);
    std::fs::write(bench.kubelet.directories().volume("u", "empty-dir", "v").join("file"), vec![1; 1 << 20]).unwrap();
    assert_eq!(mebibytes().await, 0);
    tokio::time::advance(Duration::from_secs(60)).await;
    assert_eq!(mebibytes().await, 1);
}

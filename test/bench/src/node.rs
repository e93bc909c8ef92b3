//! Cost and speed of a complete node, in its own namespaces and with real containers.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use cri::{RuntimeService as _, v1};
use e2e::cluster::Cluster;
use e2e::host;
use e2e::host::binary;
use testkit::Wait;

use crate::report::Report;

const SERVER: &str = "coracle";
const IDLE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(10);
const PODS_ONE_BY_ONE: usize = 10;

pub fn all(report: &mut Report) -> anyhow::Result<()> {
    host::prepare()?;
    let size = std::fs::metadata(binary())?.len();
    report.add("binary size", SERVER, size as f64 / 1e6, "MB", "");
    let mut cluster = Cluster::prepared()?;
    start(&mut cluster, report)?;
    pod_start(&cluster, report)?;
    idle(&cluster, report)?;
    with_pods(&cluster, report)?;
    cluster.stop();
    Ok(())
}

/// Measures the time from an empty data directory to a responding API, and to a running pod that was created at once.
fn start(cluster: &mut Cluster, report: &mut Report) -> anyhow::Result<()> {
    let started = Instant::now();
    cluster.launch(&[])?;
    eventually_fast(|| host::shell("curl -skf https://127.0.0.1:6443/readyz").map(drop))?;
    report.add("start to /readyz", SERVER, started.elapsed().as_secs_f64(), "s", "(empty data directory)");
    eventually_fast(|| {
        cluster.kubectl.run("run first --image=coracle.invalid/busybox:test --command -- sleep 3600").map(drop)
    })?;
    cluster.kubectl.run("wait --for=jsonpath={.status.phase}=Running pod/first --timeout=60s")?;
    report.add(
        "start to first pod Running",
        SERVER,
        started.elapsed().as_secs_f64(),
        "s",
        "(images on disk, not yet imported)",
    );
    Ok(())
}

/// Measures the time from the creation of a pod to Running in a watch, and that of the bare CRI calls in the same run.
fn pod_start(cluster: &Cluster, report: &mut Report) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let bare = runtime.block_on(bare_cri())?;
    let whole = runtime.block_on(through_the_api(&cluster.kubeconfig))?;
    let note = format!("(bare CRI p50 {:.3} s; {:.2}×)", bare, whole / bare);
    report.add("pod created → Running, one at a time, p50", SERVER, whole, "s", note);
    Ok(())
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

async fn bare_cri() -> anyhow::Result<f64> {
    let client = cri::RemoteRuntime::new("unix:///run/coracle/containerd/containerd.sock")?;
    let mut samples = Vec::new();
    for index in 0..PODS_ONE_BY_ONE {
        let sandbox = v1::PodSandboxConfig {
            metadata: Some(v1::PodSandboxMetadata {
                name: format!("bare-{index}"),
                uid: format!("bare-{index}"),
                namespace: "bench".into(),
                attempt: 0,
            }),
            linux: Some(v1::LinuxPodSandboxConfig::default()),
            ..v1::PodSandboxConfig::default()
        };
        let config = v1::ContainerConfig {
            metadata: Some(v1::ContainerMetadata { name: "main".into(), attempt: 0 }),
            image: Some(v1::ImageSpec { image: "coracle.invalid/busybox:test".into(), ..v1::ImageSpec::default() }),
            command: vec!["sleep".into(), "3600".into()],
            linux: Some(v1::LinuxContainerConfig::default()),
            ..v1::ContainerConfig::default()
        };
        let started = Instant::now();
        let id = client.run_pod_sandbox(sandbox.clone(), "").await?;
        let container = client.create_container(&id, config, sandbox).await?;
        client.start_container(&container).await?;
        samples.push(started.elapsed().as_secs_f64());
        client.stop_pod_sandbox(&id).await?;
        client.remove_pod_sandbox(&id).await?;
    }
    Ok(median(samples))
}

async fn through_the_api(kubeconfig: &Path) -> anyhow::Result<f64> {
    use futures::TryStreamExt as _;
    use k8s_openapi::api::core::v1::Pod;
    use kube::api::{Api, DeleteParams, PostParams, WatchEvent, WatchParams};
    let client = e2e::kube_client(kubeconfig).await?;
    let pods: Api<Pod> = Api::namespaced(client, "default");
    let mut samples = Vec::new();
    for index in 0..PODS_ONE_BY_ONE {
        let name = format!("timed-{index}");
        let pod: Pod = serde_json::from_value(serde_json::json!({
            "metadata": {"name": name},
            "spec": {"terminationGracePeriodSeconds": 0, "containers": [
                {"name": "main", "image": "coracle.invalid/busybox:test", "command": ["sleep", "3600"]}]},
        }))?;
        let fields = WatchParams::default().fields(&format!("metadata.name={name}"));
        let mut events = std::pin::pin!(pods.watch(&fields, "0").await?);
        let started = Instant::now();
        pods.create(&PostParams::default(), &pod).await?;
        loop {
            if let WatchEvent::Modified(pod) = events.try_next().await?.context("the watch ended")?
                && pod.status.is_some_and(|s| s.phase.as_deref() == Some("Running"))
            {
                break;
            }
        }
        samples.push(started.elapsed().as_secs_f64());
        pods.delete(&name, &DeleteParams::default()).await?;
    }
    Ok(median(samples))
}

/// Measures the cost of an idle node.
fn idle(cluster: &Cluster, report: &mut Report) -> anyhow::Result<()> {
    cluster.kubectl.run("delete pod --all --now --wait=true")?;
    // Time until the cleanup after the pods is over.
    std::thread::sleep(Duration::from_secs(5));
    let pid = cluster.pid();
    let cpu = cpu_ticks(pid)?;
    let written = written_bytes(pid)?;
    let woken = wake_ups(pid, IDLE)?;
    let seconds = IDLE.as_secs_f64();
    // Linux uses hundredths of a second on all supported architectures.
    let cpu = (cpu_ticks(pid)? - cpu) / 100.0 / seconds * 100.0;
    let written = (written_bytes(pid)? - written) / 1024.0 / seconds;
    report.add("idle memory (RSS), everything in one process", SERVER, rss_mb(pid)?, "MB", "");
    report.add("idle memory, its anonymous part", SERVER, anonymous_mb(pid)?, "MB", "");
    report.add("containerd (RSS)", SERVER, sum(&beside(pid, "containerd")?, rss_mb)?, "MB", "");
    report.add("idle CPU", SERVER, cpu, "% of a core", "");
    report.add("idle disk writes", SERVER, written, "KiB/s", "");
    report.add("idle: wake-ups", SERVER, woken as f64 / seconds, "/s", "");
    Ok(())
}

/// Measures the memory of a node with ten pods, each of which has a shim.
fn with_pods(cluster: &Cluster, report: &mut Report) -> anyhow::Result<()> {
    cluster.kubectl.run("create deployment web --image=coracle.invalid/web:v1 --replicas=10")?;
    cluster.kubectl.run("rollout status deployment/web --timeout=60s")?;
    std::thread::sleep(IDLE);
    let pid = cluster.pid();
    for (what, processes) in [
        ("ten pods: Coracle (RSS)", vec![pid]),
        ("ten pods: containerd (RSS)", beside(pid, "containerd")?),
        ("ten pods: containerd's shims (RSS)", beside(pid, "containerd-shim")?),
    ] {
        let note = format!("({:.0} MB anonymous)", sum(&processes, anonymous_mb)?);
        report.add(what, SERVER, sum(&processes, rss_mb)?, "MB", note);
    }
    cluster.kubectl.run("delete deployment web --cascade=foreground").map(drop)
}

pub fn sum(processes: &[u32], read: fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<f64> {
    processes.iter().copied().map(read).sum()
}

/// The processes of a program in the same network namespace as `pid`.
pub fn beside(pid: u32, program: &str) -> anyhow::Result<Vec<u32>> {
    let network = |pid: u32| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let runs = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == program);
    let all = std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(all.filter(|other| runs(*other) && network(*other) == network(pid)).collect())
}

pub fn proc_field(pid: u32, file: &str, key: &str) -> anyhow::Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    let line =
        text.lines().find_map(|l| l.strip_prefix(key)).with_context(|| format!("/proc/{pid}/{file} lacks {key}"))?;
    Ok(line.split_whitespace().next().context("an empty field")?.parse()?)
}

/// Returns the resident memory of a process.
pub fn rss_mb(pid: u32) -> anyhow::Result<f64> {
    Ok(proc_field(pid, "status", "VmRSS:")? / 1000.0)
}

/// Returns the part of the resident memory that no file backs.
pub fn anonymous_mb(pid: u32) -> anyhow::Result<f64> {
    Ok(proc_field(pid, "status", "RssAnon:")? / 1000.0)
}

/// Counts how often a process becomes active after a pause of at least [`PAUSE`].
fn wake_ups(pid: u32, time: Duration) -> anyhow::Result<u32> {
    let end = Instant::now() + time;
    let mut switches = context_switches(pid)?;
    let mut woken = 0;
    let mut was_active = false;
    while Instant::now() < end {
        std::thread::sleep(PAUSE);
        let now = context_switches(pid)?;
        let is_active = now != switches;
        woken += u32::from(is_active && !was_active);
        (switches, was_active) = (now, is_active);
    }
    Ok(woken)
}

/// Returns how often the threads of a process have gone to sleep.
fn context_switches(pid: u32) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let task = task?.file_name();
        // A thread may end at any time.
        sum += proc_field(pid, &format!("task/{}/status", task.display()), "voluntary_ctxt_switches:").unwrap_or(0.0);
    }
    Ok(sum)
}

/// Returns the bytes that a process has written to disk.
pub fn written_bytes(pid: u32) -> anyhow::Result<f64> {
    proc_field(pid, "io", "write_bytes:")
}

/// Returns the user and system time of a process.
pub fn cpu_ticks(pid: u32) -> anyhow::Result<f64> {
    ticks(pid, 14)
}

/// Returns the user and system time of the processes that a process has waited for, and of theirs.
pub fn children_cpu_ticks(pid: u32) -> anyhow::Result<f64> {
    ticks(pid, 16)
}

/// Adds two neighbouring fields of `/proc/PID/stat`, of which the first has the number 1.
fn ticks(pid: u32, field: usize) -> anyhow::Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The second field is the name in parentheses, which may contain spaces.
    let rest: Vec<&str> = text.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let times = rest.get(field - 3..field - 1).context("no CPU time")?;
    Ok(times.iter().map(|time| time.parse::<f64>()).sum::<Result<_, _>>()?)
}

/// Polls often, for a precise measurement.
fn eventually_fast(attempt: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    Wait::every(Duration::from_millis(5)).until_blocking(attempt)
}

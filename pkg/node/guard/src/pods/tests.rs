//! A guard whose pod is a child of the test, in a control group made of plain files.

use std::fs;
use std::process::{Child, Command};
use std::time::Duration;

use failover::permit::PermitRecord;

use super::*;
use crate::files::Settings;

struct Bench {
    dir: tempfile::TempDir,
    pods: CoveredPods,
}

impl Bench {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory(dir.path().to_owned());
        directory.set_settings(&Settings { watchdog: dir.path().join("watchdog"), ..Settings::default() }).unwrap();
        Self { pods: CoveredPods::load(directory).unwrap(), dir }
    }

    async fn cover(&mut self, means: FencingMethod) -> GuardVerdict {
        let order = FencingOrder {
            name: "pod".into(),
            record: "first".into(),
            means,
            has_own_network: false,
            groups: vec![self.dir.path().to_owned()],
            volumes: self.dir.path().join("volumes"),
            devices: self.dir.path().join("devices"),
        };
        self.pods.cover("uid".into(), order).await.unwrap()
    }

    fn run_pod(&self) -> Child {
        let child = Command::new("sleep").arg("600").spawn().unwrap();
        fs::write(self.dir.path().join("cgroup.procs"), child.id().to_string()).unwrap();
        child
    }

    fn pod(&mut self) -> &mut CoveredPod {
        self.pods.state.pods.get_mut("uid").unwrap()
    }
}

fn permit(record: &str, seconds: u32) -> Permit {
    Permit::from_read(&PermitRecord::new(record.into(), String::new(), seconds), now() - Duration::from_secs(1))
        .unwrap()
}

fn renewal(record: &str, pod: &str) -> Renewal {
    Renewal { permit: permit(record, 600), pods: vec![pod.into()] }
}

#[tokio::test]
async fn a_record_renews_only_the_permits_of_its_pods() {
    let mut bench = Bench::new();
    bench.pods.renew(renewal("first", "other"));
    assert_eq!(bench.cover(FencingMethod::Network).await, GuardVerdict::Yes);
    bench.pod().permit = permit("first", 0);
    for (listed, is_permitted) in [("other", false), ("uid", true)] {
        bench.pods.renew(renewal("first", listed));
        assert_eq!(bench.pods.status()["uid"].is_permitted, is_permitted);
    }
}

#[tokio::test]
async fn a_successor_stops_the_pod_whose_permit_has_ended() {
    let mut bench = Bench::new();
    assert_eq!(bench.cover(FencingMethod::Network).await, GuardVerdict::NoPermit);
    bench.pods.renew(renewal("first", "uid"));
    assert_eq!(bench.cover(FencingMethod::Network).await, GuardVerdict::Yes);
    assert!(matches!(bench.pods.allow("uid", true).await, Err(Error::NoSandbox)));
    let mut child = bench.run_pod();
    bench.pods = CoveredPods::load(Directory(bench.dir.path().to_owned())).unwrap();
    bench.pods.tend().await;
    assert_eq!(bench.pods.allow("uid", true).await.unwrap(), GuardVerdict::Yes);
    assert!(child.try_wait().unwrap().is_none());

    bench.pod().permit = permit("first", 0);
    bench.pods.renew(renewal("second", "uid"));
    bench.pods.tend().await;
    assert!(!child.wait().unwrap().success());
    assert_eq!(bench.pods.allow("uid", false).await.unwrap(), GuardVerdict::NoPermit);
    fs::write(bench.dir.path().join("cgroup.procs"), "").unwrap();
    bench.pods.settle("uid", PodProgress::Left).await;
    assert!(bench.pods.is_idle());
}

#[tokio::test]
async fn without_a_watchdog_a_pod_that_needs_one_is_refused() {
    let mut bench = Bench::new();
    bench.pods.renew(renewal("first", "uid"));
    assert!(matches!(bench.cover(FencingMethod::Watchdog).await, GuardVerdict::Refused(PermitRefusal::NoWatchdog(_))));
    assert!(bench.pods.is_idle());
}

#[tokio::test]
async fn a_start_or_a_volume_keeps_a_pod_without_processes_overdue() {
    let mut bench = Bench::new();
    bench.pods.renew(renewal("first", "uid"));
    bench.cover(FencingMethod::Network).await;
    let device = bench.dir.path().join("devices/csi/disk");
    let pod = bench.pod();
    pod.order.means = FencingMethod::Watchdog;
    pod.permit = permit("first", 0);
    assert_eq!(pod.standing(false), WatchdogState::Overdue);
    pod.is_starting = false;
    assert_eq!(pod.standing(false), WatchdogState::Gone);
    fs::create_dir_all(&device).unwrap();
    assert_eq!(pod.standing(false), WatchdogState::Overdue);
    pod.is_starting = true;
    bench.pods.settle("uid", PodProgress::Settled).await;
    fs::remove_dir(&device).unwrap();
    assert_eq!(bench.pod().standing(false), WatchdogState::Overdue, "the kernel may still be writing");
    bench.pods.settle("uid", PodProgress::Released).await;
    assert_eq!(bench.pod().standing(false), WatchdogState::Gone);
}

#[tokio::test]
async fn without_a_kubelet_the_guard_releases_a_pod_that_has_surely_stopped() {
    let mut bench = Bench::new();
    bench.pods.renew(renewal("first", "uid"));
    bench.cover(FencingMethod::Network).await;
    let processes = bench.dir.path().join("cgroup.procs");
    bench.pod().order.means = FencingMethod::Watchdog;
    bench.pod().has_storage = true;
    for (seconds, is_starting, process) in [(600, false, ""), (0, true, ""), (0, false, "2147483647")] {
        bench.pod().permit = permit("first", seconds);
        bench.pod().is_starting = is_starting;
        fs::write(&processes, process).unwrap();
        assert_eq!(bench.pods.release_volumes(), seconds == 0);
        assert!(bench.pods.unmounting.is_none());
    }

    fs::write(&processes, "").unwrap();
    assert!(bench.pods.release_volumes());
    bench.pods.end(false);
    assert_eq!(bench.pod().standing(true), WatchdogState::Overdue, "the unmount may still be writing");
    while bench.pods.release_volumes() {
        std::thread::yield_now();
    }
    assert_eq!(bench.pod().standing(true), WatchdogState::Gone);
}

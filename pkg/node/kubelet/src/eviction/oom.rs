//! The processes that the kernel kills for lack of memory. Follows `k8s.io/kubernetes/pkg/kubelet/oom`.
//!
//! The kernel's log names each victim and the limit that was hit, with both versions of cgroups. The runtime knows less:
//! it misses kills while it stalls, and with version 1 all that the machine's own shortage causes.

use std::io;
use std::os::fd::OwnedFd;

use client::EventType;
use kubelet_base::pod::PodExt as _;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::io::unix::AsyncFd;

use crate::kubelet::Kubelet;

const KERNEL_LOG: &str = "/dev/kmsg";
/// Its major and minor number. Some containers have a link to the console there, whose input is not ours to read.
const KERNEL_LOG_DEVICE: (u32, u32) = (1, 11);
/// The kernel refuses a read into less than a whole record.
const RECORD_MAX: usize = 8192;

/// One kill, as the kernel logs it.
#[derive(Debug, PartialEq, Eq)]
struct OomKill {
    /// The cgroup whose limit was hit, or `None` if the machine has run out of memory.
    limited: Option<String>,
    /// The victim's cgroup. Paths begin at the machine's root, which may be above that of this node.
    cgroup: String,
    process: String,
    pid: u32,
}

impl OomKill {
    fn parse(record: &str) -> Option<Self> {
        let (header, text) = record.lines().next()?.split_once(';')?;
        // Programs may write to the log too, but not with the kernel's facility, which is 0.
        header.split(',').next()?.parse::<u32>().ok().filter(|priority| priority >> 3 == 0)?;
        // A process chooses its own name, so the fields after it are taken from the end.
        let (fields, task) = text.strip_prefix("oom-kill:")?.split_once(",task=")?;
        let (process, ids) = task.rsplit_once(",pid=")?;
        let field = |prefix| fields.split(',').find_map(|field| field.strip_prefix(prefix)).map(str::to_owned);
        Some(Self {
            limited: field("oom_memcg="),
            cgroup: field("task_memcg=").unwrap_or_default(),
            process: process.to_owned(),
            pid: ids.split(',').next()?.parse().ok()?,
        })
    }

    /// Whether the node lacked memory, rather than one of its pods or something else with a limit of its own. `pod_group` is
    /// the cgroup of the victim's pod.
    fn is_of_node(&self, pod_group: Option<&str>) -> bool {
        self.limited.as_ref().is_none_or(|limited| pod_group.is_some_and(|group| !limited.contains(group)))
    }
}

/// Follows the kernel's log while it can be read.
pub async fn run(kubelet: &Kubelet) {
    let Err(error) = follow(kubelet).await;
    tracing::info!(%error, "cannot read {KERNEL_LOG}; only the runtime reports kills for lack of memory");
}

async fn follow(kubelet: &Kubelet) -> io::Result<std::convert::Infallible> {
    let log = open_log()?;
    // An earlier process has reported these, but their containers keep the reason.
    read_kills(log.get_ref(), |kill| kubelet.pleg.oom_victims.add(&kill.cgroup))?;
    loop {
        let mut ready = log.readable().await?;
        read_kills(log.get_ref(), |kill| report(kubelet, kill))?;
        ready.clear_ready();
    }
}

#[allow(deprecated, reason = "the `unsafe` replacement of `AsyncFd::new` asks for what an `OwnedFd` guarantees")]
fn open_log() -> io::Result<AsyncFd<OwnedFd>> {
    let device = rustix::fs::stat(KERNEL_LOG)?.st_rdev;
    if (rustix::fs::major(device), rustix::fs::minor(device)) != KERNEL_LOG_DEVICE {
        return Err(io::Error::other("it is not the kernel's log"));
    }
    AsyncFd::new(rustix::fs::open(KERNEL_LOG, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?)
}

/// Reads all records that are there.
fn read_kills(log: &OwnedFd, mut each: impl FnMut(&OomKill)) -> io::Result<()> {
    let mut record = [0; RECORD_MAX];
    loop {
        match rustix::io::read(log, &mut record) {
            Ok(length) => OomKill::parse(&String::from_utf8_lossy(&record[..length])).iter().for_each(&mut each),
            // Unread records were overwritten.
            Err(Errno::PIPE) => {}
            Err(Errno::AGAIN) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

fn report(kubelet: &Kubelet, kill: &OomKill) {
    kubelet.pleg.oom_victims.add(&kill.cgroup);
    let mut groups = kubelet.pods().into_iter().map(|pod| (kubelet.cgroups.pod_path(&pod), pod));
    let (group, pod) = groups.find(|(group, _)| kill.cgroup.contains(group)).unzip();
    if kill.is_of_node(group.as_deref()) {
        let of_pod = pod.map(|pod| format!(", pod: {}/{}", pod.namespace(), pod.name())).unwrap_or_default();
        let text = format!("System OOM encountered, victim process: {}, pid: {}{of_pod}", kill.process, kill.pid);
        tracing::warn!(text, "the kernel has killed a process, because the node has run out of memory");
        kubelet.events.node(EventType::Warning, "SystemOOM", &text);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::worker::tests::Bench;

    const POD: &str = "/kubepods/besteffort/podu";

    fn record(priority: u32, limit: &str, process: &str) -> String {
        format!(
            "{priority},901,77000,-;oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=/,mems_allowed=0,\
             {limit},task_memcg=/lxc{POD}/sandbox-0-a-0,task={process},pid=42,uid=0\n"
        )
    }

    #[test]
    fn only_the_kernel_reports_kills() {
        let kill = OomKill::parse(&record(6, "global_oom", "a,pid=1,task=b")).unwrap();
        let cgroup = format!("/lxc{POD}/sandbox-0-a-0");
        assert_eq!(kill, OomKill { limited: None, cgroup, process: "a,pid=1,task=b".into(), pid: 42 });
        assert_eq!(OomKill::parse(&record(14, "global_oom", "dd")), None);
        assert_eq!(OomKill::parse("6,902,78000,-;eth0: link is up\n"), None);
    }

    #[test]
    fn a_limit_of_its_own_is_no_shortage_of_the_node() {
        for (limit, pod_group, wanted) in [
            ("global_oom", Some(POD), true),
            ("global_oom", None, true),
            ("oom_memcg=/lxc", Some(POD), true),
            ("oom_memcg=/lxc/kubepods", Some(POD), true),
            ("oom_memcg=/lxc/kubepods/besteffort/podu", Some(POD), false),
            ("oom_memcg=/lxc/kubepods/besteffort/podu/sandbox-0-a-0", Some(POD), false),
            ("oom_memcg=/system.slice/other.service", None, false),
        ] {
            assert_eq!(OomKill::parse(&record(6, limit, "dd")).unwrap().is_of_node(pod_group), wanted, "{limit}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_victim_ends_as_oom_killed_although_the_runtime_does_not_know() {
        let bench = Bench::new();
        let containers = ["a", "b"].map(|name| json!({"name": name, "image": "busybox:1"}));
        bench.bind("u", json!({"restartPolicy": "Never", "containers": containers}));
        bench.until("running", |b| b.phase("u") == "Running").await;

        report(&bench.kubelet, &OomKill::parse(&record(6, "global_oom", "dd")).unwrap());
        bench.fake.exit("sandbox-0-a-0", 137);
        bench.fake.exit("sandbox-0-b-0", 137);
        bench.until("failed", |b| b.phase("u") == "Failed").await;
        let statuses = json!(bench.kubelet.statuses.get("u").unwrap().container_statuses);
        assert_eq!([0, 1].map(|at| &statuses[at]["state"]["terminated"]["reason"]), ["OOMKilled", "Error"]);
    }
}

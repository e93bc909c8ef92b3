//! The scheduler's decisions alone: its queue, its view of the cluster and its rules, without an API server. The
//! workloads are those of Kubernetes' `scheduler_perf`, whose thresholds stand beside them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use client::ObjectKey;
use scheduler::cluster::ClusterState;
use scheduler::configuration::{PodBackoff, ProfileSettings};
use scheduler::cycle::{FitError, Scheduler};
use scheduler::events::{ClusterEventKinds, EventSubject, PendingClusterEvents};
use scheduler::plugins::PluginState;
use scheduler::preemption::{candidates, nominate};
use scheduler::profile::Profile;
use scheduler::queue::SchedulingQueue;
use scheduler::types::{Node, Pod};
use serde_json::{Value, json};

use crate::report::Report;

const HOST: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";
const HARD: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const SOFT: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Kubernetes' test adds 5 such pods a second, and its threshold is 570 pods a second.
const PREEMPTION_EVERY: usize = 570 / 5;

/// What happens while pods are scheduled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meanwhile {
    Nothing,
    /// Now and then, a node is replaced and a pod arrives that fits nowhere. The interval is what passes in a second
    /// at Kubernetes' own threshold.
    Churn,
    /// Now and then, a pod arrives for which others must leave; as often as in Kubernetes' test.
    Preemption,
    /// All pods go to node 7, which has room for them.
    OneNode,
    /// For each scheduled pod, another one ends. Ten thousand gated pods wait.
    Gated,
}

struct Workload {
    /// With 1,000 and 5,000 nodes.
    names: [&'static str; 2],
    /// Kubernetes' threshold with 5,000 nodes, in pods a second.
    threshold: Option<f64>,
    zones: usize,
    /// The pods that are there before, for each node, and their specification.
    before: (f64, Value),
    /// The measured pods for each node.
    count: f64,
    pod: Value,
    meanwhile: Meanwhile,
}

macro_rules! names {
    ($name:literal) => {
        [concat!($name, ", 1,000 nodes"), concat!($name, ", 5,000 nodes")]
    };
}

fn affinity(kind: &str, key: &str, is_hard: bool) -> Value {
    let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"color": "blue"}}});
    let terms = match is_hard {
        true => json!({HARD: [term]}),
        false => json!({SOFT: [{"weight": 1, "podAffinityTerm": term}]}),
    };
    json!({"affinity": {kind: terms}})
}

fn spread(key: &str, when: &str) -> Value {
    let selector = json!({"matchLabels": {"color": "blue"}});
    let constraint = json!({"maxSkew": 5, "topologyKey": key, "whenUnsatisfiable": when, "labelSelector": selector});
    json!({"topologySpreadConstraints": [constraint]})
}

fn on_nodes(term: Value) -> Value {
    json!({"affinity": {"nodeAffinity": {HARD: {"nodeSelectorTerms": [term]}}}})
}

fn requests(cpu: &str, priority: i32) -> Value {
    json!({"priority": priority, "containers": [{"resources": {"requests": {"cpu": cpu, "memory": "500Mi"}}}]})
}

fn workloads() -> Vec<Workload> {
    let plain = |names, threshold| Workload {
        names,
        threshold,
        zones: 1,
        before: (1.0, json!({})),
        count: 2.0,
        pod: json!({}),
        meanwhile: Meanwhile::Nothing,
    };
    // The same pods are there before and measured.
    let alike = |names, threshold, pod: Value| Workload {
        before: (1.0, pod.clone()),
        count: 1.0,
        pod,
        ..plain(names, Some(threshold))
    };
    let in_zone = json!({"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["zone-0", "zone-x"]}]});
    let named = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-7"]}]});
    let apart = affinity("podAntiAffinity", HOST, true);
    vec![
        plain(names!("SchedulingBasic"), Some(810.0)),
        Workload { count: 2.0, ..alike(names!("SchedulingNodeAffinity"), 220.0, on_nodes(in_zone)) },
        alike(names!("SchedulingPodAffinity"), 35.0, affinity("podAffinity", ZONE, true)),
        alike(names!("SchedulingPreferredPodAffinity"), 90.0, affinity("podAffinity", HOST, false)),
        Workload {
            before: (0.2, apart.clone()),
            count: 0.4,
            ..alike(names!("SchedulingPodAntiAffinity"), 60.0, apart)
        },
        alike(names!("SchedulingPreferredPodAntiAffinity"), 90.0, affinity("podAntiAffinity", HOST, false)),
        Workload {
            zones: 3,
            count: 1.0,
            pod: spread(ZONE, "DoNotSchedule"),
            ..plain(names!("TopologySpreading"), Some(460.0))
        },
        Workload {
            zones: 3,
            count: 1.0,
            pod: spread(HOST, "ScheduleAnyway"),
            ..plain(names!("PreferredTopologySpreading"), Some(340.0))
        },
        Workload {
            before: (4.0, requests("900m", 0)),
            count: 1.0,
            pod: requests("3", 10),
            ..plain(names!("PreemptionBasic"), None)
        },
        Workload {
            before: (4.0, requests("900m", 0)),
            count: 1.0,
            meanwhile: Meanwhile::Preemption,
            ..plain(names!("PreemptionAsync"), Some(570.0))
        },
        Workload {
            before: (0.0, json!({})),
            meanwhile: Meanwhile::Churn,
            ..plain(names!("SchedulingWithMixedChurn"), Some(265.0))
        },
        Workload { meanwhile: Meanwhile::Gated, ..plain(names!("SchedulingWhileGated"), Some(130.0)) },
        Workload {
            before: (0.0, json!({})),
            pod: on_nodes(named),
            meanwhile: Meanwhile::OneNode,
            ..plain(names!("SchedulingDaemonset"), Some(390.0))
        },
    ]
}

fn node(number: usize, zones: usize, is_large: bool) -> anyhow::Result<Arc<Node>> {
    let name = format!("node-{number}");
    let zone = format!("zone-{}", number % zones);
    let allocatable = match is_large {
        true => json!({"cpu": "10000", "memory": "100Ti", "pods": "100000"}),
        false => json!({"cpu": "4", "memory": "32Gi", "pods": "110"}),
    };
    let metadata = json!({"name": name, "labels": {HOST: name, ZONE: zone}});
    Ok(Arc::new(serde_json::from_value(json!({"metadata": metadata, "status": {"allocatable": allocatable}}))?))
}

/// Pods as the informer delivers them.
fn pods(prefix: &str, count: usize, own: &Value) -> anyhow::Result<Vec<(ObjectKey, Arc<Pod>)>> {
    let mut spec = requests("100m", 0);
    spec["schedulerName"] = "default-scheduler".into();
    for (field, value) in own.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    let one = |number: usize| {
        let name = format!("{prefix}-{number}");
        let metadata = json!({"name": name, "namespace": "default", "uid": name, "labels": {"color": "blue"}});
        let pod: Pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec}))?;
        Ok((ObjectKey::new("default", &name), Arc::new(pod)))
    };
    (0..count).map(one).collect()
}

/// The scheduler's loop without its writes, which are assumed to succeed at once.
struct Loop {
    scheduler: Scheduler,
    cluster: ClusterState,
    queue: SchedulingQueue,
}

impl Loop {
    fn schedule(&mut self, key: &ObjectKey, pod: &Arc<Pod>) -> anyhow::Result<()> {
        let index = match self.scheduler.schedule(pod, &mut self.cluster) {
            Ok(index) => index,
            Err(error) => self.make_room(pod, &error)?,
        };
        let name = self.cluster.node(index).context("the node exists")?.name.clone();
        self.cluster.place(pod.clone(), &name);
        self.queue.remove(key);
        Ok(())
    }

    /// Other pods leave, and the pod is tried again.
    fn make_room(&mut self, pod: &Arc<Pod>, error: &FitError) -> anyhow::Result<usize> {
        let found = candidates(&self.scheduler, pod, error, &mut self.cluster, &[]);
        let found = found.map_err(|none| anyhow::anyhow!("{} {}", error.message(), none.text))?;
        let nomination = nominate(&found, &self.cluster).context("a node where pods can make room")?;
        for victim in &nomination.victims {
            self.cluster.remove(&victim.metadata.uid);
            self.tell(ClusterEventKinds::POD_GONE, EventSubject::Pod(victim.clone()));
        }
        self.scheduler.schedule(pod, &mut self.cluster).map_err(|error| anyhow::anyhow!(error.message()))
    }

    fn tell(&mut self, kinds: ClusterEventKinds, subject: EventSubject) {
        let mut happened = PendingClusterEvents::default();
        happened.add(kinds, Some(subject));
        let profile = self.scheduler.profile();
        let cluster = &self.cluster;
        let now = tokio::time::Instant::now();
        self.queue.happened(kinds, now, |pod, wakes| profile.may_help(pod, wakes, &happened, cluster));
    }

    /// Replaces a node, and tries a pod that fits nowhere.
    fn churn(&mut self, number: usize, hopeless: &(ObjectKey, Arc<Pod>)) -> anyhow::Result<()> {
        let replaced = node(1_000_000 + number, 1, false)?;
        self.cluster.set_node(replaced.clone());
        self.tell(ClusterEventKinds::NODE_ADDED, EventSubject::Node(replaced.clone()));
        let error = self.scheduler.schedule(&hopeless.1, &mut self.cluster).err().context("the pod fits nowhere")?;
        ensure!(candidates(&self.scheduler, &hopeless.1, &error, &mut self.cluster, &[]).is_err());
        self.cluster.remove_node(&replaced.metadata.name);
        Ok(())
    }
}

/// Schedules the workload's pods and returns their number and the time.
fn measure(workload: &Workload, nodes: usize, share: f64) -> anyhow::Result<(usize, Duration)> {
    let scheduler = Scheduler::new(Profile::new(&ProfileSettings::default(), &PluginState::default()));
    let queue = SchedulingQueue::new(PodBackoff::default());
    let mut all = Loop { scheduler, cluster: ClusterState::default(), queue };
    all.cluster.set_namespace("default", Some(Default::default()));
    for number in 0..nodes {
        // All DaemonSet pods are for the same node.
        let is_large = workload.meanwhile == Meanwhile::OneNode && number == 7;
        all.cluster.set_node(node(number, workload.zones, is_large)?);
    }
    let many = |per_node: f64| (per_node * nodes as f64) as usize;
    let before = pods("before", many(workload.before.0), &workload.before.1)?;
    for (key, pod) in &before {
        all.schedule(key, pod)?;
    }
    if workload.meanwhile == Meanwhile::Gated {
        for (key, pod) in pods("gated", 10_000, &json!({"schedulingGates": [{"name": "wait"}]}))? {
            all.queue.set(key, pod);
        }
    }
    let hopeless = pods("hopeless", 1, &requests("9000000", 10))?.remove(0);
    let mut large = pods("large", many(workload.count) / PREEMPTION_EVERY + 1, &requests("3", 10))?.into_iter();
    let measured = pods("pod", (many(workload.count) as f64 * share) as usize, &workload.pod)?;
    let count = measured.len();

    let started = Instant::now();
    for (key, pod) in measured {
        all.queue.set(key, pod);
    }
    for number in 0..count {
        let (key, pod) = all.queue.pop().context("a waiting pod")?;
        all.schedule(&key, &pod)?;
        match workload.meanwhile {
            Meanwhile::Nothing | Meanwhile::OneNode => {}
            Meanwhile::Churn if number % 265 == 0 => all.churn(number, &hopeless)?,
            Meanwhile::Preemption if number % PREEMPTION_EVERY == 0 => {
                let (key, pod) = large.next().context("enough pods")?;
                all.schedule(&key, &pod)?;
            }
            Meanwhile::Churn | Meanwhile::Preemption => {}
            Meanwhile::Gated => {
                if let Some((_, gone)) = before.get(number) {
                    all.cluster.remove(&gone.metadata.uid);
                    all.tell(ClusterEventKinds::POD_GONE, EventSubject::Pod(gone.clone()));
                }
            }
        }
    }
    Ok((count, started.elapsed()))
}

/// Measures workloads whose name contains `only`, with `share` of their pods.
pub fn all(only: &str, share: f64, report: &mut Report) -> anyhow::Result<()> {
    for workload in workloads().iter().filter(|workload| workload.names[0].contains(only)) {
        for (name, nodes) in workload.names.iter().zip([1_000, 5_000]) {
            let (count, time) = measure(workload, nodes, share).context(*name)?;
            let rate = count as f64 / time.as_secs_f64();
            report.add(name, "Coracle's decisions", rate, "pods/s", format!("({count} pods)"));
            if let Some(threshold) = workload.threshold.filter(|_| nodes == 5_000) {
                report.add(name, "threshold of Kubernetes", threshold, "pods/s", "");
            }
        }
    }
    Ok(())
}

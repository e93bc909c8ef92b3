//! The few facts that are kept of each object, so that a large cluster needs little memory.

use std::collections::{BTreeMap, HashSet};

use apimachinery::image::{split_registry, stored_name};
use apimachinery::meta::ObjectExt as _;
use jiff::Timestamp;
use serde_json::Value;
use workload_needs::{CLAIMS, NodeNeed, pod_template};

use crate::claims::VolumeData;
use crate::pods::{PodState, container_statuses, is_true};
use crate::workload::{RunningWorkload, Workload, WorkloadName, opts_out};

/// Groups and resources. Each comes after those that it refers to.
pub(crate) const RESOURCES: [(&str, &str); 14] = [
    ("core", "nodes"),
    ("core", "persistentvolumes"),
    ("core", CLAIMS),
    ("apps", "deployments"),
    ("apps", "statefulsets"),
    ("apps", "daemonsets"),
    ("apps", "replicasets"),
    ("batch", "cronjobs"),
    ("batch", "jobs"),
    ("core", "replicationcontrollers"),
    ("core", "pods"),
    ("core", "secrets"),
    ("core", "configmaps"),
    ("core", "serviceaccounts"),
];
/// Only the names of these matter.
pub(crate) const NAMED_ONLY: [&str; 3] = ["secrets", "configmaps", "serviceaccounts"];
/// Every node has it from the binary.
const PAUSE_IMAGES: [&str; 2] = ["coracle.invalid/pause:1", "docker.io/coracle/pause:1"];

#[derive(Default)]
pub struct ClusterObjects {
    pub(crate) workloads: BTreeMap<WorkloadName, Workload>,
    pub(crate) volumes: BTreeMap<String, VolumeData>,
    /// Workloads that are younger are in no snapshot. `None` if the log archive has them.
    pub saved_until: Option<Timestamp>,
    /// The Deployments of ReplicaSets, and the CronJobs of Jobs.
    parents: BTreeMap<WorkloadName, WorkloadName>,
    node_labels: BTreeMap<String, Value>,
    ready_nodes: HashSet<String>,
    /// `RESOURCE/NAMESPACE/NAME`
    present: HashSet<String>,
    imported_images: HashSet<String>,
    pulled_images: HashSet<String>,
}

impl ClusterObjects {
    /// `objects_of` takes a group and a resource, such as `core` and `pods`.
    pub fn of(mut objects_of: impl FnMut(&str, &str) -> Vec<Value>) -> Self {
        let mut objects = Self::default();
        for (group, resource) in RESOURCES {
            for object in objects_of(group, resource) {
                objects.add(resource, &object);
            }
        }
        objects
    }

    /// Names the PersistentVolumes that have a backup. The records in a snapshot know no later one.
    pub fn set_backups(&mut self, volumes: impl IntoIterator<Item = String>) {
        let names: HashSet<String> = volumes.into_iter().collect();
        for (name, volume) in &mut self.volumes {
            volume.has_backup = names.contains(name);
            volume.backups_have_stopped = false;
        }
    }

    pub fn keep_namespace(&mut self, namespace: &str) {
        self.workloads.retain(|name, _| name.namespace == namespace);
        self.volumes.retain(|_, volume| volume.namespace == namespace);
    }

    /// Leaves out Jobs, which end by themselves.
    pub fn running(&self) -> Vec<RunningWorkload> {
        let lasting = self.workloads.iter().filter(|(name, _)| !matches!(&*name.kind, "job" | "cronjob"));
        let all = lasting.map(|(name, workload)| RunningWorkload { workload: name.clone(), ready: workload.ready() });
        all.filter(|running| running.ready > 0).collect()
    }

    /// Takes the objects in the order of [`RESOURCES`].
    pub(crate) fn add(&mut self, resource: &str, object: &Value) {
        match resource {
            "nodes" => self.add_node(object),
            "persistentvolumes" => self.volumes.extend(VolumeData::of(object).map(|it| (object.name().into(), it))),
            CLAIMS => self.add_claim(object),
            _ if NAMED_ONLY.contains(&resource) => self.add_name(resource, object),
            _ if object.is_deleting() => {}
            "pods" => self.add_pod(object),
            _ => self.add_controller(resource.trim_end_matches('s'), object),
        }
    }

    fn add_name(&mut self, resource: &str, object: &Value) {
        self.present.insert(format!("{resource}/{}/{}", object.namespace(), object.name()));
    }

    fn add_node(&mut self, node: &Value) {
        self.node_labels.insert(node.name().to_owned(), node["metadata"]["labels"].clone());
        if is_true(node, "Ready") {
            self.ready_nodes.insert(node.name().to_owned());
        }

        for image in node.array_at("status/images") {
            let names = || image.array_at("names").iter().filter_map(Value::as_str);
            // A node marks an image that came from no registry by listing its ID.
            let is_pulled = names().any(|name| name.contains('@')) && !names().any(|name| name.starts_with("sha256:"));
            let images = if is_pulled { &mut self.pulled_images } else { &mut self.imported_images };
            images.extend(names().map(str::to_owned));
        }
    }

    fn add_claim(&mut self, claim: &Value) {
        // A deleted claim stays only as long as its present pods.
        if !claim.is_deleting() {
            self.add_name(CLAIMS, claim);
        }

        let volume = self.volumes.get_mut(claim.str_at("spec/volumeName"));
        // Any editor can write `volumeName`, so the volume must name the claim too.
        if let Some(volume) = volume.filter(|it| it.is_of(claim.namespace(), claim.name())) {
            volume.has_opted_out |= opts_out(claim);
            volume.is_ephemeral = WorkloadName::of_controller(claim).is_some_and(|owner| owner.kind == "pod");
        }
    }

    fn add_controller(&mut self, kind: &str, object: &Value) {
        let name = WorkloadName::of(kind, object);
        if let Some(parent) = WorkloadName::of_controller(object).filter(|parent| self.workloads.contains_key(parent)) {
            self.parents.insert(name, parent);
            return;
        }

        let is_old_revision = kind == "replicaset" && object.i64_at("spec/replicas") == Some(0);
        if is_old_revision || is_true(object, "Complete") || is_true(object, "Failed") {
            return;
        }

        let template = pod_template(object);
        let mut workload = Workload::of(kind, object, template);
        let node = template.str_at("spec/nodeName");
        if !node.is_empty() {
            workload.needs.nodes.insert(NodeNeed::of_name(node));
        }
        self.workloads.insert(name, workload);
    }

    fn add_pod(&mut self, pod: &Value) {
        if matches!(pod.str_at("status/phase"), "Succeeded" | "Failed") {
            return;
        }

        let owner = WorkloadName::of_controller(pod);
        let is_static = owner.as_ref().is_some_and(|owner| owner.kind == "node");
        let name = owner.filter(|_| !is_static).unwrap_or_else(|| WorkloadName::of("pod", pod));
        let name = self.parents.get(&name).cloned().unwrap_or(name);
        let workload =
            self.workloads.entry(name).or_insert_with(|| Workload { is_static, ..Workload::of("pod", pod, pod) });
        workload.needs.add(pod);
        workload.pods.push(PodState::of(pod, self.ready_nodes.contains(pod.str_at("spec/nodeName"))));

        let imported = container_statuses(pod).filter(|status| status.str_at("imageID").starts_with("sha256:"));
        self.imported_images.extend(imported.filter_map(|status| stored_name(status.str_at("image"))));
    }

    /// The objects that the workload names and the cluster lacks.
    pub(crate) fn lacking<'a>(&self, namespace: &str, workload: &'a Workload) -> Vec<&'a (&'static str, String)> {
        let named = workload.needs.objects.iter();
        named.filter(|(resource, name)| !self.present.contains(&format!("{resource}/{namespace}/{name}"))).collect()
    }

    pub(crate) fn has_node_for(&self, need: &NodeNeed) -> bool {
        self.node_labels.iter().any(|(name, labels)| need.is_met_by(name, labels))
    }

    /// No registry is asked: an image that any node has pulled is taken to be there still.
    pub(crate) fn is_only_on_nodes(&self, workload: &Workload, image: &str) -> bool {
        let is_imported = self.imported_images.contains(image) || split_registry(image).0.ends_with(".invalid");
        let lacks_registry = is_imported && !self.pulled_images.contains(image);
        (lacks_registry || workload.needs.never_pulled.contains(image)) && !PAUSE_IMAGES.contains(&image)
    }
}

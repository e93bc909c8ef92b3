//! What the stories judge: the objects of the cluster at one moment.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use super::kubelets::Arrival;
use super::server::Server;

/// The kinds that stories use, by the path of their group.
const KINDS: [(&str, &[&str]); 6] = [
    ("/api/v1", &["configmaps", "endpoints", "pods", "resourcequotas", "secrets", "serviceaccounts", "services"]),
    ("/api/v1", &["namespaces", "persistentvolumeclaims", "persistentvolumes"]),
    ("/apis/apps/v1", &["controllerrevisions", "daemonsets", "deployments", "replicasets", "statefulsets"]),
    ("/apis/batch/v1", &["jobs"]),
    ("/apis/discovery.k8s.io/v1", &["endpointslices"]),
    ("/apis/policy/v1", &["poddisruptionbudgets"]),
];

pub fn group_of(plural: &str) -> &'static str {
    KINDS.iter().find(|(_, plurals)| plurals.contains(&plural)).unwrap().0
}

pub fn node_of(pod: &Value) -> &str {
    pod.str_at("spec/nodeName")
}

pub fn is_ready(pod: &Value) -> bool {
    pod.array_at("status/conditions").iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

/// A line for each pod, for messages.
pub fn describe(pods: &[&Value]) -> String {
    let line = |pod: &&Value| {
        let (name, node, image) = (pod.name(), node_of(pod), &pod["spec"]["containers"][0]["image"]);
        let condition = &pod["status"]["conditions"][0];
        format!("\n  {name} on {node:?}, {image}, deleting: {}, {condition}", pod.is_deleting())
    };
    pods.iter().map(line).collect()
}

/// Checks members of an object's status. A missing one counts as 0.
pub fn ensure_status(object: &Value, wanted: &[(&str, usize)]) -> Result<()> {
    let status = &object["status"];
    for (member, count) in wanted {
        ensure!(status[member].as_u64().unwrap_or(0) == *count as u64, "{member} should be {count}: {status}");
    }
    Ok(())
}

pub struct State {
    objects: BTreeMap<&'static str, Vec<Value>>,
    arrivals: Vec<Arrival>,
    /// The directories of local volumes, by node and path.
    pub directories: Vec<(String, String)>,
}

impl State {
    pub async fn read(server: &Server, arrivals: Vec<Arrival>, directories: Vec<(String, String)>) -> Self {
        let mut objects = BTreeMap::new();
        for (group, plurals) in KINDS {
            for plural in plurals {
                objects.insert(*plural, server.list(&format!("{group}/{plural}")).await);
            }
        }
        Self { objects, arrivals, directories }
    }

    /// The empty namespace has the objects of the whole cluster.
    pub fn of<'a>(&'a self, namespace: &'a str) -> View<'a> {
        View { state: self, namespace }
    }

    pub fn pod_uids(&self) -> BTreeSet<&str> {
        self.objects["pods"].iter().map(Value::uid).collect()
    }
}

/// The state of one namespace.
pub struct View<'a> {
    pub state: &'a State,
    pub namespace: &'a str,
}

impl<'a> View<'a> {
    pub fn all(&self, plural: &str) -> Vec<&'a Value> {
        self.state.objects[plural].iter().filter(|object| object.namespace() == self.namespace).collect()
    }

    pub fn names(&self, plural: &str) -> BTreeSet<&'a str> {
        self.all(plural).into_iter().map(Value::name).collect()
    }

    pub fn get(&self, plural: &str, name: &str) -> Result<&'a Value> {
        let found = self.all(plural).into_iter().find(|object| object.name() == name);
        found.with_context(|| format!("{plural}/{name} is missing"))
    }

    pub fn ensure_none(&self, plurals: &[&str]) -> Result<()> {
        for plural in plurals {
            ensure!(self.all(plural).is_empty(), "{plural} are left: {:?}", self.names(plural));
        }
        Ok(())
    }

    pub fn ensure_empty(&self) -> Result<()> {
        KINDS.iter().try_for_each(|(_, plurals)| self.ensure_none(plurals))
    }

    /// Checks that there are so many pods, and that all are ready to stay.
    pub fn ensure_ready_pods(&self, count: usize) -> Result<()> {
        let pods = self.all("pods");
        let ready = pods.iter().filter(|pod| is_ready(pod) && !pod.is_deleting()).count();
        ensure!((pods.len(), ready) == (count, count), "there should be {count} ready pods:{}", describe(&pods));
        Ok(())
    }

    /// Every binding since the start.
    pub fn arrivals(&self) -> impl Iterator<Item = &'a Arrival> {
        self.state.arrivals.iter().filter(|arrival| arrival.pod.namespace() == self.namespace)
    }
}

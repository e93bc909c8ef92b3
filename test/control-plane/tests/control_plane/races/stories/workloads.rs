//! A workload is resized, rolled out, robbed of pods, deleted and created again.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::{Value, json};

use super::{State, Story, User, View, workload};
use crate::races::kubelets::{NODES, STEADY};
use crate::races::state::{describe, ensure_status};

/// The nodes with this label run the DaemonSet.
const DAEMON: &str = "daemon";

pub struct Workload {
    plural: &'static str,
    exists: bool,
    size: usize,
    image: &'static str,
}

impl Workload {
    pub fn new(plural: &'static str) -> Self {
        Self { plural, exists: false, size: 0, image: "v0" }
    }

    fn path(&self) -> String {
        format!("{}/web", self.plural)
    }

    async fn create(&mut self, user: &mut User) {
        let mut object = workload("web", self.size, "steady");
        let spec = &mut object["spec"];
        spec["template"]["spec"]["containers"][0]["image"] = self.image.into();
        match self.plural {
            "daemonsets" => {
                spec.as_object_mut().unwrap().remove("replicas");
                spec["template"]["spec"]["nodeSelector"][DAEMON] = "yes".into();
            }
            "deployments" => spec["strategy"]["type"] = user.one_of(&["RollingUpdate", "Recreate"]).into(),
            _ => spec["podManagementPolicy"] = user.one_of(&["OrderedReady", "Parallel"]).into(),
        }
        // The last one may still wait for its pods.
        self.exists = user.attempt("POST", self.plural, &object, 409).await;
    }

    async fn resize(&mut self, user: &mut User, size: usize) {
        self.size = size;
        if self.plural == "daemonsets" {
            for (index, node) in STEADY.iter().enumerate() {
                let labels = json!({ DAEMON: (index < size).then_some("yes") });
                user.merge(&format!("{NODES}/{node}"), &json!({ "metadata": { "labels": labels } })).await;
            }
        } else if self.exists {
            user.merge(&self.path(), &json!({ "spec": { "replicas": size } })).await;
        }
    }
}

#[async_trait(?Send)]
impl Story for Workload {
    async fn begin(&mut self, user: &mut User) {
        self.resize(user, 2).await;
        self.create(user).await;
    }

    async fn step(&mut self, user: &mut User, _: &State) {
        match user.below(6) {
            _ if !self.exists => self.create(user).await,
            0 | 1 => {
                let size = user.below(STEADY.len() + 1);
                self.resize(user, size).await;
            }
            2 | 3 => {
                self.image = user.one_of(&["v0", "v1", "v2"]);
                let pod = json!({ "containers": [{ "name": "c", "image": self.image }] });
                user.merge(&self.path(), &json!({ "spec": { "template": { "spec": pod } } })).await;
            }
            4 => user.delete_some_pod().await,
            _ => {
                let policy = user.one_of(&["Background", "Foreground"]);
                user.delete(&self.path(), policy).await;
                self.exists = false;
            }
        }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        if !self.exists {
            return view.ensure_none(&[self.plural, "replicasets", "controllerrevisions", "pods"]);
        }

        view.ensure_ready_pods(self.size)?;
        let pods = view.all("pods");
        let is_current = |pod: &&Value| pod["spec"]["containers"][0]["image"] == self.image;
        ensure!(pods.iter().all(is_current), "the image should be {}:{}", self.image, describe(&pods));

        let object = view.get(self.plural, "web")?;
        ensure!(object["status"]["observedGeneration"] == object.generation(), "it is behind: {}", object["status"]);
        let counts = match self.plural {
            "daemonsets" => ["desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"],
            _ => ["replicas", "updatedReplicas", "availableReplicas"],
        };
        ensure_status(object, &counts.map(|member| (member, self.size)))
    }
}

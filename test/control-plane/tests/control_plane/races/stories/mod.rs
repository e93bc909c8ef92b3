//! What users do, and what they expect in the end. No story knows of an order that would be dangerous.

mod budgets;
mod claims;
mod endpoints;
mod garbage;
mod jobs;
mod lost_nodes;
mod namespaces;
mod quotas;
mod room;
mod workloads;

use anyhow::Result;
use async_trait::async_trait;
use serde_json::{Value, json};

use self::quotas::Quota;
use self::workloads::Workload;
use super::state::{State, View};
use super::user::User;

#[async_trait(?Send)]
pub trait Story {
    /// The namespace exists, but the loops may not have started.
    async fn begin(&mut self, _user: &mut User) {}

    /// Takes a random step. `before` is the state in which the last round has ended.
    async fn step(&mut self, user: &mut User, before: &State);

    /// Judges the state when nobody writes any more.
    fn check(&self, view: &View<'_>) -> Result<()>;
}

/// Each with the name of its namespace.
pub fn all() -> Vec<(&'static str, Box<dyn Story>)> {
    vec![
        ("budgets", Box::<budgets::Budget>::default()),
        ("claims", Box::<claims::Claims>::default()),
        ("endpoints", Box::<endpoints::Endpoints>::default()),
        ("garbage", Box::<garbage::Garbage>::default()),
        ("jobs", Box::<jobs::Jobs>::default()),
        ("lost-nodes", Box::<lost_nodes::LostNodes>::default()),
        ("namespaces", Box::<namespaces::Namespaces>::default()),
        ("quota-claims", Box::new(Quota("persistentvolumeclaims"))),
        ("quota-maps", Box::new(Quota("configmaps"))),
        ("quota-pods", Box::new(Quota("pods"))),
        ("quota-secrets", Box::new(Quota("secrets"))),
        ("quota-services", Box::new(Quota("services"))),
        ("room", Box::<room::Room>::default()),
        ("workload-daemons", Box::new(Workload::new("daemonsets"))),
        ("workload-deployment", Box::new(Workload::new("deployments"))),
        ("workload-stateful", Box::new(Workload::new("statefulsets"))),
    ]
}

fn pod(name: &str, pool: &str) -> Value {
    let spec = json!({ "containers": [{ "name": "c", "image": "v0" }], "nodeSelector": { "pool": pool } });
    json!({ "metadata": { "name": name, "labels": { "app": name } }, "spec": spec })
}

/// A Deployment, or another workload of that form.
fn workload(name: &str, replicas: usize, pool: &str) -> Value {
    let template = json!({ "metadata": { "labels": { "app": name } }, "spec": pod(name, pool)["spec"] });
    let spec = json!({ "replicas": replicas, "selector": { "matchLabels": { "app": name } }, "template": template });
    json!({ "metadata": { "name": name }, "spec": spec })
}

fn claim(name: &str, class: &str) -> Value {
    let resources = json!({ "requests": { "storage": "1Gi" } });
    let spec = json!({ "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": resources });
    json!({ "metadata": { "name": name }, "spec": spec })
}

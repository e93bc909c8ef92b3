//! The user of a story. It has a namespace, and sends all requests of a step to one server.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::api::{Answer, Api};
use crate::cluster::Cluster;
use crate::{doubts, random};

pub const NAMESPACES: &str = "/api/v1/namespaces";
pub const NODES: &str = "/api/v1/nodes";

/// Whether a check that has passed has had anything to judge.
#[derive(PartialEq)]
pub enum Checked {
    Nothing,
    Something,
}

impl Checked {
    pub fn something_if(has_judged: bool) -> Self {
        if has_judged { Self::Something } else { Self::Nothing }
    }
}

pub struct User<'a> {
    pub cluster: &'a Cluster,
    pub namespace: String,
    api: Cell<&'a Api>,
    random: RefCell<StdRng>,
    /// How many creations in the namespace got no prompt answer.
    slow_creations: Cell<u32>,
}

fn group_of(plural: &str) -> &'static str {
    match plural {
        "controllerrevisions" | "daemonsets" | "deployments" | "replicasets" | "statefulsets" => "/apis/apps/v1",
        "jobs" => "/apis/batch/v1",
        "endpointslices" => "/apis/discovery.k8s.io/v1",
        "poddisruptionbudgets" => "/apis/policy/v1",
        _ => "/api/v1",
    }
}

impl<'a> User<'a> {
    pub fn new(cluster: &'a Cluster, namespace: String, random: StdRng) -> Self {
        let api = Cell::new(cluster.api_of(&cluster.servers()[0]));
        Self { cluster, namespace, api, random: RefCell::new(random), slow_creations: Cell::default() }
    }

    pub async fn pause_and_choose_server(&self, seconds: Range<f64>) {
        let pause = random::seconds(&mut self.random.borrow_mut(), seconds);
        sleep(pause).await;
        let servers = self.cluster.servers();
        self.api.set(self.cluster.api_of(&servers[self.below(servers.len())]));
    }

    pub fn note(&self, text: &str) {
        self.cluster.history.note("user", &format!("{}: {text}", self.namespace));
    }

    pub fn new_name(&self) -> String {
        format!("n{:08x}", self.random.borrow_mut().random::<u32>())
    }

    /// It takes one random number whatever the limit is, so that later steps do not depend on the limit.
    pub fn below(&self, limit: usize) -> usize {
        self.random.borrow_mut().random::<u32>() as usize % limit.max(1)
    }

    pub fn one_of<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// A random one of the objects that are not being deleted.
    pub fn any_of<'v>(&self, objects: &'v [Value]) -> Option<&'v Value> {
        let staying = Vec::from_iter(objects.iter().filter(|object| !object.is_deleting()));
        staying.get(self.below(staying.len())).copied()
    }

    /// Whether the user or a loop may have created an object in the namespace late. See [`doubts`].
    pub fn has_doubts(&self) -> bool {
        self.slow_creations.get() > 0 || doubts::exist(&self.cluster.history.records(), &self.part_of_paths())
    }

    fn part_of_paths(&self) -> String {
        format!("/namespaces/{}/", self.namespace)
    }

    /// The whole path of `plural` or `plural/name` in the user's namespace. Other paths begin with a slash.
    fn path(&self, path: &str) -> String {
        match path.split(['/', '?']).next().unwrap_or_default() {
            "" => path.to_owned(),
            plural => format!("{}{}{path}", group_of(plural), self.part_of_paths()),
        }
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> Answer {
        let answer = self.api.get().send(method, &self.path(path), body).await?;
        self.note(&format!("{method} {path} {}", body.get("metadata").unwrap_or(body)));
        Ok(answer)
    }

    /// The creation counts as slow until its answer comes, because the future may be dropped.
    pub async fn create(&self, collection: &str, object: &Value) -> Answer {
        let (begun, count) = (Instant::now(), u32::from(!collection.starts_with('/')));
        self.slow_creations.update(|slow| slow + count);
        let answer = self.send("POST", collection, object).await;
        if begun.elapsed() <= doubts::PROMPT {
            self.slow_creations.update(|slow| slow - count);
        }
        answer
    }

    pub async fn add(&self, collection: &str, object: &Value) -> Result<()> {
        Ok(self.create(collection, object).await.map(drop)?)
    }

    pub async fn create_namespace(&self) -> Result<()> {
        self.add(NAMESPACES, &json!({ "metadata": { "name": self.namespace } })).await
    }

    pub async fn merge(&self, path: &str, patch: &Value) -> Result<()> {
        Ok(self.send("PATCH", path, patch).await.map(drop)?)
    }

    pub async fn delete_with(&self, path: &str, policy: &str) -> Result<()> {
        Ok(self.send("DELETE", path, &json!({ "propagationPolicy": policy })).await.map(drop)?)
    }

    pub async fn delete(&self, collection: &str, name: &str) -> Result<()> {
        self.delete_with(&format!("{collection}/{name}"), "Background").await
    }

    /// Deletes a random object of the collection, if it has one.
    pub async fn delete_any(&self, collection: &str) -> Result<()> {
        let objects = self.list(collection).await?;
        let Some(object) = self.any_of(&objects) else { return Ok(()) };
        self.delete(collection, object.name()).await
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.api.get().get(&self.path(path)).await
    }

    pub async fn find(&self, path: &str) -> Answer<Option<Value>> {
        match self.get(path).await {
            Err(failure) if failure.is(404) => Ok(None),
            answer => answer.map(Some),
        }
    }

    pub async fn list(&self, collection: &str) -> Answer<Vec<Value>> {
        self.api.get().list(&self.path(collection)).await
    }

    /// The same for a check, which no deletion may outlast.
    pub async fn list_settled(&self, collection: &str) -> Result<Vec<Value>> {
        let objects = self.list(collection).await?;
        for object in &objects {
            ensure!(!object.is_deleting(), "{} of {collection} is still being deleted", object.name());
        }
        Ok(objects)
    }

    pub async fn ensure_none(&self, collection: &str) -> Result<()> {
        let left = self.list(collection).await?;
        ensure!(left.is_empty(), "{:?} of {collection} are left", Vec::from_iter(left.iter().map(Value::name)));
        Ok(())
    }
}

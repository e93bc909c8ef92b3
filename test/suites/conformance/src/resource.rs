//! The API's verbs for untyped objects, over kube-rs's transport.

use anyhow::Context as _;
use futures::StreamExt as _;
use kube::Client;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, PropagationPolicy, WatchParams};
use kube::core::Request;
use kube::core::params::GetParams;
use serde_json::{Value, json};
use testkit::{HANG_LIMIT, Wait};

use crate::kinds::Kind;
use crate::must::{is_refusal, must};
use crate::wait::{changes, eventually};
use crate::watch::Watch;

/// The objects of a kind in one namespace, in all namespaces or in the cluster, or a subresource of them.
#[derive(Clone)]
pub struct Resource {
    client: Client,
    kind: Kind,
    path: String,
    subresource: Option<&'static str>,
}

impl Resource {
    /// Without a namespace: objects of all namespaces, or of a cluster-scoped kind.
    pub fn new(client: &Client, kind: Kind, namespace: Option<&str>) -> Self {
        let place = namespace.map(|n| format!("/namespaces/{n}")).unwrap_or_default();
        let path = format!("{}{place}/{}", kind.root(), kind.plural);
        Self { client: client.clone(), kind, path, subresource: None }
    }

    /// Returns the same objects with a subresource such as `status`.
    pub fn sub(&self, subresource: &'static str) -> Self {
        Self { subresource: Some(subresource), ..self.clone() }
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    async fn send(&self, verb: &str, name: &str, request: http::Request<Vec<u8>>) -> anyhow::Result<Value> {
        let outcome = tokio::time::timeout(HANG_LIMIT, self.client.request(request)).await;
        let sub = self.subresource.map(|s| format!("/{s}")).unwrap_or_default();
        let what = || format!("{verb} {}/{name}{sub}", self.path);
        outcome.with_context(|| format!("no answer to {}", what()))?.with_context(what)
    }

    /// Adds the kind and version that a request body needs.
    fn body(&self, object: &Value) -> anyhow::Result<Vec<u8>> {
        let mut object = object.clone();
        if object.get("kind").is_none() {
            object["apiVersion"] = json!(self.kind.api_version);
            object["kind"] = json!(self.kind.kind);
        }
        Ok(serde_json::to_vec(&object)?)
    }

    pub async fn create(&self, object: &Value) -> anyhow::Result<Value> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let request = Request::new(&self.path).create(&PostParams::default(), self.body(object)?)?;
        self.send("create", name, request).await
    }

    /// Posts to an object's subresource, such as an eviction or a token request.
    pub async fn create_for(&self, name: &str, body: &Value) -> anyhow::Result<Value> {
        let subresource = self.subresource.unwrap_or_default();
        let body = serde_json::to_vec(body)?;
        let request = Request::new(&self.path).create_subresource(subresource, name, &PostParams::default(), body)?;
        self.send("create", name, request).await
    }

    pub async fn get(&self, name: &str) -> anyhow::Result<Value> {
        let request = match self.subresource {
            Some(subresource) => Request::new(&self.path).get_subresource(subresource, name)?,
            None => Request::new(&self.path).get(name, &GetParams::default())?,
        };
        self.send("get", name, request).await
    }

    /// Lists the objects that match a label selector, or all if it is empty.
    pub async fn list(&self, labels: &str) -> anyhow::Result<Value> {
        self.list_by(&ListParams::default().labels(labels)).await
    }

    pub async fn list_by(&self, parameters: &ListParams) -> anyhow::Result<Value> {
        self.send("list", "", Request::new(&self.path).list(parameters)?).await
    }

    /// Returns the items of [`list`](Self::list).
    pub async fn items(&self, labels: &str) -> anyhow::Result<Vec<Value>> {
        let mut list = self.list(labels).await?;
        match list["items"].take() {
            Value::Array(items) => Ok(items),
            _ => anyhow::bail!("a list of {} MUST have items: {list}", self.kind.plural),
        }
    }

    /// Replaces an object. Some kinds require the replaced resourceVersion.
    pub async fn update(&self, object: &Value) -> anyhow::Result<Value> {
        let name = object["metadata"]["name"].as_str().context("the object has a name")?;
        let parameters = PostParams::default();
        let body = self.body(object)?;
        let request = match self.subresource {
            Some(subresource) => Request::new(&self.path).replace_subresource(subresource, name, &parameters, body)?,
            None => Request::new(&self.path).replace(name, &parameters, body)?,
        };
        self.send("update", name, request).await
    }

    /// Reads, changes and replaces an object, and retries after a conflict.
    pub async fn change(&self, name: &str, change: impl Fn(&mut Value)) -> anyhow::Result<Value> {
        eventually(async || {
            let mut object = self.get(name).await?;
            change(&mut object);
            match self.update(&object).await {
                Err(error) if !is_refusal(&error, 409) => Ok(Err(error)),
                outcome => outcome.map(Ok),
            }
        })
        .await?
    }

    /// Applies a merge patch (RFC 7386).
    pub async fn patch(&self, name: &str, patch: &Value) -> anyhow::Result<Value> {
        self.patch_as(name, &Patch::Merge(patch)).await
    }

    /// Applies a JSON patch (RFC 6902).
    pub async fn patch_by(&self, name: &str, operations: Value) -> anyhow::Result<Value> {
        self.patch_as(name, &Patch::Json(serde_json::from_value(operations)?)).await
    }

    pub async fn patch_as(&self, name: &str, patch: &Patch<&Value>) -> anyhow::Result<Value> {
        let parameters = PatchParams::default();
        let request = match self.subresource {
            Some(subresource) => Request::new(&self.path).patch_subresource(subresource, name, &parameters, patch)?,
            None => Request::new(&self.path).patch(name, &parameters, patch)?,
        };
        self.send("patch", name, request).await
    }

    pub async fn delete(&self, name: &str) -> anyhow::Result<Value> {
        self.delete_by(name, &DeleteParams::default()).await
    }

    /// Deletes an object with a propagation policy.
    pub async fn delete_with(&self, name: &str, policy: PropagationPolicy) -> anyhow::Result<Value> {
        self.delete_by(name, &DeleteParams { propagation_policy: Some(policy), ..DeleteParams::default() }).await
    }

    pub async fn delete_by(&self, name: &str, parameters: &DeleteParams) -> anyhow::Result<Value> {
        self.send("delete", name, Request::new(&self.path).delete(name, parameters)?).await
    }

    /// Deletes all objects that match a label selector.
    pub async fn delete_collection(&self, labels: &str) -> anyhow::Result<Value> {
        let parameters = DeleteParams::default().grace_period(0);
        let chosen = ListParams::default().labels(labels);
        let request = Request::new(&self.path).delete_collection(&parameters, &chosen)?;
        self.send("delete the collection of", "", request).await
    }

    /// Watches the objects that match a label selector, starting after a resourceVersion.
    pub async fn watch(&self, labels: &str, version: &str) -> anyhow::Result<Watch> {
        self.watch_by(WatchParams::default().labels(labels), version).await
    }

    /// Watches the objects that match a field selector, from now on.
    pub async fn watch_fields(&self, fields: &str) -> anyhow::Result<Watch> {
        let list = self.list("").await?;
        let version = list["metadata"]["resourceVersion"].as_str().context("a list MUST have a resourceVersion")?;
        self.watch_by(WatchParams::default().fields(fields), version).await
    }

    async fn watch_by(&self, parameters: WatchParams, version: &str) -> anyhow::Result<Watch> {
        let parameters = WatchParams { timeout: Some(280), ..parameters.disable_bookmarks() };
        let request = Request::new(&self.path).watch(&parameters, version)?;
        let events = self.client.request_events(request).await;
        let events = events.with_context(|| format!("watch {} from {version:?}", self.path))?;
        Ok(Watch::new(events.boxed_local()))
    }

    /// Watches the objects that match a label selector, from now on.
    pub async fn watch_from_now(&self, labels: &str) -> anyhow::Result<Watch> {
        let list = self.list(labels).await?;
        let version = list["metadata"]["resourceVersion"].as_str().context("a list MUST have a resourceVersion")?;
        self.watch(labels, version).await
    }

    /// A wait that checks again when an object changes that matches a label selector.
    pub fn wait(&self, labels: &str) -> anyhow::Result<Wait<'static>> {
        self.wait_by(WatchParams::default().labels(labels))
    }

    /// A wait that checks again when this object changes.
    pub fn wait_for_object(&self, name: &str) -> anyhow::Result<Wait<'static>> {
        self.wait_by(WatchParams::default().fields(&format!("metadata.name={name}")))
    }

    fn wait_by(&self, parameters: WatchParams) -> anyhow::Result<Wait<'static>> {
        let url = Request::new(&self.path).watch(&parameters.disable_bookmarks(), "")?.uri().to_string();
        let client = self.client.clone();
        Ok(Wait::on(changes(move || std::future::ready(Ok(client.clone())), url)))
    }

    /// Waits until an object meets a condition.
    pub async fn until(&self, name: &str, what: &str, good: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        self.wait_for_object(name)?
            .until(async || {
                let object = self.get(name).await?;
                must(good(&object), what, &object)?;
                Ok(object)
            })
            .await
    }

    /// Waits until this many objects match a selector, and returns them.
    pub async fn until_count(&self, labels: &str, count: usize) -> anyhow::Result<Vec<Value>> {
        self.wait(labels)?
            .until(async || {
                let items = self.items(labels).await?;
                let names: Vec<&Value> = items.iter().map(|item| &item["metadata"]["name"]).collect();
                let what = format!("{count} {} MUST be found by {labels:?}", self.kind.plural);
                must(items.len() == count, &what, &json!(names))?;
                Ok(items)
            })
            .await
    }

    /// Waits until an object no longer exists.
    pub async fn until_gone(&self, name: &str) -> anyhow::Result<()> {
        self.wait_for_object(name)?
            .until(async || match self.get(name).await {
                Err(error) if is_refusal(&error, 404) => Ok(()),
                Err(error) => Err(error),
                Ok(object) => must(false, "a deleted object MUST NOT be found", &object),
            })
            .await
    }
}

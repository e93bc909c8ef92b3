//! A small API server: lists and watches of what the test puts there, and a record of all writes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use client::Client;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

type Chunks = BoxStream<'static, Result<Frame<Bytes>, Infallible>>;

#[derive(Default)]
struct State {
    /// By the path of their collection for all namespaces, then by `namespace/name`.
    objects: BTreeMap<String, BTreeMap<String, Value>>,
    /// Each event with its collection; its index is the revision before it.
    events: Vec<(String, Value)>,
    writes: Vec<(String, Value)>,
    /// The collection whose readers wait.
    held: String,
}

#[derive(Clone)]
pub struct Api {
    state: Arc<Mutex<State>>,
    revision: Arc<watch::Sender<usize>>,
}

impl Api {
    pub fn new() -> Self {
        Self { state: Arc::default(), revision: Arc::new(watch::Sender::new(0)) }
    }

    /// Creates or replaces an object of the namespace `default`.
    pub fn put(&self, collection: &str, name: &str, mut object: Value) {
        object["metadata"]["name"] = name.into();
        object["metadata"]["namespace"] = "default".into();
        self.apply(collection, object);
    }

    /// Creates or replaces an object. Its status stays if the new one has none.
    pub fn apply(&self, collection: &str, mut object: Value) {
        self.change(collection, &key(&object["metadata"]), |old| {
            let generation = old.map_or(0, |old| old["metadata"]["generation"].as_i64().unwrap());
            object["metadata"]["generation"] = (generation + 1).into();
            // A real server never sends `status: null`, which the gateway cannot read.
            if let (None, Some(old)) = (object.get("status"), old.filter(|old| old.get("status").is_some())) {
                object["status"] = old["status"].clone();
                if let Some(managers) = old["metadata"].get("managedFields") {
                    object["metadata"]["managedFields"] = managers.clone();
                }
            }
            Ok(object)
        })
        .unwrap();
    }

    /// Replaces an object by the result of `function`, unless that is an error.
    fn change(
        &self,
        collection: &str,
        key: &str,
        function: impl FnOnce(Option<&Value>) -> Result<Value, StatusCode>,
    ) -> Result<(), StatusCode> {
        let mut state = self.state.lock();
        let revision = state.events.len() + 1;
        let objects = state.objects.entry(collection.to_owned()).or_default();
        let mut object = function(objects.get(key))?;
        object["metadata"]["resourceVersion"] = revision.to_string().into();
        let kind = if objects.insert(key.to_owned(), object.clone()).is_some() { "MODIFIED" } else { "ADDED" };
        state.events.push((collection.to_owned(), json!({ "type": kind, "object": object })));
        self.revision.send_replace(revision);
        Ok(())
    }

    /// Answers no read of this collection until the next call.
    pub fn hold(&self, collection: &str) {
        self.state.lock().held = collection.to_owned();
        self.revision.send_modify(|_| {});
    }

    pub fn get(&self, collection: &str, key: &str) -> Option<Value> {
        self.state.lock().objects.get(collection)?.get(key).cloned()
    }

    /// Waits until `is_true` returns true, which is asked again after each change.
    pub async fn wait_until(&self, is_true: impl Fn(&Self) -> bool) {
        let check = async || {
            testkit::ensure!(is_true(self), "the condition does not hold");
            Ok(())
        };
        self.wait().until(check).await.unwrap();
    }

    pub fn wait(&self) -> testkit::Wait<'static> {
        testkit::Wait::on_channel(&self.revision.subscribe())
    }

    /// Waits for a write whose method and path are `request`, and returns its body.
    pub async fn written(&self, request: &str) -> Value {
        let check = async || {
            let found = self.state.lock().writes.iter().find(|(known, _)| known == request).cloned();
            let Some((_, body)) = found else { testkit::bail!("not written: {request}") };
            Ok(body)
        };
        self.wait().until(check).await.unwrap()
    }

    pub fn has_written(&self, is_wanted: impl Fn(&Value) -> bool) -> bool {
        self.state.lock().writes.iter().any(|(_, body)| is_wanted(body))
    }

    pub fn client(&self) -> Client {
        let api = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move { Ok::<_, Infallible>(api.answer(request).await) }
        });
        client::in_process(service, "default")
    }

    async fn answer(&self, request: Request<Body>) -> Response<StreamBody<Chunks>> {
        let (head, body) = request.into_parts();
        let path = head.uri.path().to_owned();
        let mut changes = self.revision.subscribe();
        while self.state.lock().held == path {
            changes.changed().await.unwrap();
        }
        let query = head.uri.query().unwrap_or_default();
        let selected = query.split('&').find_map(|part| part.strip_prefix("fieldSelector=metadata.name%3D"));
        let selected = selected.map(|name| format!("/{name}"));
        let mut status = StatusCode::OK;
        let chunks = if head.method != Method::GET {
            let body = body.collect().await.unwrap().to_bytes();
            let body: Value = serde_json::from_slice(&body).unwrap();
            self.state.lock().writes.push((format!("{} {path}", head.method), body.clone()));
            self.revision.send_modify(|_| {});
            if let Some(path) = path.strip_suffix("/status") {
                let manager = query.split('&').find_map(|part| part.strip_prefix("fieldManager="));
                status = self.patch_status(path, manager.unwrap_or_default(), &body).err().unwrap_or(status);
            } else {
                self.apply(&path, body);
            }
            let code = status.as_u16();
            let reason = status.as_str();
            let text = json!({ "kind": "Status", "metadata": {}, "code": code, "reason": reason, "message": reason });
            once(&if status.is_success() { json!({ "metadata": {} }) } else { text })
        } else if query.contains("watch=") {
            self.watch(path, selected, query)
        } else {
            let state = self.state.lock();
            let objects = state.objects.get(&path).into_iter().flatten();
            let items: Vec<_> = objects.filter(|(key, _)| is_selected(&selected, key)).map(|(_, item)| item).collect();
            once(&json!({ "metadata": { "resourceVersion": state.events.len().to_string() }, "items": items }))
        };
        let mut response = Response::new(StreamBody::new(chunks));
        *response.status_mut() = status;
        response
    }

    /// `path` is that of the object.
    fn patch_status(&self, path: &str, manager: &str, patch: &Value) -> Result<(), StatusCode> {
        let (collection, name) = path.rsplit_once('/').unwrap();
        let (collection, key) = match collection.split_once("/namespaces/") {
            Some((group, rest)) => {
                let (namespace, plural) = rest.split_once('/').unwrap();
                (format!("{group}/{plural}"), format!("{namespace}/{name}"))
            }
            None => (collection.to_owned(), format!("/{name}")),
        };
        self.change(&collection, &key, |old| {
            let mut object = old.ok_or(StatusCode::NOT_FOUND)?.clone();
            if patch["metadata"]["resourceVersion"] != object["metadata"]["resourceVersion"] {
                return Err(StatusCode::CONFLICT);
            }
            for (field, value) in patch["status"].as_object().unwrap() {
                object["status"][field] = value.clone();
            }
            object["metadata"]["managedFields"] = json!([{ "manager": manager, "subresource": "status" }]);
            Ok(object)
        })
    }

    /// Sends the collection's events since the revision in `query`, and all later ones.
    fn watch(&self, path: String, selected: Option<String>, query: &str) -> Chunks {
        let since = query.split('&').find_map(|part| part.strip_prefix("resourceVersion=")).unwrap();
        let next: usize = since.parse().unwrap();
        let start = (self.clone(), self.revision.subscribe(), next);
        let events = stream::unfold(start, move |(api, mut revisions, next)| {
            let path = path.clone();
            let selected = selected.clone();
            async move {
                revisions.wait_for(|revision| *revision > next).await.ok()?;
                let (collection, event) = api.state.lock().events[next].clone();
                let is_wanted = collection == path && is_selected(&selected, &key(&event["object"]["metadata"]));
                let line = if is_wanted { format!("{event}\n") } else { String::new() };
                Some((Ok(Frame::data(Bytes::from(line))), (api, revisions, next + 1)))
            }
        });
        events.boxed()
    }
}

fn key(metadata: &Value) -> String {
    format!("{}/{}", metadata["namespace"].as_str().unwrap_or_default(), metadata["name"].as_str().unwrap())
}

fn is_selected(selected: &Option<String>, key: &str) -> bool {
    selected.as_ref().is_none_or(|selected| key.ends_with(selected))
}

fn once(body: &Value) -> Chunks {
    let bytes = Bytes::from(body.to_string());
    stream::iter([Ok(Frame::data(bytes))]).boxed()
}

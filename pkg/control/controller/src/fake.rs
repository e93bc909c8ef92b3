//! A small API server whose kinds come and go. It supports discovery, list, watch, get, delete, and plain writes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use bytes::Bytes;
use client::{Client, Informers, Recorder};
use component_base::Shutdown;
use component_base::clock::{Clock, SystemClock};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use jiff::{SignedDuration, Timestamp};
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::skeleton::ControllerContext;

type Chunks = BoxStream<'static, Result<Frame<Bytes>, Infallible>>;

#[derive(Default)]
struct State {
    /// Group, version, plural, kind, and whether its own server responds.
    kinds: Vec<(String, String, String, String, bool)>,
    /// By the path of their collection, across namespaces.
    objects: BTreeMap<String, BTreeMap<String, Value>>,
    /// Each event with its collection; its index is its revision.
    events: Vec<(String, Value)>,
    /// Resources whose objects cannot be read.
    broken: Vec<String>,
    /// By the path of a request.
    delays: BTreeMap<String, Duration>,
    requests: Vec<String>,
    discoveries: usize,
}

#[derive(Clone)]
pub struct Fake {
    state: Arc<Mutex<State>>,
    revision: Arc<watch::Sender<usize>>,
}

/// A clock that follows the paused time of a test, and can be set.
pub struct PausedClock {
    begun: Instant,
    /// The time of day at `begun`.
    origin: Mutex<Timestamp>,
    jumps: watch::Sender<()>,
}

impl PausedClock {
    pub fn at(time: &str) -> Arc<Self> {
        Arc::new(Self {
            begun: Instant::now(),
            origin: Mutex::new(time.parse().unwrap()),
            jumps: watch::Sender::new(()),
        })
    }

    pub fn timestamp(&self) -> Timestamp {
        *self.origin.lock() + self.begun.elapsed()
    }

    pub fn set(&self, forward: SignedDuration) {
        *self.origin.lock() += forward;
        self.jumps.send_replace(());
    }
}

impl Clock for PausedClock {
    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }

    fn wall(&self) -> Duration {
        self.timestamp().as_duration().unsigned_abs()
    }
}

/// `/apis/g/v1/namespaces/ns/things/a/status` → `/apis/g/v1/things`, `ns/a`.
fn split(path: &str) -> (String, Option<String>) {
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let (prefix, rest) = parts.split_at(if parts[0] == "api" { 2 } else { 3 });
    let (namespace, rest) = match rest {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() && rest != ["finalize"] => (*namespace, rest),
        rest => ("", rest),
    };
    let name = rest.get(1).map(|name| format!("{namespace}/{name}"));
    let all = if name.is_none() && !namespace.is_empty() { Some(format!("{namespace}/")) } else { name };
    (format!("/{}/{}", prefix.join("/"), rest[0]), all)
}

impl Fake {
    /// Starts with the kinds that define other kinds.
    pub fn new() -> Self {
        let fake = Self { state: Arc::default(), revision: Arc::new(watch::Sender::new(0)) };
        fake.serve("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");
        fake.serve("apiregistration.k8s.io", "v1", "apiservices", "APIService");
        fake
    }

    pub fn serve(&self, group: &str, version: &str, plural: &str, kind: &str) {
        let [group, version, plural, kind] = [group, version, plural, kind].map(str::to_owned);
        self.state.lock().kinds.push((group, version, plural, kind, true));
    }

    pub fn unserve(&self, plural: &str) {
        self.state.lock().kinds.retain(|kind| kind.2 != plural);
    }

    /// Sets whether the server behind a group responds.
    pub fn answers(&self, group: &str, answers: bool) {
        self.state.lock().kinds.iter_mut().filter(|kind| kind.0 == group).for_each(|kind| kind.4 = answers);
    }

    /// From now on the resource is listed in discovery, but requests for it fail.
    pub fn breaks(&self, plural: &str) {
        self.state.lock().broken.push(plural.to_owned());
    }

    /// From now on, requests for exactly this path arrive late.
    pub fn delays(&self, path: &str, delay: Duration) {
        self.state.lock().delays.insert(path.to_owned(), delay);
    }

    /// Adds or changes an object; its UID is its name.
    pub fn put(&self, collection: &str, mut object: Value) {
        let key = format!("{}/{}", object.namespace(), object.name());
        let name = object.name().to_owned();
        object["metadata"]["uid"] = name.into();
        let mut state = self.state.lock();
        object["metadata"]["resourceVersion"] = (state.events.len() + 1).to_string().into();
        let old = state.objects.entry(collection.to_owned()).or_default().insert(key, object.clone());
        let kind = if old.is_some() { "MODIFIED" } else { "ADDED" };
        state.events.push((collection.to_owned(), json!({ "type": kind, "object": object })));
        self.revision.send_replace(state.events.len());
    }

    pub fn remove(&self, collection: &str, key: &str) -> Option<Value> {
        let mut state = self.state.lock();
        let mut object = state.objects.get_mut(collection)?.remove(key)?;
        object["metadata"]["resourceVersion"] = (state.events.len() + 1).to_string().into();
        state.events.push((collection.to_owned(), json!({ "type": "DELETED", "object": object })));
        self.revision.send_replace(state.events.len());
        Some(object)
    }

    pub fn get(&self, collection: &str, key: &str) -> Option<Value> {
        self.state.lock().objects.get(collection)?.get(key).cloned()
    }

    /// Adds a definition and its events.
    pub fn define(&self, plural: &str, group: &str) {
        self.put(DEFINITIONS, json!({ "metadata": { "name": format!("{plural}.{group}") } }));
    }

    /// Method and path of each request since the last call.
    pub fn requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().requests)
    }

    /// Number of discovery requests.
    pub fn discoveries(&self) -> usize {
        self.state.lock().discoveries
    }

    /// Waits until `done` returns something; it is called after each change of an object.
    pub async fn until<T>(&self, done: impl Fn(&Self) -> Option<T>) -> T {
        let check = async || {
            let Some(found) = done(self) else { testkit::bail!("the condition does not hold") };
            Ok(found)
        };
        // With paused time, a longer limit would let periodic syncs hide a lost event.
        let wait = testkit::Wait::on_channel(&self.revision.subscribe()).within(Duration::from_secs(60));
        wait.until(check).await.expect("it comes to be")
    }

    pub fn context(&self) -> ControllerContext {
        let client = self.client();
        let shutdown = Shutdown::new();
        ControllerContext {
            informers: Informers::new(client.clone(), shutdown.clone()),
            recorder: Recorder::new(client.clone(), "test", "", &shutdown),
            client,
            clock: Arc::new(SystemClock),
            jumps: watch::Sender::new(()).subscribe(),
            shutdown,
        }
    }

    pub fn context_with(&self, clock: &Arc<PausedClock>) -> ControllerContext {
        ControllerContext { clock: clock.clone(), jumps: clock.jumps.subscribe(), ..self.context() }
    }

    fn client(&self) -> Client {
        let fake = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let fake = fake.clone();
            async move {
                let (parts, body) = request.into_parts();
                let delay = fake.state.lock().delays.get(parts.uri.path()).copied();
                if let Some(delay) = delay {
                    tokio::time::sleep(delay).await;
                }
                let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                let sent = serde_json::from_slice(&body).unwrap_or(Value::Null);
                let query = parts.uri.query().unwrap_or("");
                let (code, chunks) = match query.contains("watch=true") {
                    true => fake.watch(parts.uri.path(), query),
                    false => {
                        let (code, answer) = fake.answer(&parts.method, parts.uri.path(), query, sent);
                        (code, whole(&answer))
                    }
                };
                let response = Response::builder().status(code).body(StreamBody::new(chunks));
                Ok::<_, Infallible>(response.unwrap())
            }
        });
        client::in_process(service, "default")
    }

    fn is_served(&self, collection: &str) -> bool {
        let kinds = &self.state.lock().kinds;
        kinds.iter().any(|(group, version, plural, _, answers)| *answers && *collection == at(group, version, plural))
    }

    fn answer(&self, method: &Method, path: &str, query: &str, sent: Value) -> (u16, Value) {
        if path == "/api" || path == "/apis" {
            self.state.lock().discoveries += 1;
            return (200, self.discovery(path == "/api"));
        }
        self.state.lock().requests.push(format!("{method} {path}"));
        let (collection, key) = split(path);
        if !self.is_served(&collection) {
            return refusal(404, "NotFound");
        }
        if self.state.lock().broken.iter().any(|plural| collection.ends_with(&format!("/{plural}"))) {
            return refusal(503, "ServiceUnavailable");
        }
        let in_namespace = key.clone().filter(|key| key.ends_with('/'));
        match (method, key.filter(|key| !key.ends_with('/'))) {
            (&Method::GET, None) => {
                let state = self.state.lock();
                let all = state.objects.get(&collection).into_iter().flatten();
                let items = all.filter(|(key, _)| in_namespace.as_ref().is_none_or(|prefix| key.starts_with(prefix)));
                let name = query.split('&').find_map(|pair| pair.strip_prefix("fieldSelector=metadata.name%3D"));
                let items = items.filter(|(_, object)| name.is_none_or(|name| object.name() == name));
                let items: Vec<_> = items.map(|(_, object)| object.clone()).collect();
                let revision = state.events.len().to_string();
                (200, json!({ "metadata": { "resourceVersion": revision }, "items": items }))
            }
            (&Method::GET, Some(key)) => {
                self.get(&collection, &key).map_or_else(|| refusal(404, "NotFound"), |object| (200, object))
            }
            (&Method::DELETE, Some(key)) => {
                let gone = self.remove(&collection, &key);
                gone.map_or_else(|| refusal(404, "NotFound"), |object| (200, object))
            }
            (&Method::PUT, Some(_)) => {
                self.put(&collection, sent.clone());
                (200, sent)
            }
            (&Method::POST, None) => {
                let key = format!("{}/{}", sent.namespace(), sent.name());
                self.put(&collection, sent);
                (201, self.get(&collection, &key).unwrap())
            }
            (&Method::PATCH, Some(key)) => self.patch(&collection, &key, &sent),
            _ => refusal(405, "MethodNotAllowed"),
        }
    }

    /// Each kind of patch counts as a merge patch.
    fn patch(&self, collection: &str, key: &str, patch: &Value) -> (u16, Value) {
        let Some(old) = self.get(collection, key) else { return refusal(404, "NotFound") };
        let mut new = old.clone();
        apimachinery::patch::merge_patch(&mut new, patch).unwrap();
        if new.resource_version() != old.resource_version() {
            return refusal(409, "Conflict");
        }
        if new != old {
            self.put(collection, new.clone());
        }
        (200, new)
    }

    fn discovery(&self, is_core: bool) -> Value {
        let mut groups: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for (group, version, plural, kind, answers) in &self.state.lock().kinds {
            if group.is_empty() != is_core {
                continue;
            }
            let resource = json!({ "resource": plural, "responseKind": { "kind": kind }, "scope": "Namespaced",
                "verbs": ["delete", "get", "list", "watch"] });
            let resources = if *answers { vec![resource] } else { Vec::new() };
            let freshness = if *answers { "Current" } else { "Stale" };
            let version = json!({ "version": version, "freshness": freshness, "resources": resources });
            groups.entry(group.clone()).or_default().push(version);
        }
        let item =
            |(name, versions): (String, Vec<Value>)| json!({ "metadata": { "name": name }, "versions": versions });
        json!({ "kind": "APIGroupDiscoveryList", "items": groups.into_iter().map(item).collect::<Vec<_>>() })
    }

    fn watch(&self, path: &str, query: &str) -> (u16, Chunks) {
        self.state.lock().requests.push(format!("WATCH {path}"));
        let (collection, _) = split(path);
        if !self.is_served(&collection) {
            let (code, answer) = refusal(404, "NotFound");
            return (code, whole(&answer));
        }
        let from =
            query.split('&').find_map(|pair| pair.strip_prefix("resourceVersion=")).and_then(|at| at.parse().ok());
        let seen = (self.clone(), self.revision.subscribe(), from.unwrap_or(0), collection);
        let chunks = stream::unfold(seen, |(fake, mut revision, next, collection)| async move {
            // When a kind disappears, its watches end.
            while fake.is_served(&collection) {
                let event = fake.state.lock().events.get(next).cloned();
                let Some((of, event)) = event else {
                    revision.changed().await.ok()?;
                    continue;
                };
                let line = if of == collection { format!("{event}\n") } else { String::new() };
                return Some((Ok(Frame::data(Bytes::from(line))), (fake, revision, next + 1, collection)));
            }
            None
        });
        (200, chunks.boxed())
    }
}

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

fn at(group: &str, version: &str, plural: &str) -> String {
    if group.is_empty() { format!("/api/{version}/{plural}") } else { format!("/apis/{group}/{version}/{plural}") }
}

fn whole(answer: &Value) -> Chunks {
    let text = Bytes::from(answer.to_string());
    stream::once(async { Ok(Frame::data(text)) }).boxed()
}

fn refusal(code: u16, reason: &str) -> (u16, Value) {
    (code, json!({ "kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason }))
}

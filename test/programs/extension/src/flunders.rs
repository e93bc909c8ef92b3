//! Flunders: objects of a group that the main API server does not know, kept in memory. The annotation
//! `wardle.example.com/user` names the last writer.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::documents::{API_VERSION, GROUP};
use crate::refusal;
use crate::serve::{Answer, json as answer_json};

/// Namespace and name.
type Key = (String, String);

#[derive(Default)]
struct State {
    objects: BTreeMap<Key, Value>,
    /// All events; the index of an event is its revision.
    events: Vec<Value>,
}

pub struct Flunders {
    state: std::sync::Arc<Mutex<State>>,
    revision: watch::Sender<usize>,
}

impl Default for Flunders {
    fn default() -> Self {
        Self { state: std::sync::Arc::default(), revision: watch::Sender::new(0) }
    }
}

fn refuse(code: StatusCode, reason: &str, message: &str) -> Answer {
    answer_json(code, &refusal(code.as_u16(), reason, message))
}

fn not_found(name: &str) -> Answer {
    refuse(StatusCode::NOT_FOUND, "NotFound", &format!("flunders.{GROUP} {name:?} not found"))
}

impl Flunders {
    pub fn answer(&self, steps: &[&str], request: &Request<Vec<u8>>, user: &str) -> Answer {
        let (namespace, name) = match steps {
            ["apis", GROUP, "v1", "flunders"] => ("", None),
            ["apis", GROUP, "v1", "namespaces", namespace, "flunders"] => (*namespace, None),
            ["apis", GROUP, "v1", "namespaces", namespace, "flunders", name] => (*namespace, Some(*name)),
            _ => return refuse(StatusCode::NOT_FOUND, "NotFound", "the server could not find the requested resource"),
        };
        let query = request.uri().query().unwrap_or("");
        let body = || serde_json::from_slice::<Value>(request.body());
        match (request.method(), name) {
            (&Method::GET, None) if query.split('&').any(|p| p == "watch=true" || p == "watch=1") => {
                self.watch(namespace, query)
            }
            (&Method::GET, None) => self.list(namespace),
            (&Method::GET, Some(name)) => {
                let state = self.state.lock();
                let found = state.objects.get(&(namespace.to_owned(), name.to_owned()));
                found.map_or_else(|| not_found(name), |object| answer_json(StatusCode::OK, object))
            }
            (&Method::POST, None) => match body() {
                Ok(object) => self.create(namespace, object, user),
                Err(error) => refuse(StatusCode::BAD_REQUEST, "BadRequest", &error.to_string()),
            },
            (&Method::PUT, Some(name)) => match body() {
                Ok(object) => self.update(namespace, name, object, user),
                Err(error) => refuse(StatusCode::BAD_REQUEST, "BadRequest", &error.to_string()),
            },
            (&Method::DELETE, Some(name)) => {
                let gone = self.delete(|key| key.0 == namespace && key.1 == name);
                gone.first().map_or_else(|| not_found(name), |object| answer_json(StatusCode::OK, object))
            }
            (&Method::DELETE, None) => {
                let gone = self.delete(|key| namespace.is_empty() || key.0 == namespace);
                answer_json(StatusCode::OK, &self.as_list(gone))
            }
            _ => refuse(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", "Flunders cannot do that"),
        }
    }

    fn as_list(&self, items: Vec<Value>) -> Value {
        let revision = self.revision.borrow().to_string();
        json!({ "kind": "FlunderList", "apiVersion": API_VERSION, "metadata": { "resourceVersion": revision }, "items": items })
    }

    fn list(&self, namespace: &str) -> Answer {
        let state = self.state.lock();
        let chosen = state.objects.iter().filter(|(key, _)| namespace.is_empty() || key.0 == namespace);
        let items = chosen.map(|(_, object)| object.clone()).collect();
        answer_json(StatusCode::OK, &self.as_list(items))
    }

    fn create(&self, namespace: &str, mut object: Value, user: &str) -> Answer {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        if name.is_empty() || namespace.is_empty() {
            return refuse(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", "a Flunder needs a name and a namespace");
        }
        if self.state.lock().objects.contains_key(&(namespace.to_owned(), name.clone())) {
            let message = format!("flunders.{GROUP} {name:?} already exists");
            return refuse(StatusCode::CONFLICT, "AlreadyExists", &message);
        }
        object["metadata"]["namespace"] = namespace.into();
        object["metadata"]["uid"] = uuid::Uuid::new_v4().to_string().into();
        object["metadata"]["creationTimestamp"] =
            jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into();
        answer_json(StatusCode::CREATED, &self.store("ADDED", object, user))
    }

    fn update(&self, namespace: &str, name: &str, mut object: Value, user: &str) -> Answer {
        let Some(old) = self.state.lock().objects.get(&(namespace.to_owned(), name.to_owned())).cloned() else {
            return not_found(name);
        };
        let sent = &object["metadata"]["resourceVersion"];
        if !sent.is_null() && *sent != old["metadata"]["resourceVersion"] {
            return refuse(StatusCode::CONFLICT, "Conflict", "the object has been modified");
        }
        for field in ["namespace", "name", "uid", "creationTimestamp"] {
            object["metadata"][field] = old["metadata"][field].clone();
        }
        answer_json(StatusCode::OK, &self.store("MODIFIED", object, user))
    }

    fn store(&self, event: &str, mut object: Value, user: &str) -> Value {
        object["kind"] = "Flunder".into();
        object["apiVersion"] = API_VERSION.into();
        object["metadata"]["annotations"]["wardle.example.com/user"] = user.into();
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
        let key = (text("namespace"), text("name"));
        let mut state = self.state.lock();
        let object = self.tell(&mut state, event, object);
        state.objects.insert(key, object.clone());
        object
    }

    fn delete(&self, is_chosen: impl Fn(&Key) -> bool) -> Vec<Value> {
        let mut state = self.state.lock();
        let keys: Vec<Key> = state.objects.keys().filter(|key| is_chosen(key)).cloned().collect();
        let gone: Vec<Value> = keys.iter().filter_map(|key| state.objects.remove(key)).collect();
        gone.into_iter().map(|object| self.tell(&mut state, "DELETED", object)).collect()
    }

    /// Sets the object's resourceVersion to the event's revision.
    fn tell(&self, state: &mut State, event: &str, mut object: Value) -> Value {
        object["metadata"]["resourceVersion"] = (state.events.len() + 1).to_string().into();
        state.events.push(json!({ "type": event, "object": object }));
        self.revision.send_replace(state.events.len());
        object
    }

    fn watch(&self, namespace: &str, query: &str) -> Answer {
        let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let from = parameter("resourceVersion").and_then(|at| at.parse().ok());
        let begin = (self.state.clone(), self.revision.subscribe(), from.unwrap_or(0), namespace.to_owned());
        let events = stream::unfold(begin, |(state, mut revision, next, namespace)| async move {
            loop {
                let event = state.lock().events.get(next).cloned();
                let Some(event) = event else {
                    revision.changed().await.ok()?;
                    continue;
                };
                let is_here = namespace.is_empty() || event["object"]["metadata"]["namespace"] == *namespace;
                let line = if is_here { format!("{event}\n") } else { String::new() };
                return Some((
                    Ok::<_, Infallible>(Frame::data(Bytes::from(line))),
                    (state, revision, next + 1, namespace),
                ));
            }
        });
        let limit = parameter("timeoutSeconds").and_then(|seconds| seconds.parse().ok()).unwrap_or(600);
        let over = tokio::time::sleep(std::time::Duration::from_secs(limit));
        let mut answer = Response::new(StreamBody::new(events.take_until(Box::pin(over))).boxed_unsync());
        answer.headers_mut().insert("content-type", http::HeaderValue::from_static("application/json"));
        answer
    }
}

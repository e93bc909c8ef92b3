//! Watchers that survive broken connections: they resume at another server after the last event they saw.

use std::time::Duration;

use anyhow::Context as _;
use bytes::{Bytes, BytesMut};
use e2e::http::Target;
use histories::client::{object, revision_of, value_of};
use histories::watch::{Change, Event, Watcher};
use http_body_util::BodyExt as _;
use hyper::Method;
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::caller::Caller;
use crate::group::Group;

/// The name of the object that is written last.
pub const LAST: &str = "last";
/// Maximum silence on a connection. After that, the watcher tries another server, because this one may be cut off.
const SILENCE: Duration = Duration::from_secs(3);
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// Time limit for the last object to reach a watcher.
const LAST_LIMIT: Duration = Duration::from_secs(30);

/// Creates a namespace. Returns the path of its Secrets, and the revision before the first of them.
pub async fn create_namespace(caller: &mut Caller) -> anyhow::Result<(String, u64)> {
    let body = r#"{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"chaos"}}"#;
    caller.ask(Method::POST, "/api/v1/namespaces", body).await.context("a namespace")?;
    let path = "/api/v1/namespaces/chaos/secrets";
    let list = caller.ask(Method::GET, path, "").await.context("an empty list")?;
    Ok((path.to_owned(), revision_of(&list).context("a list has a revision")?))
}

/// One watcher begins at each server.
pub struct Watchers {
    path: String,
    tasks: Vec<JoinHandle<Told>>,
}

/// What one watcher has received.
struct Told {
    watcher: Watcher,
    /// Unexpected lines, and responses that the revision is too old.
    odd: Vec<String>,
}

impl Watchers {
    pub fn start(group: &Group, path: &str, from: u64) -> Self {
        let follow = |server| tokio::spawn(follow(group.targets(), server, path.to_owned(), from));
        Self { path: path.to_owned(), tasks: (0..group.servers.len()).map(follow).collect() }
    }

    /// Writes the last object. Returns what the watchers have seen up to it, and a line for each odd answer.
    pub async fn finish(self, caller: &mut Caller) -> anyhow::Result<(Vec<Watcher>, Vec<String>)> {
        caller.ask(Method::POST, &self.path, &object(LAST, 1, None).to_string()).await.context("the last object")?;
        let (mut watchers, mut odd) = (Vec::new(), Vec::new());
        for (number, task) in self.tasks.into_iter().enumerate() {
            let late = || format!("watcher {number} never came to the end");
            let told = timeout(LAST_LIMIT, task).await.with_context(late)??;
            odd.extend(told.odd.iter().map(|line| format!("watcher {number} was told {line}")));
            watchers.push(told.watcher);
        }
        Ok((watchers, odd))
    }
}

/// Watches all events after `from` until the last object appears.
async fn follow(targets: Vec<Target>, server: usize, path: String, from: u64) -> Told {
    let watcher = Watcher { name: format!("watcher {server}"), from, until: from, events: Vec::new() };
    let mut told = Told { watcher, odd: Vec::new() };
    for target in targets.iter().cycle().skip(server) {
        told.read(target, &path).await;
        if told.is_whole() {
            break;
        }
        sleep(Duration::from_millis(20)).await;
    }
    told
}

impl Told {
    fn is_whole(&self) -> bool {
        self.watcher.events.last().is_some_and(|event| event.object == LAST)
    }

    /// Reads from one server until the connection breaks or falls silent.
    async fn read(&mut self, target: &Target, path: &str) {
        let path = format!("{path}?watch=true&resourceVersion={}", self.watcher.until);
        let open = async {
            let mut connection = target.connect().await?;
            let answer = connection.send(Method::GET, &path, Bytes::new()).await?;
            anyhow::Ok((connection, answer))
        };
        let Ok(Ok((_connection, mut answer))) = timeout(CONNECT_LIMIT + SILENCE, open).await else { return };
        if answer.status().as_u16() == 410 {
            self.odd.push("to list again".to_owned());
        }
        if !answer.status().is_success() {
            return;
        }

        let mut rest = BytesMut::new();
        while let Ok(Some(Ok(frame))) = timeout(SILENCE, answer.body_mut().frame()).await {
            rest.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                if !self.note(&rest.split_to(end + 1)) || self.is_whole() {
                    return;
                }
            }
        }
    }

    /// Records a line. Returns false if it ends the watch.
    fn note(&mut self, line: &[u8]) -> bool {
        let event: Value = serde_json::from_slice(line).unwrap_or_default();
        let (kind, object) = (event["type"].as_str().unwrap_or_default(), &event["object"]);
        let (Some(change), Some(revision), Some(value)) = (Change::named(kind), revision_of(object), value_of(object))
        else {
            // Other errors say that the server is stopping or has no quorum.
            if kind != "ERROR" || object["code"] == 410 {
                self.odd.push(String::from_utf8_lossy(line).into_owned());
            }
            return false;
        };

        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        self.watcher.events.push(Event { change, object: name.to_owned(), revision, value });
        self.watcher.until = revision;
        true
    }
}

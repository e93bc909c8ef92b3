//! Watchers that survive broken connections: they resume at another server after the last event they saw.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use e2e::http::Target;
use histories::watch::{Change, Event, Watcher};
use http_body_util::BodyExt as _;
use hyper::Method;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::caller::{revision, value};

/// The name of the object that is written last.
pub const LAST: &str = "last";
/// Maximum silence on a connection. After that, the watcher tries another server, because this one may be cut off.
const SILENCE: Duration = Duration::from_secs(3);
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// Settings of a watcher.
#[derive(Clone)]
pub struct Habits {
    pub name: String,
    /// Index of the first server to use.
    pub server: usize,
    /// Switches to another server after this time.
    pub restless: bool,
    pub seed: u64,
}

/// The events that a watcher received, and statistics.
#[derive(Default)]
pub struct Told {
    pub watcher: Watcher,
    /// Number of times it resumed.
    pub resumed: usize,
    /// Number of responses that the revision is too old.
    pub expired: usize,
    /// Whether it saw the last object.
    pub whole: bool,
    /// Unexpected lines.
    pub odd: Vec<String>,
}

/// Watches all events after `from` until the last object appears or `give_up` is set.
pub async fn follow(targets: Vec<Target>, path: String, from: u64, habits: Habits, give_up: Arc<AtomicBool>) -> Told {
    let mut random = StdRng::seed_from_u64(habits.seed);
    let watcher = Watcher { name: habits.name.clone(), from, until: from, events: Vec::new() };
    let mut told = Told { watcher, ..Told::default() };
    let mut server = habits.server % targets.len();
    while !told.whole && !give_up.load(Ordering::Relaxed) {
        let patience = habits.restless.then(|| Duration::from_millis(random.random_range(500..3_000)));
        read(&targets[server], &path, patience, &mut told, &give_up).await;
        told.resumed += 1;
        server = (server + random.random_range(1..targets.len().max(2))) % targets.len();
        sleep(Duration::from_millis(20)).await;
    }
    told
}

/// Reads from one server until the connection breaks or falls silent, or until it is time to switch.
async fn read(target: &Target, path: &str, patience: Option<Duration>, told: &mut Told, give_up: &AtomicBool) {
    let path = format!("{path}?watch=true&resourceVersion={}", told.watcher.until);
    let open = async {
        let mut connection = target.connect().await?;
        let answer = connection.send(Method::GET, &path, Bytes::new()).await?;
        anyhow::Ok((connection, answer))
    };
    let Ok(Ok((_connection, mut answer))) = timeout(CONNECT_LIMIT + SILENCE, open).await else { return };
    if answer.status().as_u16() == 410 {
        told.expired += 1;
    }
    if !answer.status().is_success() {
        return;
    }
    let leave = Instant::now() + patience.unwrap_or(Duration::from_secs(3600));
    let mut rest = BytesMut::new();
    while !give_up.load(Ordering::Relaxed) {
        let next = timeout_at(leave.min(Instant::now() + SILENCE), answer.body_mut().frame()).await;
        let Ok(Some(Ok(frame))) = next else { return };
        rest.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line = rest.split_to(end + 1);
            if !note(&line, told) || told.whole {
                return;
            }
        }
    }
}

/// Records a line. Returns false if it ends the watch.
fn note(line: &[u8], told: &mut Told) -> bool {
    let event: Value = serde_json::from_slice(line).unwrap_or_default();
    let change = match event["type"].as_str() {
        Some("ADDED") => Change::Added,
        Some("MODIFIED") => Change::Modified,
        Some("DELETED") => Change::Deleted,
        Some("ERROR") if event["object"]["code"] == 410 => {
            told.expired += 1;
            return false;
        }
        // The server is stopping or has no quorum.
        Some("ERROR") => return false,
        _ => {
            told.odd.push(String::from_utf8_lossy(line).into_owned());
            return false;
        }
    };
    let object = &event["object"];
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let (Some(revision), Some(value)) = (revision(object), value(object)) else {
        told.odd.push(String::from_utf8_lossy(line).into_owned());
        return false;
    };
    told.watcher.events.push(Event { change, object: name.to_owned(), revision, value });
    told.watcher.until = revision;
    told.whole = name == LAST;
    true
}

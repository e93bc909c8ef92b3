//! The API servers that a client can use, in the order in which it tries them.
//!
//! The client uses one server until it fails, and does not check others meanwhile. The list of servers is kept in a
//! file, and the address that the user configured is never dropped, so that a machine finds its cluster again after any
//! absence. A server that stops leaves the list, so the client also remembers the last ones that left: after all servers
//! were stopped in turn, any of them may return first, or be restored alone.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::Shutdown;
use component_base::durable;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::repeats::should_log;

/// More servers than any cluster has. A longer list is invalid.
const SERVERS_MAX: usize = 64;
/// How many servers that have left the list are still tried.
const FORMER_MAX: usize = 4;
/// After this many refusals in a row (503, 504), the client switches to another server.
const COMPLAINTS_MAX: u32 = 3;

/// The servers of one cluster. Clones share them.
#[derive(Clone)]
pub struct ServerList(Arc<SharedServerList>);

struct SharedServerList {
    /// Where the list is kept. Tests and short-lived commands have no file.
    file: Option<PathBuf>,
    state: Mutex<ServerListState>,
    rejections: watch::Sender<()>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct ServerListState {
    /// The address that the user configured.
    seed: String,
    learned: Vec<String>,
    /// Servers that have left the list, the latest first.
    former: Vec<String>,
    failed: Vec<(String, Instant)>,
    current: Option<String>,
    complaints: u32,
    /// Triggered to close the connections to the current server.
    guard: Shutdown,
}

impl ServerListState {
    fn all(&self) -> Vec<String> {
        let mut all = self.learned.clone();
        if !all.contains(&self.seed) {
            all.push(self.seed.clone());
        }
        all
    }

    /// The current server first, then those that have not failed, then the others by the time of their failure. Former
    /// servers are the last resort.
    fn order(&self) -> Vec<String> {
        let mut all = self.all();
        let failed_at = |server: &String| self.failed.iter().find(|(name, _)| name == server).map(|(_, at)| *at);
        all.sort_by_key(failed_at);
        all.extend(self.former.iter().cloned());
        all.sort_by_key(|server| self.current.as_ref() != Some(server));
        all
    }

    fn fail(&mut self, server: &str) {
        self.failed.retain(|(name, _)| name != server);
        self.failed.push((server.to_owned(), Instant::now()));
        if self.failed.len() > SERVERS_MAX {
            self.failed.remove(0);
        }
    }

    /// Closes all connections to the current server.
    fn leave(&mut self) {
        self.current = None;
        self.complaints = 0;
        std::mem::take(&mut self.guard).trigger();
    }
}

impl ServerList {
    /// `seed` is `host:port`. Servers from an earlier list in `file` are also tried.
    pub fn new(seed: &str, file: Option<PathBuf>) -> Self {
        let text = file.as_ref().and_then(|file| std::fs::read(file).ok()).unwrap_or_default();
        // If the file is unreadable, the list is learned again.
        let learned: Vec<String> = serde_json::from_slice(&text).unwrap_or_default();
        let learned = learned.into_iter().take(SERVERS_MAX).collect();
        let state = ServerListState { seed: seed.to_owned(), learned, ..ServerListState::default() };
        Self(Arc::new(SharedServerList {
            file,
            state: Mutex::new(state),
            rejections: watch::Sender::new(()),
            changes: watch::Sender::new(()),
        }))
    }

    /// All servers, as `host:port`.
    pub fn all(&self) -> Vec<String> {
        self.0.state.lock().all()
    }

    /// The servers that the cluster has listed.
    pub fn advertised(&self) -> Vec<String> {
        self.0.state.lock().learned.clone()
    }

    /// Changes with the list, and whenever the client chooses a server anew.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// The server in use.
    pub fn current(&self) -> Option<String> {
        self.0.state.lock().current.clone()
    }

    /// Replaces the list by the cluster's current one. An empty list is ignored. If the current server is no longer
    /// listed, the client switches to another.
    pub fn learn(&self, mut servers: Vec<String>) {
        servers.sort();
        servers.dedup();
        servers.truncate(SERVERS_MAX);
        let mut state = self.0.state.lock();
        if servers.is_empty() || state.learned == servers {
            return;
        }
        tracing::info!(?servers, "the servers of the cluster");
        let mut former = [std::mem::replace(&mut state.learned, servers), std::mem::take(&mut state.former)].concat();
        former.retain(|server| !state.all().contains(server));
        former.truncate(FORMER_MAX);
        state.former = former;
        let gone = state.current.as_ref().is_some_and(|current| !state.all().contains(current));
        if gone {
            state.leave();
        }
        let known = [&state.learned[..], &state.former].concat();
        drop(state);
        self.keep(&known);
        self.0.changes.send_replace(());
    }

    /// Closes the current connections, because their credentials are outdated.
    pub fn reconnect(&self) {
        self.0.state.lock().leave();
    }

    /// Changes when a server answers 401, or a connection fails before its first request. Certificates may be the cause.
    pub fn rejections(&self) -> watch::Receiver<()> {
        self.0.rejections.subscribe()
    }

    /// No connection came about. If the server has a certificate of an unknown authority, the next attempt goes to
    /// another one.
    pub(crate) fn not_connected(&self, is_untrusted: bool) {
        if is_untrusted && let Some(server) = self.current() {
            self.failed(&server, &"its certificate is from an unknown authority");
        }
        self.0.rejections.send_replace(());
    }

    fn keep(&self, servers: &[String]) {
        let Some(file) = &self.0.file else { return };
        let text = serde_json::to_vec(servers).unwrap_or_default();
        if let Err(error) = durable::write_private(file, &text) {
            tracing::warn!(%error, "cannot save the list of servers; it is learned again after a restart");
        }
    }

    /// All servers, the most promising first.
    pub fn order(&self) -> Vec<String> {
        self.0.state.lock().order()
    }

    pub(crate) fn failed(&self, server: &str, cause: &dyn Display) {
        let cause = cause.to_string();
        if should_log((server, &cause)) {
            tracing::warn!(server, cause, "the connection to an API server failed");
        }
        let mut state = self.0.state.lock();
        state.fail(server);
        if state.current.as_deref() == Some(server) {
            state.leave();
        }
    }

    /// Makes `server` the current one. Returns the signal that closes its connections.
    pub(crate) fn chosen(&self, server: &str) -> Shutdown {
        let mut state = self.0.state.lock();
        state.failed.retain(|(name, _)| name != server);
        if state.current.as_deref() != Some(server) {
            tracing::debug!(server, "using this server");
            state.leave();
            state.current = Some(server.to_owned());
            self.0.changes.send_replace(());
        }
        state.guard.clone()
    }

    /// Evaluates a response. A server without a quorum refuses all requests; after several refusals the client tries
    /// another.
    pub(crate) fn answered(&self, status: http::StatusCode) {
        if status == http::StatusCode::UNAUTHORIZED {
            self.0.rejections.send_replace(());
        }
        let refused = matches!(status.as_u16(), 503 | 504);
        let mut state = self.0.state.lock();
        state.complaints = if refused { state.complaints + 1 } else { 0 };
        if state.complaints >= COMPLAINTS_MAX
            && state.all().len() > 1
            && let Some(server) = state.current.clone()
        {
            if should_log((&server, status)) {
                tracing::warn!(server, %status, "the server refuses requests; trying another");
            }
            state.fail(&server);
            state.leave();
        }
    }
}

/// How long one server may take before the next one is tried in parallel.
pub(crate) const HEAD_START: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn the_configured_server_is_never_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("servers.json");
        let servers = ServerList::new("seed:1", Some(file.clone()));
        assert_eq!(servers.order(), ["seed:1"]);
        servers.learn(names(&["b:1", "a:1"]));
        assert_eq!(servers.order(), ["a:1", "b:1", "seed:1"]);
        servers.learn(Vec::new());
        assert_eq!(ServerList::new("seed:2", Some(file.clone())).order(), ["a:1", "b:1", "seed:2"]);
        std::fs::write(&file, "junk").unwrap();
        assert_eq!(ServerList::new("seed:2", Some(file)).order(), ["seed:2"]);
    }

    #[test]
    fn the_current_server_comes_first_and_failed_ones_last() {
        let servers = ServerList::new("c:1", None);
        servers.learn(names(&["a:1", "b:1"]));
        let guard = servers.chosen("b:1");
        assert_eq!(servers.order(), ["b:1", "a:1", "c:1"]);
        servers.failed("b:1", &"refused");
        assert!(guard.is_triggered(), "its connections end");
        servers.failed("a:1", &"refused");
        assert_eq!(servers.order(), ["c:1", "b:1", "a:1"]);
        servers.chosen("a:1");
        assert_eq!(servers.order(), ["a:1", "c:1", "b:1"]);
    }

    #[test]
    fn servers_that_were_stopped_in_turn_are_tried_last() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("servers.json");
        let servers = ServerList::new("a:1", Some(file.clone()));
        for running in [&["a:1", "b:1", "c:1"][..], &["b:1", "c:1"], &["c:1"]] {
            servers.learn(names(running));
        }
        servers.failed("c:1", &"refused");
        assert_eq!(servers.order(), ["a:1", "c:1", "b:1"]);
        assert_eq!(ServerList::new("a:1", Some(file)).order(), ["c:1", "b:1", "a:1"]);
        (0..9).for_each(|number| servers.learn(vec![format!("new:{number}")]));
        assert_eq!(servers.order(), ["new:8", "a:1", "new:7", "new:6", "new:5", "new:4"]);
    }

    #[test]
    fn the_client_leaves_a_server_that_left_the_cluster() {
        let servers = ServerList::new("seed:1", None);
        servers.learn(names(&["a:1", "b:1"]));
        let guard = servers.chosen("a:1");
        servers.learn(names(&["a:1", "b:1", "c:1"]));
        assert!(!guard.is_triggered());
        servers.learn(names(&["b:1", "c:1"]));
        assert!(guard.is_triggered());
    }

    #[test]
    fn the_client_leaves_a_server_that_only_refuses() {
        let servers = ServerList::new("a:1", None);
        let guard = servers.chosen("a:1");
        let refuse = |times: u32| (0..times).for_each(|_| servers.answered(StatusCode::SERVICE_UNAVAILABLE));
        refuse(9);
        assert!(!guard.is_triggered(), "there is no other");
        servers.learn(names(&["a:1", "b:1"]));
        servers.answered(StatusCode::OK);
        refuse(2);
        servers.answered(StatusCode::OK);
        refuse(2);
        assert!(!guard.is_triggered());
        refuse(1);
        assert!(guard.is_triggered());
        assert_eq!(servers.order(), ["b:1", "a:1"]);
    }
}

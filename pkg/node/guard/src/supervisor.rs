//! The kubelet's side: starts a guard when one is needed, talks to it, and replaces it when it falls silent.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use component_base::task;
use failover::permit::protocol::FEED_EVERY;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, watch};

use crate::files::Directory;
use crate::messages::{CoveredPodStatus, GuardVerdict, Reply, Request};

/// Short enough that a successor finds the timers running.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const FIRST_ANSWER_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
#[error("the guard does not answer: {0}")]
pub struct GuardUnavailable(#[from] io::Error);

pub struct Supervisor {
    directory: Directory,
    guard: Mutex<Option<GuardConnection>>,
    pods: watch::Sender<BTreeMap<String, CoveredPodStatus>>,
}

/// When it is dropped, the guard goes on while it has pods.
struct GuardConnection {
    socket: BufReader<UnixStream>,
    limit: Duration,
    _child: Child,
}

impl GuardConnection {
    fn start(directory: &Directory) -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        // The file of this program may have been replaced by another version.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("coracle").arg("guard").arg(&directory.0).env_remove("NOTIFY_SOCKET");
        let child = command.stdin(OwnedFd::from(theirs)).process_group(0).spawn()?;
        Ok(Self { socket: BufReader::new(UnixStream::from_std(ours)?), limit: FIRST_ANSWER_LIMIT, _child: child })
    }

    async fn ask(&mut self, request: &Request) -> io::Result<Reply> {
        self.socket.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await?;
        let mut line = String::new();
        let limit = std::mem::replace(&mut self.limit, ANSWER_LIMIT);
        match tokio::time::timeout(limit, self.socket.read_line(&mut line)).await?? {
            0 => Err(io::Error::other("it has ended")),
            _ => Ok(serde_json::from_str(&line)?),
        }
    }
}

impl Supervisor {
    pub fn new(directory: Directory) -> Arc<Self> {
        Arc::new(Self { directory, guard: Mutex::default(), pods: watch::Sender::default() })
    }

    /// The covered pods by UID, as of the last answer.
    pub fn pods(&self) -> watch::Receiver<BTreeMap<String, CoveredPodStatus>> {
        self.pods.subscribe()
    }

    pub fn status(&self, uid: &str) -> Option<CoveredPodStatus> {
        self.pods.borrow().get(uid).cloned()
    }

    /// Ends a guard that only waits for its first permit.
    pub async fn dismiss(&self) {
        let mut guard = self.guard.lock().await;
        if self.pods.borrow().is_empty() {
            *guard = None;
        }
    }

    /// Safe to cancel.
    pub async fn ask(self: &Arc<Self>, request: Request) -> Result<GuardVerdict, GuardUnavailable> {
        let this = self.clone();
        let exchange = task::spawn_returning(async move {
            let mut guard = this.guard.lock().await;
            let reply = this.exchange(&mut guard, &request).await?;
            if reply.pods.is_empty() && reply.answer != GuardVerdict::NoPermit {
                *guard = None;
            }
            this.pods.send_if_modified(|pods| std::mem::replace(pods, reply.pods) != *pods);
            Ok(reply.answer)
        });
        exchange.await.map_err(io::Error::other)?
    }

    async fn exchange(&self, guard: &mut Option<GuardConnection>, request: &Request) -> io::Result<Reply> {
        if let Some(running) = guard {
            match running.ask(request).await {
                Ok(reply) => return Ok(reply),
                Err(error) => tracing::warn!(%error, "replacing the guard"),
            }
        }
        *guard = None;
        let mut started = GuardConnection::start(&self.directory)?;
        let reply = started.ask(request).await?;
        *guard = Some(started);
        Ok(reply)
    }

    /// Replaces the guard of an earlier Coracle, if there is one. Call this first.
    pub async fn resume(self: &Arc<Self>) -> Result<(), GuardUnavailable> {
        let saved = self.directory.load()?;
        if saved.pods.is_empty() && !saved.uses_watchdog { Ok(()) } else { self.ask(Request::Status).await.map(drop) }
    }

    /// Asks the guard for signs of life while it has pods. Never returns.
    pub async fn watch(self: &Arc<Self>) {
        let mut pods = self.pods();
        while pods.wait_for(|pods| !pods.is_empty()).await.is_ok() {
            if let Err(error) = self.ask(Request::Status).await
                && client::should_log(("guard", error.to_string()))
            {
                tracing::error!(%error, "pods with permits are about to be stopped");
            }
            tokio::time::sleep(FEED_EVERY / 2).await;
        }
    }
}

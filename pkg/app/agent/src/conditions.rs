//! Shows on the Node which of its parts fail.

use std::time::Duration;

use client::{Informers, Recorder, WatchScope};
use component_base::Shutdown;
use component_base::lasting::{self, LastingProblem};
use component_base::task::supervise;
use failover::node_faults::{COMPONENT_FAILING, FaultCause, REMEDY_MARK};
use k8s_openapi::api::core::v1::Node;
use node_conditions::{CheckResult, ConditionUpdate};
use tokio::sync::watch;

const RETRY: Duration = Duration::from_secs(3);

/// Writes conditions of one node.
#[derive(Clone)]
pub struct NodeConditionWriter {
    informers: Informers,
    recorder: Recorder,
    node_name: String,
    shutdown: Shutdown,
}

impl NodeConditionWriter {
    /// The client of `informers` has the node's identity.
    pub fn new(informers: Informers, node_name: &str, shutdown: &Shutdown) -> Self {
        let recorder = Recorder::new(informers.client().clone(), "coracle-network", node_name, shutdown);
        Self { informers, recorder, node_name: node_name.to_owned(), shutdown: shutdown.clone() }
    }

    /// Keeps the condition `kind` true while the result has an error. The result is `None` until the component has tried.
    /// A disabled component has no condition.
    pub fn follow<R>(&self, kind: &'static str, is_disabled: bool) -> watch::Sender<Option<R>>
    where
        R: Clone + Into<CheckResult> + Send + Sync + 'static,
    {
        let (sender, health) = watch::channel(None);
        let conditions = self.clone();
        supervise("node conditions", &self.shutdown, move || conditions.clone().run(kind, is_disabled, health.clone()));
        sender
    }

    /// Keeps the condition `kind` on the Node only while the result has a cause. It suits checks that prove no health.
    pub fn follow_fault(&self, kind: &'static str) -> watch::Sender<FaultCause> {
        let (sender, mut causes) = watch::channel(FaultCause::None);
        let health = self.follow(kind, true);
        self.shutdown.spawn_until_triggered(async move {
            while causes.changed().await.is_ok() {
                let cause = causes.borrow_and_update().clone();
                if let Some(cause) = &cause {
                    tracing::warn!(condition = kind, "{cause}");
                }
                health.send_replace(cause.map(CheckResult::Failed));
            }
        });
        sender
    }

    /// Keeps the lasting problems of this process in a condition. A server answers the status itself.
    pub fn follow_lasting_problems(&self) {
        let health = self.follow(COMPONENT_FAILING, true);
        self.shutdown.spawn_until_triggered(async move {
            let mut known = Vec::new();
            loop {
                known = lasting::other_than(&known).await;
                health.send_replace(describe(&known).map(CheckResult::Failed));
            }
        });
    }

    async fn run<R: Clone + Into<CheckResult>>(
        self,
        kind: &'static str,
        is_disabled: bool,
        mut health: watch::Receiver<Option<R>>,
    ) -> anyhow::Result<()> {
        let nodes = self.informers.get::<Node>(WatchScope::object("", &self.node_name));
        let mut changes = nodes.subscribe();
        let mut has_failed = false;
        loop {
            tokio::select! {
                Some(_) = changes.next() => {}
                Ok(()) = health.changed() => {}
                () = tokio::time::sleep(RETRY), if has_failed => {}
                else => return Ok(()),
            }
            let health: Option<CheckResult> = health.borrow().clone().map(Into::into);
            has_failed = match nodes.store().get("", &self.node_name).filter(|_| is_disabled || health.is_some()) {
                Some(node) => !self.write(&node, kind, health).await,
                None => false,
            };
        }
    }

    /// Returns whether the Node is up to date.
    async fn write(&self, node: &Node, kind: &str, result: Option<CheckResult>) -> bool {
        let written = ConditionUpdate::new(node, kind, result).write(self.informers.client(), &self.recorder).await;
        if let Err(error) = &written {
            tracing::debug!(%error, kind, "cannot write a condition of the node; retrying");
        }
        written.is_ok()
    }
}

/// The next problem shows when the first one is repaired.
fn describe(problems: &[LastingProblem]) -> Option<String> {
    let (first, others) = problems.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" (and {} more in its log)", others.len()) };
    Some(format!("{}{more}.{REMEDY_MARK}{}", first.cause, first.kind.remedy))
}

//! The texts of the Events for pods that wait on a lost node.

use std::collections::BTreeSet;

use client::{Client, ObjectReference};
use component_base::task::spawn_blocking;
use controller::lost_nodes::{LostNodeForecast, WaitingPod};
use futures::future::BoxFuture;

use crate::loss::predict;
use crate::read::read;
use crate::report::{FailoverOutcome, Report, WorkloadVerdict};
use crate::settings::FailoverSettings;
use crate::snapshot::NodeFocus;
use crate::table::about;

/// Lends the prediction to the controller that writes the Events.
#[derive(Clone)]
pub struct EventForecaster {
    pub settings: FailoverSettings,
}

impl LostNodeForecast for EventForecaster {
    fn waiting_pods(
        &self,
        client: Client,
        nodes: BTreeSet<String>,
    ) -> BoxFuture<'static, Result<Vec<WaitingPod>, controller::Error>> {
        let Self { settings } = self.clone();
        Box::pin(async move {
            let snapshot = read(&client, NodeFocus::Nodes(nodes)).await.map_err(|error| match error {
                crate::read::Error::List { cause, .. } => controller::Error::Client(cause),
                crate::read::Error::Decode { cause, .. } => controller::Error::Serde(cause),
            })?;
            // The servers answer, so they have a quorum and need not be listed.
            let work = move || waiting_pods(&predict(&snapshot, &settings, &[]));
            spawn_blocking(work).await.map_err(|error| controller::Error::Task(error.to_string()))
        })
    }
}

/// Leaves out the pods that move in seconds, and those that need not move.
pub fn waiting_pods(report: &Report) -> Vec<WaitingPod> {
    let mut waiting = Vec::new();
    for node in report.nodes.iter().filter(|node| node.lost_already) {
        for workload in &node.workloads {
            for pod in &workload.pods {
                let Some(message) = message(&node.name, &pod.verdict) else { continue };
                let pod = ObjectReference {
                    api_version: Some("v1".into()),
                    kind: Some("Pod".into()),
                    namespace: Some(workload.workload.namespace.clone()),
                    name: Some(pod.name.clone()),
                    uid: Some(pod.uid.clone()),
                    ..ObjectReference::default()
                };
                waiting.push(WaitingPod { pod, message });
            }
        }
    }
    waiting
}

fn message(node: &str, verdict: &WorkloadVerdict) -> Option<String> {
    let WorkloadVerdict { reason, message, .. } = verdict;
    let remedy = verdict.remedy.as_ref()?;
    let fate = match (verdict.outcome, verdict.after_seconds) {
        (_, Some(seconds)) => format!("waits for {}", about(seconds)),
        (FailoverOutcome::StaysDown, None) => "stays down".to_owned(),
        (_, None) => "may stay down".to_owned(),
    };
    Some(format!("The node {node} is lost, and this pod {fate} ({reason}): {message}. Remedy: {remedy}"))
}

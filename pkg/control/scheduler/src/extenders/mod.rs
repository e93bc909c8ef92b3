//! Extenders: programs that take part in decisions over HTTP, as in upstream. They filter and score nodes, choose victims
//! of preemption, and bind pods.
//!
//! The scheduler waits for their answers before the next decision, as that would be based on this one.

mod error;
mod http;
mod objects;
mod wire;

use std::sync::Arc;

use error::ExtenderError;
use futures::future::join_all;
use http::ExtenderConnection;
pub use objects::ExtenderObjects;
use serde_json::{Value, json};
use wire::{field, items, texts};

use crate::cluster::{ClusterState, NodeIndex};
use crate::configuration::ExtenderConfig;
use crate::framework::{SCORE_MAX, UnschedulableReason};
use crate::preemption::PreemptionCandidate;
use crate::types::Pod;

/// The highest score that an extender gives.
const EXTENDER_SCORE_MAX: i64 = 10;

struct ExtenderClient {
    settings: ExtenderConfig,
    connection: ExtenderConnection,
}

/// All extenders, in the order of the configuration. Cheap to clone.
#[derive(Clone)]
pub struct Extenders {
    all: Arc<Vec<ExtenderClient>>,
    objects: ExtenderObjects,
}

/// The outcome of filtering.
pub struct ExtenderFilterResult {
    pub feasible: Vec<NodeIndex>,
    /// The reasons against the other nodes.
    pub refused: Vec<(NodeIndex, UnschedulableReason)>,
}

fn name_of(cluster: &ClusterState, index: NodeIndex) -> &str {
    cluster.node(index).map_or("", |info| &info.name)
}

impl Extenders {
    pub fn new(settings: &[ExtenderConfig], objects: ExtenderObjects) -> Self {
        let connect = |settings: &ExtenderConfig| ExtenderClient {
            connection: ExtenderConnection::new(&settings.tls),
            settings: settings.clone(),
        };
        Self { all: Arc::new(settings.iter().map(connect).collect()), objects }
    }

    /// The extenders that answer a question about this pod.
    fn asked(&self, pod: &Pod, verb: impl Fn(&ExtenderConfig) -> &str) -> impl Iterator<Item = &ExtenderClient> {
        self.all.iter().filter(move |one| !verb(&one.settings).is_empty() && one.is_concerned_with(pod))
    }

    /// Whether an extender takes part in choosing the pod's node.
    pub fn choose_for(&self, pod: &Pod) -> bool {
        self.asked(pod, |one| &one.filter_verb).chain(self.asked(pod, |one| &one.prioritize_verb)).next().is_some()
    }

    /// Asks one extender after the other for the nodes that fit.
    pub async fn filter(
        &self,
        pod: &Pod,
        feasible: &[NodeIndex],
        cluster: &ClusterState,
    ) -> Result<ExtenderFilterResult, ExtenderError> {
        let mut filtered = ExtenderFilterResult { feasible: feasible.to_vec(), refused: Vec::new() };
        for one in self.asked(pod, |one| &one.filter_verb) {
            if filtered.feasible.is_empty() {
                break;
            }
            let answer =
                one.ask_about_nodes(&one.settings.filter_verb, pod, &filtered.feasible, cluster, &self.objects).await;
            match answer.and_then(|answer| one.read_filtered(&answer, &filtered.feasible, cluster)) {
                Ok(mut answer) => {
                    filtered.feasible = answer.feasible;
                    filtered.refused.append(&mut answer.refused);
                }
                Err(error) => one.pass_over(error)?,
            }
        }
        Ok(filtered)
    }

    /// Asks all extenders for their scores, and returns the weighted sum for each node. Failures do not matter.
    pub async fn prioritize(&self, pod: &Pod, feasible: &[NodeIndex], cluster: &ClusterState) -> Vec<i64> {
        let mut questions = Vec::new();
        for one in self.asked(pod, |one| &one.prioritize_verb) {
            questions.push(async move {
                let verb = &one.settings.prioritize_verb;
                (one, one.ask_about_nodes(verb, pod, feasible, cluster, &self.objects).await)
            });
        }
        let mut totals = vec![0_i64; feasible.len()];
        for (one, answer) in join_all(questions).await {
            let answer = answer.unwrap_or_else(|error| {
                tracing::warn!(%error, "an extender did not score nodes");
                Value::Null
            });
            for host in items(&answer) {
                let name = field(host, "Host").as_str().unwrap_or_default();
                let score = field(host, "Score").as_i64().unwrap_or(0);
                let Some(position) = feasible.iter().position(|index| name_of(cluster, *index) == name) else {
                    continue;
                };
                let weighted = score.saturating_mul(one.settings.weight).saturating_mul(SCORE_MAX / EXTENDER_SCORE_MAX);
                totals[position] = totals[position].saturating_add(weighted);
            }
        }
        totals
    }

    /// Asks one extender after the other which victims it accepts.
    pub async fn preempt(
        &self,
        pod: &Pod,
        mut candidates: Vec<PreemptionCandidate>,
        cluster: &ClusterState,
    ) -> Result<Vec<PreemptionCandidate>, ExtenderError> {
        for one in self.asked(pod, |one| &one.preempt_verb) {
            if candidates.is_empty() {
                break;
            }
            let answer = one.ask_about_victims(pod, &candidates, cluster, &self.objects).await;
            match answer.and_then(|answer| one.read_victims(&answer, cluster)) {
                Ok(accepted) => candidates = accepted,
                Err(error) => one.pass_over(error)?,
            }
        }
        Ok(candidates)
    }

    /// Lets an extender bind the pod. `None` if none does that, or if it failed and can be ignored.
    pub async fn bind(&self, pod: &Pod, node: &str) -> Option<Result<(), ExtenderError>> {
        let one = self.asked(pod, |one| &one.bind_verb).next()?;
        let meta = &pod.metadata;
        let question =
            json!({ "PodName": meta.name, "PodNamespace": meta.namespace, "PodUID": meta.uid, "Node": node });
        let answer = one.connection.ask(&one.settings, &one.settings.bind_verb, &question).await;
        match answer.and_then(|answer| wire::failure(&answer)) {
            Ok(()) => Some(Ok(())),
            Err(error) => one.pass_over(error).err().map(Err),
        }
    }
}

impl ExtenderClient {
    /// Whether the pod requests a resource of the extender, or that does not matter.
    fn is_concerned_with(&self, pod: &Pod) -> bool {
        let containers = || pod.spec.containers.iter().chain(&pod.spec.init_containers);
        let managed = &self.settings.managed_resources;
        managed.is_empty() || managed.iter().any(|name| containers().any(|c| c.resources.requests.contains_key(name)))
    }

    /// Fails unless the extender can be ignored.
    fn pass_over(&self, error: ExtenderError) -> Result<(), ExtenderError> {
        if !self.settings.is_ignorable {
            return Err(error);
        }
        tracing::warn!(%error, "ignored an extender");
        Ok(())
    }

    async fn ask_about_nodes(
        &self,
        verb: &str,
        pod: &Pod,
        nodes: &[NodeIndex],
        cluster: &ClusterState,
        objects: &ExtenderObjects,
    ) -> Result<Value, ExtenderError> {
        let pod = objects.pod(pod).await?;
        let names: Vec<&str> = nodes.iter().map(|index| name_of(cluster, *index)).collect();
        let question = match self.settings.is_node_cache_capable {
            true => wire::ExtenderArgs { pod: &pod, nodes: None, node_names: Some(names) },
            false => wire::ExtenderArgs { pod: &pod, nodes: Some(objects.nodes(&names)), node_names: None },
        };
        self.connection.ask(&self.settings, verb, &question).await
    }

    fn read_filtered(
        &self,
        answer: &Value,
        asked: &[NodeIndex],
        cluster: &ClusterState,
    ) -> Result<ExtenderFilterResult, ExtenderError> {
        wire::failure(answer)?;
        let names: Vec<&str> = match field(answer, "NodeNames") {
            Value::Array(_) if self.settings.is_node_cache_capable => texts(field(answer, "NodeNames")),
            _ => {
                let nodes = items(field(field(answer, "Nodes"), "items")).iter();
                nodes.filter_map(|node| node["metadata"]["name"].as_str()).collect()
            }
        };
        let find = |name: &str| asked.iter().copied().find(|index| name_of(cluster, *index) == name);
        let known = |name: &&str| {
            let url = &self.settings.url;
            find(name).ok_or_else(|| ExtenderError::UnaskedNode { url: url.clone(), node: (*name).to_owned() })
        };
        let feasible = names.iter().map(known).collect::<Result<Vec<_>, _>>()?;
        let mut refused: Vec<(NodeIndex, UnschedulableReason)> = Vec::new();
        for (name, text) in wire::map(field(answer, "FailedAndUnresolvableNodes")) {
            refused.extend(find(name).map(|index| (index, UnschedulableReason::unresolvable(text.to_owned()))));
        }
        for (name, text) in wire::map(field(answer, "FailedNodes")) {
            let index = find(name).filter(|index| !refused.iter().any(|(known, _)| known == index));
            refused.extend(index.map(|index| (index, UnschedulableReason::new(text.to_owned()))));
        }
        Ok(ExtenderFilterResult { feasible, refused })
    }

    async fn ask_about_victims(
        &self,
        pod: &Pod,
        candidates: &[PreemptionCandidate],
        cluster: &ClusterState,
        objects: &ExtenderObjects,
    ) -> Result<Value, ExtenderError> {
        let pod = objects.pod(pod).await?;
        let mut victims = serde_json::Map::new();
        for candidate in candidates {
            let pods = match self.settings.is_node_cache_capable {
                true => candidate.victims.iter().map(|victim| json!({ "UID": victim.metadata.uid })).collect(),
                false => objects.pods(&candidate.victims).await?,
            };
            let one = json!({ "Pods": Value::Array(pods), "NumPDBViolations": candidate.violations });
            victims.insert(name_of(cluster, candidate.node).to_owned(), one);
        }
        let question = match self.settings.is_node_cache_capable {
            true => wire::ExtenderPreemptionArgs { pod: &pod, victims: None, meta_victims: Some(victims) },
            false => wire::ExtenderPreemptionArgs { pod: &pod, victims: Some(victims), meta_victims: None },
        };
        self.connection.ask(&self.settings, &self.settings.preempt_verb, &question).await
    }

    fn read_victims(&self, answer: &Value, cluster: &ClusterState) -> Result<Vec<PreemptionCandidate>, ExtenderError> {
        let mut candidates = Vec::new();
        for (name, victims) in field(answer, "NodeNameToMetaVictims").as_object().into_iter().flatten() {
            let (node, info) = cluster.node_named(name).ok_or_else(|| ExtenderError::UnknownNode(name.clone()))?;
            let find = |victim: &Value| {
                let uid = field(victim, "UID").as_str().unwrap_or_default();
                let found = info.pods.iter().find(|pod| pod.metadata.uid == uid).cloned();
                found.ok_or_else(|| ExtenderError::UnknownVictim { uid: uid.to_owned(), node: name.clone() })
            };
            let pods = items(field(victims, "Pods")).iter().map(find).collect::<Result<Vec<_>, _>>()?;
            if pods.is_empty() {
                self.pass_over(ExtenderError::NoVictim { node: name.clone() })?;
                continue;
            }
            let violations = field(victims, "NumPDBViolations").as_u64().and_then(|count| usize::try_from(count).ok());
            candidates.push(PreemptionCandidate::new(node, pods, violations.unwrap_or(0)));
        }
        Ok(candidates)
    }
}

#[cfg(test)]
mod tests;

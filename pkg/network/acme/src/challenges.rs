//! The answers to HTTP-01 challenges, on their way from the leader to all gateways.
//!
//! The CA may ask any server. So the leader puts the answers into a ConfigMap, each gateway notes there which ones it serves,
//! and only then is the CA told.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Api, Client, Informers, WatchScope};
use component_helpers::nodes::Node;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::sync::Mutex;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "coracle-acme-challenges";
const ANSWERS: &str = "answers";
/// Longer than the node of a dead server stays Ready. One broken gateway must not stop all certificates.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(60);
/// A probe that comes too early only fails.
const PROBE_CONFIRMATION_LIMIT: Duration = Duration::from_secs(5);

/// The key authorization, `TOKEN.THUMBPRINT`, by host.
pub type ChallengeAnswers = BTreeMap<String, String>;

pub fn scope() -> WatchScope {
    WatchScope::object(NAMESPACE, NAME)
}

fn value<'a>(board: &'a ConfigMap, key: &str) -> &'a str {
    board.data.as_ref().and_then(|data| data.get(key)).map_or("", String::as_str)
}

fn key_of(node: &str) -> String {
    format!("served-by-{node:.240}")
}

pub fn answers(board: &ConfigMap) -> ChallengeAnswers {
    apimachinery::json::from_slice(value(board, ANSWERS).as_bytes()).unwrap_or_default()
}

fn is_served_by(board: &ConfigMap, node: &str, answers: &ChallengeAnswers) -> bool {
    let served = value(board, &key_of(node));
    answers.values().all(|answer| served.split(' ').any(|one| one == answer))
}

/// Notes that the gateway of `node` serves all answers of `board`, unless that is known.
pub async fn confirm(client: &Client, board: &ConfigMap, node: &str) -> Result<(), kube::Error> {
    let answers = answers(board);
    if is_served_by(board, node, &answers) {
        return Ok(());
    }
    patch(client, json!({ key_of(node): Vec::from_iter(answers.into_values()).join(" ") })).await
}

async fn patch(client: &Client, data: Value) -> Result<(), kube::Error> {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
    maps.patch(NAME, &PatchParams::default(), &Patch::Merge(json!({ "data": data }))).unread().await
}

/// The leader's side. Its first write replaces the answers of an earlier leader.
pub(crate) struct ChallengeBoard {
    informers: Informers,
    gateway_nodes: WatchScope,
    answers: Mutex<PublishedAnswers>,
}

#[derive(Default)]
struct PublishedAnswers {
    of_orders: ChallengeAnswers,
    /// A host has one answer, and that of an order goes first.
    of_probes: ChallengeAnswers,
}

impl ChallengeBoard {
    pub fn new(informers: Informers, gateway_nodes: WatchScope) -> Self {
        Self { informers, gateway_nodes, answers: Mutex::default() }
    }

    /// Returns when the gateways of all Ready servers have these answers.
    pub async fn publish(&self, answers: &ChallengeAnswers) -> Result<(), kube::Error> {
        let mut all = self.answers.lock().await;
        all.of_orders.extend(answers.clone());
        self.write(&all.of_orders, &all.of_probes).await?;
        drop(all);

        let mut awaited = Vec::new();
        if tokio::time::timeout(CONFIRMATION_LIMIT, self.confirmation(answers, &mut awaited)).await.is_err() {
            tracing::warn!(servers = ?awaited, "some gateways do not confirm an ACME challenge; telling the CA anyway");
        }
        Ok(())
    }

    /// Replaces the answers to all probes, and waits a little for the gateways.
    pub async fn publish_probes(&self, answers: &ChallengeAnswers) -> Result<(), kube::Error> {
        let mut all = self.answers.lock().await;
        if all.of_probes != *answers {
            self.write(&all.of_orders, answers).await?;
            all.of_probes.clone_from(answers);
        }
        drop(all);

        if !answers.is_empty() {
            let _ = tokio::time::timeout(PROBE_CONFIRMATION_LIMIT, self.confirmation(answers, &mut Vec::new())).await;
        }
        Ok(())
    }

    pub async fn withdraw(&self, hosts: &[String]) -> Result<(), kube::Error> {
        let mut all = self.answers.lock().await;
        let before = all.of_orders.len();
        all.of_orders.retain(|host, _| !hosts.contains(host));
        if all.of_orders.len() == before { Ok(()) } else { self.write(&all.of_orders, &all.of_probes).await }
    }

    async fn write(&self, of_orders: &ChallengeAnswers, of_probes: &ChallengeAnswers) -> Result<(), kube::Error> {
        let mut all = of_probes.clone();
        all.extend(of_orders.clone());
        let client = self.informers.client();
        let text = json!(all).to_string();
        // The notes of the gateways go with the last answer.
        let data = if all.is_empty() { Value::Null } else { json!({ ANSWERS: text }) };
        match patch(client, data).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            patched => return patched,
        }

        let metadata = ObjectMeta { name: Some(NAME.to_owned()), ..ObjectMeta::default() };
        let board = ConfigMap { metadata, data: Some([(ANSWERS.to_owned(), text)].into()), ..ConfigMap::default() };
        Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE).create(&PostParams::default(), &board).unread().await
    }

    /// `awaited` gets the servers that are still missing.
    async fn confirmation(&self, answers: &ChallengeAnswers, awaited: &mut Vec<String>) {
        let boards = self.informers.get::<ConfigMap>(scope());
        let nodes = self.informers.get::<Node>(self.gateway_nodes.clone());
        let mut changes = (boards.subscribe(), nodes.subscribe());
        tokio::join!(boards.synced(), nodes.synced());

        loop {
            let board = boards.store().get(NAMESPACE, NAME).unwrap_or_default();
            let ready = nodes.store().list().into_iter().filter(|node| node.has_condition("Ready", "True"));
            *awaited = ready.map(|node| node.metadata.name.clone()).collect();
            awaited.retain(|node| !is_served_by(&board, node, answers));
            if awaited.is_empty() {
                return;
            }

            tokio::select! {
                _ = changes.0.next() => {}
                _ = changes.1.next() => {}
            }
        }
    }
}

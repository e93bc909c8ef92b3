//! A node is identified by the key of its first client certificate, whose hash is stored in the Secret
//! `kube-system/<node>.node-identity.coracle`. With a token, a machine can join under a new name or, if it has the same
//! key, under its old one, but not under another node's name. The Secret belongs to the Node and is deleted with it.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Api, ObjectKey, Store, WatchScope, WorkQueue};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use pki::CsrSubject;
use serde_json::json;

use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, enqueue, ignore_not_found, is_already_exists,
};

const NAME: &str = "node_identity";
const NAMESPACE: &str = "kube-system";
const SUFFIX: &str = ".node-identity.coracle";
/// The type of these Secrets, so that no others need to be watched.
const TYPE: &str = "coracle.io/node-identity";
/// The SHA-256 of the public key (SubjectPublicKeyInfo), in hex.
const KEY: &str = "public-key-sha256";
/// How long a key is kept for a node that does not register.
const UNUSED: SignedDuration = SignedDuration::from_hours(1);

/// The Secret in `kube-system` that holds the hash of the node's key.
pub fn secret_name(node: &str) -> String {
    format!("{node}{SUFFIX}")
}

/// Whether a node's Secret has the hash of this SubjectPublicKeyInfo.
pub fn has_key(secret: &serde_json::Value, public_key: &[u8]) -> bool {
    secret["data"][KEY] == json!(ByteString(pki::fingerprint(public_key).into_bytes()))
}

/// How a certificate was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CsrOrigin {
    /// With a token.
    First,
    /// By the node itself with its current certificate; the key may be new.
    Renew,
}

/// Reserves the node's name for the key in `subject`. The error text says why another machine has it.
pub(super) async fn claim(
    context: &ControllerContext,
    subject: &CsrSubject,
    claim: CsrOrigin,
) -> Result<Result<(), String>, Error> {
    let node = subject.common_name.strip_prefix("system:node:").unwrap_or("");
    let key = pki::fingerprint(subject.public_key());
    let api: Api<Secret> = Api::namespaced(context.client.clone(), NAMESPACE);
    let name = secret_name(node);
    if let Some(secret) = api.get_opt(&name).await? {
        let known = secret.data.as_ref().and_then(|data| data.get(KEY)).map(|value| value.0.as_slice());
        return match claim {
            _ if known == Some(key.as_bytes()) => Ok(Ok(())),
            CsrOrigin::First => Ok(Err(taken(node))),
            CsrOrigin::Renew => {
                let patch = json!({ "data": { KEY: ByteString(key.into_bytes()) } });
                api.patch(&name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await?;
                Ok(Ok(()))
            }
        };
    }
    let nodes: Api<Node> = Api::all(context.client.clone());
    if claim == CsrOrigin::First && nodes.get_opt(node).await?.is_some() {
        // The node joined without a token: it is a server's own, or an administrator created it.
        return Ok(Err(taken(node)));
    }
    match api.create(&PostParams::default(), &secret(&name, &key)).await {
        // Another claim was faster; the next attempt checks whose key it is.
        Err(error) if is_already_exists(&error) => Err(Error::Wait("another machine has just claimed the node's name")),
        outcome => outcome.map(|_| Ok(())).map_err(Error::from),
    }
}

fn taken(node: &str) -> String {
    format!(
        "another machine has the node name {node:?}: give this one another name (--node-name), or, if it replaces that \
         one, run `kubectl delete node {node}` first"
    )
}

fn secret(name: &str, key: &str) -> Secret {
    Secret {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        type_: Some(TYPE.to_owned()),
        data: Some([(KEY.to_owned(), ByteString(key.as_bytes().to_vec()))].into_iter().collect()),
        ..Secret::default()
    }
}

/// Runs the controller that makes each Node the owner of its key, and removes keys of nodes that never registered.
pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let secrets = context.informers.get::<Secret>(WatchScope::namespace(NAMESPACE).fields(&format!("type={TYPE}")));
    let nodes = context.informers.get::<Node>(WatchScope::all());
    secrets.synced().await;
    nodes.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&secrets, enqueue(&queue));
    tasks.feed(&nodes, {
        let queue = queue.clone();
        move |change| {
            if change.old.is_none() || change.new.is_none() {
                queue.add(ObjectKey::new(NAMESPACE, &secret_name(&change.key.name)));
            }
        }
    });
    let shared = Arc::new((context.clone(), secrets.store(), nodes.store()));
    tasks.work_with(
        NAME,
        &queue,
        1,
        &shared,
        |shared, key| async move { sync(&shared.0, &shared.1, &shared.2, key).await },
    );
    tasks.run(&context).await
}

async fn sync(context: &ControllerContext, secrets: &Store<Secret>, nodes: &Store<Node>, key: ObjectKey) -> SyncResult {
    let Some(secret) = secrets.get_key(&key) else { return Ok(None) };
    let Some(name) = key.name.strip_suffix(SUFFIX) else { return Ok(None) };
    let node = nodes.get("", name);
    let api: Api<Secret> = Api::namespaced(context.client.clone(), NAMESPACE);
    match plan(&secret, node.as_deref(), context.now()) {
        NodeIdentityPlan::Nothing => Ok(None),
        NodeIdentityPlan::Wait(delay) => Ok(Some(delay)),
        NodeIdentityPlan::Own(owner) => {
            let patch = json!({ "metadata": {
                "uid": secret.metadata.uid, "resourceVersion": secret.metadata.resource_version, "ownerReferences": [owner],
            } });
            ignore_not_found(api.patch(&key.name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await)?;
            Ok(None)
        }
        NodeIdentityPlan::Remove => {
            let uid = secret.metadata.uid.as_deref().unwrap_or("");
            ignore_not_found(api.delete(&key.name, &delete_uid(uid)).await)?;
            Ok(None)
        }
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum NodeIdentityPlan {
    Nothing,
    Wait(Duration),
    Own(OwnerReference),
    Remove,
}

/// What to do with a key. Once it has an owner, the garbage collector does the rest.
pub(super) fn plan(secret: &Secret, node: Option<&Node>, now: Timestamp) -> NodeIdentityPlan {
    if secret.metadata.owner_references.as_ref().is_some_and(|owners| !owners.is_empty()) {
        return NodeIdentityPlan::Nothing;
    }
    if let Some(node) = node {
        return NodeIdentityPlan::Own(OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Node".to_owned(),
            name: node.metadata.name.clone().unwrap_or_default(),
            uid: node.metadata.uid.clone().unwrap_or_default(),
            ..OwnerReference::default()
        });
    }
    let created = secret.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    let left = UNUSED - now.duration_since(credible(created, now));
    if left > SignedDuration::ZERO {
        NodeIdentityPlan::Wait(Duration::try_from(left).unwrap_or_default())
    } else {
        NodeIdentityPlan::Remove
    }
}

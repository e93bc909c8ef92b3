//! Applies the files of a directory at the start and when they change, like `kubectl apply --server-side`. It never deletes
//! an object. A file that fails is tried again, because it may need a definition or a webhook from another.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::{Api, Client, EventType, Recorder, raw};
use component_base::backoff::Backoff;
use component_base::watcher::PathWatcher;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::discovery::{ApiCapabilities, ApiResource, Scope, pinned_kind};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::files;

const MANAGER: &str = "coracle-manifests";
/// Editors and copies change a directory in several steps.
const SETTLE: Duration = Duration::from_millis(200);
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
const PROBLEMS_SHOWN: usize = 5;

#[derive(Clone)]
pub struct ManifestsConfig {
    pub directory: PathBuf,
    /// May do everything, as the owner of that directory can.
    pub client: Client,
    pub recorder: Recorder,
}

/// Why an object was not applied.
#[derive(Debug, thiserror::Error)]
enum ObjectError {
    #[error("an object needs apiVersion, kind and metadata.name")]
    Incomplete,

    #[error("the cluster does not serve this kind in {0}")]
    UnknownKind(String),
    #[error("{}", match .0 { kube::Error::Api(status) => status.message.clone(), other => raw::root_cause(other) })]
    Api(#[from] kube::Error),
}

/// The last attempt at a file.
struct ApplyAttempt {
    hash: [u8; 32],
    problem: Option<String>,
}

/// Runs until it is dropped, or until the directory cannot be watched.
pub fn run(config: ManifestsConfig) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(async move {
        let mut attempts = HashMap::<PathBuf, ApplyAttempt>::new();
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            std::fs::create_dir_all(&config.directory)?;
            let watcher = PathWatcher::new(files::list(&config.directory).directories)?;
            // Listed again, so that no file arrives unseen between the listing and the watch.
            let mut before = std::mem::take(&mut attempts);
            for file in files::list(&config.directory).files {
                let attempt = attempt(&config, &file, before.remove(&file)).await;
                attempts.insert(file, attempt);
            }
            let has_failed = attempts.values().any(|attempt| attempt.problem.is_some());
            tokio::select! {
                changed = watcher.changed() => {
                    changed?;
                    backoff.reset();
                    tokio::time::sleep(SETTLE).await;
                }
                () = backoff.wait(), if has_failed => {}
            }
        }
    })
}

async fn attempt(config: &ManifestsConfig, file: &Path, last: Option<ApplyAttempt>) -> ApplyAttempt {
    let bytes = files::read(file);
    let hash = Sha256::digest(bytes.as_deref().unwrap_or_default()).into();
    let last = last.filter(|last| last.hash == hash);
    if last.as_ref().is_some_and(|last| last.problem.is_none()) {
        return ApplyAttempt { hash, problem: None };
    }
    let problem = match bytes {
        Ok(bytes) => apply_file(&config.client, &bytes).await.err(),
        Err(error) => Some(error.to_string()),
    };
    let name = file.strip_prefix(&config.directory).unwrap_or(file).display().to_string();
    match &problem {
        None => {
            config.recorder.event(&reference(&name), EventType::Normal, "AppliedManifest", &format!("Applied {name}"))
        }
        Some(problem) => {
            if last.and_then(|last| last.problem).as_ref() != Some(problem) {
                // The API's answer may quote a Secret, so only the Event has it.
                tracing::warn!(file = name, "cannot apply a manifest; see `kubectl get events -n kube-system`");
            }
            let message = format!("Cannot apply {name}: {problem}");
            config.recorder.event(&reference(&name), EventType::Warning, "ApplyManifestFailed", &message);
        }
    }
    ApplyAttempt { hash, problem }
}

/// Events need an object, and their names begin with its name.
fn reference(file: &str) -> ObjectReference {
    let words = file.split(|one: char| !one.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name: String = words.collect::<Vec<_>>().join("-").to_lowercase().chars().take(60).collect();
    ObjectReference {
        kind: Some("Manifest".to_owned()),
        namespace: Some("kube-system".to_owned()),
        name: Some(name.trim_end_matches('-').to_owned()),
        ..ObjectReference::default()
    }
}

/// Applies all objects that it can, and names the others.
async fn apply_file(client: &Client, bytes: &[u8]) -> Result<(), String> {
    let text = apimachinery::text::read(bytes).map_err(|error| error.to_string())?;
    let documents = apimachinery::decode::decode_yaml_documents(&text).map_err(|error| error.message().to_owned())?;
    let is_list = |document: &Value| document.str_at("kind").ends_with("List") && document["items"].is_array();
    let objects =
        documents.iter().flat_map(|one| if is_list(one) { one.array_at("items") } else { std::slice::from_ref(one) });
    let mut kinds = HashMap::new();
    let mut problems = Vec::new();
    for object in objects {
        if let Err(error) = apply(client, &mut kinds, object).await {
            problems.push(format!("{} {:?}: {error}", object.str_at("kind"), object.str_at("metadata/name")));
        }
    }
    let more = problems.len().saturating_sub(PROBLEMS_SHOWN);
    problems.truncate(PROBLEMS_SHOWN);
    problems.extend((more > 0).then(|| format!("and {more} more")));
    if problems.is_empty() { Ok(()) } else { Err(problems.join("; ")) }
}

async fn apply(
    client: &Client,
    kinds: &mut HashMap<GroupVersionKind, (ApiResource, ApiCapabilities)>,
    object: &Value,
) -> Result<(), ObjectError> {
    let [api_version, kind, name] = ["apiVersion", "kind", "metadata/name"].map(|path| object.str_at(path));
    if [api_version, kind, name].contains(&"") {
        return Err(ObjectError::Incomplete);
    }
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let wanted = GroupVersionKind::gvk(group, version, kind);
    let (resource, abilities) = match kinds.get(&wanted) {
        Some(known) => known.clone(),
        None => pinned_kind(client, &wanted).await.map_err(|error| {
            let is_missing = matches!(&error, kube::Error::Api(status) if status.code == 404)
                || matches!(error, kube::Error::Discovery(_));
            if is_missing { ObjectError::UnknownKind(api_version.to_owned()) } else { error.into() }
        })?,
    };
    let namespace = Some(object.str_at("metadata/namespace")).filter(|name| !name.is_empty()).unwrap_or("default");
    let api: Api<DynamicObject> = match abilities.scope {
        Scope::Namespaced => Api::namespaced_with(client.clone(), namespace, &resource),
        Scope::Cluster => Api::all_with(client.clone(), &resource),
    };
    kinds.insert(wanted, (resource, abilities));
    api.patch(name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(object)).unread().await?;
    Ok(())
}

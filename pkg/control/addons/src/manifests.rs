//! Applies the files of a directory at the start and when they change, like `kubectl apply --server-side`. It never deletes
//! an object. A file that fails is tried again, because it may need a definition or a webhook from another.
//!
//! Every server runs this for its own directory. [`ManifestHistory`] decides between copies that differ.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::{Api, Client, EventType, Informers, Recorder, WatchScope, raw};
use component_base::backoff::Backoff;
use component_base::manual::ManualPage;
use component_base::watcher::PathWatcher;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Namespace, ObjectReference, Secret};
use kube::api::{DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::discovery::{ApiCapabilities, ApiResource, Scope, pinned_kind};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::manifest_history::{ManifestCopy, ManifestHistory};
use crate::{files, manifest_records};

/// The annotation with the state of `coracle import`, and its value on `kube-system` once the workloads may run.
pub const IMPORT_STATE: &str = "coracle.io/import";
pub const IMPORT_STARTED: &str = "started";
const SYSTEM: &str = "kube-system";
const MANAGER: &str = "coracle-manifests";
/// Editors and copies change a directory in several steps.
const SETTLE: Duration = Duration::from_millis(200);
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
const PROBLEMS_SHOWN: usize = 5;

#[derive(Clone)]
pub struct ManifestsConfig {
    pub directory: PathBuf,
    /// Their client may do everything, as the owner of that directory can.
    pub informers: Informers,
    pub server: String,
    /// Lasts as long as the server's data.
    pub identity: String,
    pub recorder: Recorder,
    /// Receives the names of the files whose last attempt failed.
    pub failed: tokio::sync::watch::Sender<Vec<String>>,
}

/// Why an object was not applied.
#[derive(Debug, thiserror::Error)]
enum ObjectError {
    #[error("an object needs apiVersion, kind and metadata.name")]
    Incomplete,

    #[error("the cluster does not serve this kind in {api_version}{}", traefik_remedy(.api_version, .kind))]
    UnknownKind { api_version: String, kind: String },
    #[error("{}", match .0 { kube::Error::Api(status) => status.message.clone(), other => raw::root_cause(other) })]
    Api(#[from] kube::Error),
}

/// k3s has Traefik's kinds from the start, so its users' manifests expect them.
fn traefik_remedy(api_version: &str, kind: &str) -> String {
    if !["traefik.io/", "traefik.containo.us/"].iter().any(|group| api_version.starts_with(group)) {
        return String::new();
    }

    let instead = match kind {
        "IngressRouteTCP" | "IngressRouteUDP" => "Give its Service the type LoadBalancer instead, or install",
        "IngressRoute" => "Write an Ingress instead, or install",
        _ => "Install",
    };
    format!(". {instead} the real Traefik, as {} shows", ManualPage("docs/from-k3s.md"))
}

/// The last attempt at a file.
#[derive(Default)]
struct ApplyAttempt {
    hash: String,
    /// That of the file's history.
    round: u64,
    problem: Option<String>,
}

/// Runs until it is dropped, or until the directory cannot be watched.
pub fn run(config: ManifestsConfig) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(async move {
        std::fs::create_dir_all(&config.directory)?;
        let records = config.informers.get::<Secret>(manifest_records::scope());
        let system = config.informers.get::<Namespace>(WatchScope::object("", SYSTEM));
        let mut changes = (records.subscribe(), system.subscribe());
        tokio::join!(records.synced(), system.synced());

        let mut attempts = HashMap::new();
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            std::fs::create_dir_all(&config.directory)?;
            // `sync` reports a directory that cannot be listed.
            let directories = files::list(&config.directory).map(|listing| listing.directories);
            let watcher = PathWatcher::new(directories.unwrap_or_else(|_| vec![config.directory.clone()]))?;
            while changes.0.try_next().is_some() || changes.1.try_next().is_some() {}
            let histories: Vec<_> =
                records.store().list().iter().filter_map(|one| manifest_records::parse(one)).collect();
            let state = system
                .store()
                .get("", SYSTEM)
                .and_then(|one| one.metadata.annotations.as_ref()?.get(IMPORT_STATE).cloned());
            let is_done = sync(&config, &histories, state.as_deref() == Some(IMPORT_STARTED), &mut attempts).await;

            tokio::select! {
                changed = watcher.changed() => {
                    changed?;
                    backoff.reset();
                }
                Some(_) = changes.0.next() => {}
                Some(_) = changes.1.next() => {}
                () = backoff.wait(), if !is_done => {}
            }
            tokio::time::sleep(SETTLE).await;
        }
    })
}

/// Returns false if something has to be tried again.
async fn sync(
    config: &ManifestsConfig,
    histories: &[ManifestHistory],
    has_import_started: bool,
    attempts: &mut HashMap<String, ApplyAttempt>,
) -> bool {
    // Listed again, so that no file arrives unseen between the listing and the watch.
    let listing = component_base::files::or_problem(&config.directory, files::list(&config.directory));
    let Some(listing) = listing else { return false };
    let mut before = std::mem::take(attempts);
    let mut failed = Vec::new();
    for file in listing.files {
        let name = file.strip_prefix(&config.directory).unwrap_or(&file).display().to_string();
        if !has_import_started && file.with_added_extension(files::AFTER_IMPORT).exists() {
            let message = format!("{name} waits for `coracle import start`");
            config.recorder.event(&reference(&name), EventType::Normal, "HeldManifest", &message);
            continue;
        }

        let round = histories.iter().find(|history| history.file == name).map_or(0, |history| history.round);
        let attempt = attempt(config, &file, &name, round, before.remove(&name)).await;
        if attempt.problem.is_some() {
            failed.push(name.clone());
        }
        attempts.insert(name, attempt);
    }

    let mut is_done = failed.is_empty();
    config.failed.send_replace(failed);
    for history in
        histories.iter().filter(|one| one.expects_copy_on(&config.identity) && !attempts.contains_key(&one.file))
    {
        let remove = |history: &mut ManifestHistory| history.note_removal(&config.identity);
        let update = manifest_records::update(config.informers.client(), &history.file, &remove).await;
        is_done &= update.is_ok_and(|update| update.saved.is_ok());
    }
    is_done
}

async fn attempt(
    config: &ManifestsConfig,
    file: &Path,
    name: &str,
    round: u64,
    last: Option<ApplyAttempt>,
) -> ApplyAttempt {
    let bytes = files::read(file);
    let hash = hex::encode(Sha256::digest(bytes.as_deref().unwrap_or_default()));
    let last = last.unwrap_or_default();
    if last.hash == hash && last.round == round && last.problem.is_none() {
        return last;
    }

    // The file needs no hold any more, and a later import must not bring it back.
    let _ = std::fs::remove_file(file.with_added_extension(files::AFTER_IMPORT));
    let modified = file.metadata().map_or(0, |file| file.mtime());
    let copy = ManifestCopy { identity: config.identity.clone(), server: config.server.clone(), hash, modified };
    let problem = match bytes {
        Ok(bytes) => apply_if_latest(config, name, &copy, &bytes).await.err(),
        Err(error) => Some(error.to_string()),
    };

    if let Some(problem) = &problem {
        if last.hash != copy.hash || last.problem.as_ref() != Some(problem) {
            // The API's answer may quote a Secret, so only the Event has it.
            tracing::warn!(file = name, "cannot apply a manifest; see `kubectl get events -n kube-system`");
        }
        let message = format!("Cannot apply {name}: {problem}");
        config.recorder.event(&reference(name), EventType::Warning, "ApplyManifestFailed", &message);
    }
    ApplyAttempt { hash: copy.hash, round, problem }
}

/// The error is the text for an Event.
async fn apply_if_latest(
    config: &ManifestsConfig,
    name: &str,
    copy: &ManifestCopy,
    bytes: &[u8],
) -> Result<(), String> {
    let client = config.informers.client();
    let unrecorded = |error| format!("its version is not recorded: {}", ObjectError::Api(error));
    let noted = manifest_records::update(client, name, &|history| history.note_copy(copy)).await.map_err(unrecorded)?;
    if !noted.history.is_in_effect(copy) {
        let change = if noted.history.is_removed { "removed" } else { "changed" };
        let message = format!(
            "{} leaves out its copy of {name}, because that file was {change} later on {}. Edit the copy to apply it",
            copy.server, noted.history.current.server
        );
        tracing::warn!("{message}");
        config.recorder.event(&reference(name), EventType::Warning, "OutdatedManifest", &message);
        return noted.saved.map_err(unrecorded);
    }

    let applied = apply_file(client, bytes).await;
    noted.saved.map_err(unrecorded)?;
    // Another server may have applied a later version at the same time.
    let repeat_later = |history: &mut ManifestHistory| history.round += u64::from(!history.is_in_effect(copy));
    manifest_records::update(client, name, &repeat_later).await.and_then(|update| update.saved).map_err(unrecorded)?;

    applied?;
    config.recorder.event(&reference(name), EventType::Normal, "AppliedManifest", &format!("Applied {name}"));
    Ok(())
}

/// Events need an object, and their names begin with its name.
fn reference(file: &str) -> ObjectReference {
    let words = file.split(|one: char| !one.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name: String = words.collect::<Vec<_>>().join("-").to_lowercase().chars().take(60).collect();
    ObjectReference {
        kind: Some("Manifest".to_owned()),
        namespace: Some(SYSTEM.to_owned()),
        name: Some(name.trim_end_matches('-').to_owned()),
        ..ObjectReference::default()
    }
}

/// Names the objects of a manifest that were not applied.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ManifestRefused(String);

/// Applies a manifest that no server keeps.
pub fn apply_once<'a>(client: &'a Client, text: &'a str) -> BoxFuture<'a, Result<(), ManifestRefused>> {
    Box::pin(async move { apply_file(client, text.as_bytes()).await.map_err(ManifestRefused) })
}

/// Applies all objects that it can, and names the others.
async fn apply_file(client: &Client, bytes: &[u8]) -> Result<(), String> {
    let documents = documents_in(bytes)?;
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
    if problems.is_empty() { Ok(()) } else { Err(with_likely_cause(&problems.join("; "), bytes)) }
}

fn documents_in(bytes: &[u8]) -> Result<Vec<Value>, String> {
    let text = apimachinery::text::read(bytes).map_err(|error| error.to_string())?;
    apimachinery::decode::decode_yaml_documents(&text).map_err(|error| error.message().to_owned())
}

/// An invisible character in the indentation gives valid YAML with another structure, which the API then refuses.
fn with_likely_cause(problem: &str, bytes: &[u8]) -> String {
    let spaces = apimachinery::text::check_spaces(&apimachinery::text::decode(bytes));
    spaces.map_or_else(|cause| format!("{cause}; {problem}"), |()| problem.to_owned())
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
            let unknown = ObjectError::UnknownKind { api_version: api_version.to_owned(), kind: kind.to_owned() };
            if is_missing { unknown } else { error.into() }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kinds_of_traefik_have_a_remedy() {
        for (api_version, kind, expected) in [
            ("traefik.io/v1alpha1", "IngressRouteTCP", "type LoadBalancer"),
            ("traefik.containo.us/v1alpha1", "IngressRouteUDP", "type LoadBalancer"),
            ("traefik.io/v1alpha1", "IngressRoute", "an Ingress"),
            ("traefik.io/v1alpha1", "MiddlewareTCP", "Install the real Traefik"),
        ] {
            let text = ObjectError::UnknownKind { api_version: api_version.into(), kind: kind.into() }.to_string();
            assert!(text.contains(expected), "{text}");
        }
        assert_eq!(traefik_remedy("example.com/v1", "IngressRoute"), "");
    }

    #[test]
    fn files_as_people_save_them() {
        let expected = vec![serde_json::json!({"kind": "ConfigMap", "data": {"a": "grün"}})];
        testkit::assert_saved_forms("kind: ConfigMap\ndata:\n  a: grün\n", &expected, |bytes| {
            // The API refuses another structure.
            documents_in(bytes)
                .and_then(|read| if read == expected { Ok(read) } else { Err(with_likely_cause("refused", bytes)) })
        });
    }
}

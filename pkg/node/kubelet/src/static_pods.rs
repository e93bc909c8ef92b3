//! Static pods: they come from manifests on this machine's disk and run even without an API server.
//! Follows `k8s.io/kubernetes/pkg/kubelet/config`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apimachinery::decode::{self, ContentType};
use apimachinery::tree::typed;
use component_base::files;
use component_base::lasting::ProblemKind;
use component_base::watcher::PathWatcher;
use k8s_openapi::api::core::v1::{Pod, Toleration};
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use sha2::{Digest as _, Sha256};

use crate::kubelet::{Kubelet, PodSource};

const INVALID: ProblemKind =
    ProblemKind::standing("StaticPodInvalid", "Correct that file, or move it away. The node reads it again by itself.");

/// Reads the directory now and after every change.
pub async fn run(kubelet: Arc<Kubelet>, directory: PathBuf) {
    let mut known: HashMap<String, Arc<Pod>> = HashMap::new();
    let watcher = std::fs::create_dir_all(&directory).and_then(|()| PathWatcher::new([&directory]));
    if let Err(error) = &watcher {
        tracing::error!(directory = %directory.display(), %error, "cannot watch the directory of static pods; ignoring later changes");
    }
    loop {
        // While the directory cannot be listed, its pods keep running.
        let found = read_directory(&directory, &kubelet.config.node_name).unwrap_or_else(|error| {
            INVALID.note("", format_args!("it cannot look for static pods: {error}"));
            known.clone()
        });
        for uid in known.keys().filter(|uid| !found.contains_key(*uid)) {
            kubelet.remove(uid);
        }
        for pod in found.values().filter(|pod| !known.contains_key(pod.uid())) {
            kubelet.upsert(pod.clone(), PodSource::Static);
        }
        known = found;
        kubelet.static_pods.send_replace(known.values().cloned().collect());
        let Ok(watcher) = &watcher else {
            return;
        };
        if watcher.changed().await.is_err() {
            return;
        }
    }
}

/// The pods by uid. The uid is derived from the content, so a changed manifest is a new pod.
fn read_directory(directory: &Path, node: &str) -> std::io::Result<HashMap<String, Arc<Pod>>> {
    let mut pods = HashMap::new();
    INVALID.end_all();
    for path in files::entries(directory)?.into_iter().map(|e| e.path()) {
        let known =
            path.extension().is_some_and(|e| ["yaml", "yml", "json"].iter().any(|it| e.eq_ignore_ascii_case(it)));
        if !known {
            continue;
        }
        match std::fs::read(&path).map_err(ManifestError::Read).and_then(|text| parse(&text, &path, node)) {
            Ok(pod) => drop(pods.insert(pod.uid().to_owned(), Arc::new(pod))),
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "skipping invalid manifest of a static pod");
                let file = path.display().to_string();
                INVALID.note(&file, format_args!("it cannot run the static pod of {file}: {error}"));
            }
        }
    }
    Ok(pods)
}

#[derive(Debug, thiserror::Error)]
enum ManifestError {
    #[error(transparent)]
    Read(std::io::Error),
    #[error(transparent)]
    Syntax(#[from] apimachinery::status::ApiError),
    #[error(transparent)]
    Pod(#[from] serde_json::Error),
    #[error("{0} is missing")]
    Missing(&'static str),
}

fn parse(text: &[u8], path: &Path, node: &str) -> Result<Pod, ManifestError> {
    let is_json = path.extension().is_some_and(|e| e == "json");
    let decoded = if is_json { decode::decode(text, ContentType::Json) } else { decode::decode_yaml_file(text) }?;
    let mut pod: Pod = typed(&decoded.object)?;
    let name = pod.metadata.name.clone().filter(|n| !n.is_empty()).ok_or(ManifestError::Missing("metadata.name"))?;
    let hash = hex::encode(&Sha256::digest(text)[..16]);
    pod.metadata.name = Some(format!("{name}-{node}"));
    pod.metadata.namespace.get_or_insert_with(|| "default".to_owned());
    pod.metadata.uid = Some(hash.clone());
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(names::CONFIG_SOURCE.to_owned(), "file".to_owned());
    annotations.insert(names::CONFIG_HASH.to_owned(), hash);
    let spec = pod.spec.as_mut().ok_or(ManifestError::Missing("spec"))?;
    spec.node_name = Some(node.to_owned());
    // A taint cannot stop the pod, and would only delete its mirror pod again and again.
    let all_evictions = Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    };
    spec.tolerations.get_or_insert_default().push(all_evictions);
    Ok(pod)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_taint_evicts_a_mirror_pod() {
        let pod = parse(b"{metadata: {name: p}, spec: {containers: []}}", Path::new("p.yaml"), "n").unwrap();
        assert_eq!(pod.spec.unwrap().tolerations.unwrap()[0].effect.as_deref(), Some("NoExecute"));
    }
}

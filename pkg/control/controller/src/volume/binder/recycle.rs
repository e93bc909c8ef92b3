//! The deprecated policy `Recycle`: a pod empties the volume, which then serves the next claim. Supported for the same
//! two kinds of volumes as upstream.

use apimachinery::tree::typed;
use client::recorder::reference;
use client::{Api, Cached as _, EventType};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::api::PostParams;
use serde_json::json;
use volume_binding::{SourceKind, Volume, VolumePhase};

use super::VolumeBinder;
use crate::pod::SlimPod;
use crate::skeleton::{SyncResult, delete_uid, ignore_not_found};

const NAMESPACE: &str = "default";
const PREFIX: &str = "recycler-for-";
const IMAGE: &str = "registry.k8s.io/build-image/debian-base:bookworm-v1.0.6";
const SCRIPT: &str = r#"test -e /scrub && find /scrub -mindepth 1 -delete && test -z "$(ls -A /scrub)" || exit 1"#;
const SECONDS_PER_GIB: i64 = 30;
/// Delay before another attempt to empty a volume.
const RETRY: std::time::Duration = std::time::Duration::from_secs(600);

/// The volume that a pod empties.
pub fn recycled_by(pod: &SlimPod) -> Option<&str> {
    if pod.namespace == NAMESPACE { pod.name.strip_prefix(PREFIX) } else { None }
}

fn pod(volume: &Volume, live: &PersistentVolume) -> serde_json::Result<Pod> {
    let spec = live.spec.as_ref();
    let source = match volume.source {
        SourceKind::Nfs => json!({ "name": "vol", "nfs": spec.and_then(|spec| spec.nfs.as_ref()) }),
        _ => json!({ "name": "vol", "hostPath": spec.and_then(|spec| spec.host_path.as_ref()) }),
    };
    let least = if volume.source == SourceKind::Nfs { 300 } else { 60 };
    let deadline = volume.bytes.map_or(0, |bytes| (bytes >> 30) * SECONDS_PER_GIB).max(least);
    typed(&json!({
        "metadata": { "name": format!("{PREFIX}{}", volume.name), "namespace": NAMESPACE },
        "spec": {
            "activeDeadlineSeconds": deadline,
            "restartPolicy": "Never",
            "volumes": [source],
            "containers": [{
                "name": "pv-recycler", "image": IMAGE, "command": ["/bin/sh"], "args": ["-c", SCRIPT],
                "volumeMounts": [{ "name": "vol", "mountPath": "/scrub" }],
            }],
        },
    }))
}

impl VolumeBinder {
    /// Performs one step of emptying a released volume; the next one follows when its pod has ended.
    pub async fn recycle(&self, volume: &Volume, live: PersistentVolume) -> SyncResult {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), NAMESPACE);
        let regarding = reference(&live);
        let note = |kind, reason, text: &str| self.context.recorder.event(&regarding, kind, reason, text);
        let Some(cleaner) = self.pods.get(NAMESPACE, &format!("{PREFIX}{}", volume.name)) else {
            let users = volume.claim.as_ref().map(|claim| self.users(&claim.key())).unwrap_or_default();
            if !users.is_empty() {
                let users: Vec<_> = users.iter().map(|pod| format!("{}/{}", pod.namespace, pod.name)).collect();
                let text = format!("Volume is used by pods: {}", users.join(","));
                note(EventType::Normal, "VolumeFailedRecycle", &text);
                return Ok(Some(RETRY));
            }
            match api.create(&PostParams::default(), &pod(volume, &live)?).await {
                Err(error) if !crate::skeleton::is_already_exists(&error) => return Err(error.into()),
                _ => return Ok(None),
            }
        };
        if !cleaner.is_finished() {
            return Ok(None);
        }
        ignore_not_found(api.delete(cleaner.name(), &delete_uid(&cleaner.uid)).await)?;
        if cleaner.phase == "Succeeded" {
            note(EventType::Normal, "VolumeRecycled", "Volume recycled");
            self.unbind(volume).await?;
            return Ok(None);
        }
        let text = "Recycle failed: pod failed, pod.Status.Message unknown.";
        note(EventType::Warning, "VolumeFailedRecycle", text);
        self.put_phase(live, VolumePhase::Failed, text).await?;
        Ok(Some(RETRY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pod_mounts_what_the_volume_is() {
        for (source, size, seconds) in [
            (json!({ "nfs": { "server": "s", "path": "/x" } }), "5Gi", 300),
            (json!({ "nfs": { "server": "s", "path": "/x" } }), "100Gi", 3000),
            (json!({ "hostPath": { "path": "/x" } }), "1Gi", 60),
        ] {
            let mut object = json!({ "metadata": { "name": "v" }, "spec": { "capacity": { "storage": size } } });
            object["spec"].as_object_mut().unwrap().extend(source.as_object().unwrap().clone());
            let volume: Volume = serde_json::from_value(object.clone()).unwrap();
            let pod = pod(&volume, &serde_json::from_value(object).unwrap()).unwrap();
            let spec = serde_json::to_value(pod.spec.unwrap()).unwrap();
            assert_eq!(spec["activeDeadlineSeconds"], seconds);
            let (kind, wanted) = source.as_object().unwrap().iter().next().unwrap();
            assert_eq!(&spec["volumes"][0][kind], wanted);
            let slim = json!({ "metadata": { "name": pod.metadata.name, "namespace": pod.metadata.namespace } });
            assert_eq!(recycled_by(&serde_json::from_value(slim).unwrap()), Some("v"));
        }
    }
}
